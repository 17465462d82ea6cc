//! The `DUMP` payload of a string over 8 MiB, written and read in pieces. LZF shrinks the zeros of a sparse one 88 times.

use bytes::Bytes;

use super::checksum::CHECKSUM;
use super::input::Input;
use super::output::put_count;
use super::{Version, seal, tag};
use crate::limits::MAX_VALUE_BYTES;
use crate::string::MAX_STRING_BYTES;
use crate::string::chunk::{Extent, ZEROS};

const COMPRESSED: u8 = 0xc3;
/// Room for the type, the encoding and two lengths.
const MAX_HEADER_BYTES: usize = 12;
const TRAILER_BYTES: usize = 10;
const MAX_LITERALS: usize = 32;
const MIN_MATCH: usize = 3;
/// A match of this length or more has a byte for the rest of its length.
const LONG_MATCH: usize = 9;
const MAX_MATCH: usize = 264;
const MAX_DISTANCE: usize = 8 << 10;
/// The size at which a reader hands out the bytes that it has decompressed.
const PIECE_BYTES: usize = 256 << 10;

/// Builds a payload from ascending extents.
pub(crate) struct LargeStringWriter {
    len: usize,
    is_compressed: bool,
    /// The bytes of the string that `body` covers.
    written: usize,
    body: Vec<u8>,
}

impl LargeStringWriter {
    /// For a string of `len` bytes, of which about `stored_bytes` are not zero.
    pub(crate) const fn new(len: usize, stored_bytes: usize) -> Self {
        Self { len, is_compressed: stored_bytes < len / 2, written: 0, body: Vec::new() }
    }

    /// About the size that the payload will have.
    pub(crate) const fn expected_bytes(&self, stored_bytes: usize) -> usize {
        if self.is_compressed { stored_bytes + self.len.div_ceil(MAX_MATCH) * 3 } else { self.len }
    }

    pub(crate) fn push(&mut self, (offset, bytes): Extent<'_>) {
        self.pad(offset);
        if self.is_compressed {
            self.put_literals(bytes);
        } else {
            self.body.extend_from_slice(bytes);
        }
        self.written += bytes.len();
    }

    pub(crate) fn finish(mut self) -> Bytes {
        self.pad(self.len);
        let mut header = vec![tag::STRING];
        if self.is_compressed {
            header.push(COMPRESSED);
            put_count(&mut header, self.body.len());
        }
        put_count(&mut header, self.len);
        self.body.splice(..0, header);
        seal(self.body, Version::Redis5.number())
    }

    /// Appends zeros up to an offset.
    fn pad(&mut self, offset: usize) {
        let mut zeros = offset.saturating_sub(self.written);
        self.written += zeros;
        if !self.is_compressed {
            // One allocation, because a growing buffer would exist twice.
            self.body.reserve_exact((MAX_HEADER_BYTES + self.len + TRAILER_BYTES).saturating_sub(self.body.len()));
            return self.body.resize(self.written, 0);
        }
        if zeros > MIN_MATCH {
            self.put_literals(&[0]);
            zeros -= 1;
            // Each match repeats the byte before it.
            while zeros >= MIN_MATCH {
                let len = zeros.min(MAX_MATCH);
                match len.checked_sub(LONG_MATCH) {
                    Some(rest) => self.body.extend_from_slice(&[0xe0, rest as u8, 0]),
                    None => self.body.extend_from_slice(&[((len - 2) << 5) as u8, 0]),
                }
                zeros -= len;
            }
        }
        self.put_literals(ZEROS.get(..zeros).unwrap_or_default());
    }

    fn put_literals(&mut self, bytes: &[u8]) {
        for literals in bytes.chunks(MAX_LITERALS) {
            self.body.push(literals.len() as u8 - 1);
            self.body.extend_from_slice(literals);
        }
    }
}

/// Hands out the string of a payload in ascending extents.
pub(crate) struct LargeStringReader<'a> {
    len: usize,
    is_compressed: bool,
    input: &'a [u8],
    /// Decompressed bytes that matches may refer to, and the offset of the first one.
    window: Vec<u8>,
    window_offset: usize,
}

impl<'a> LargeStringReader<'a> {
    /// `None` unless the payload is intact, and has a string of 8 MiB to 512 MiB.
    pub(crate) fn open(payload: &'a [u8]) -> Option<Self> {
        let (covered, checksum) = payload.split_last_chunk()?;
        let (body, _version) = covered.split_last_chunk::<2>()?;
        let string = body.strip_prefix(&[tag::STRING])?;
        let (is_compressed, mut input) =
            string.strip_prefix(&[COMPRESSED]).map_or((false, string), |rest| (true, rest));
        let mut length = || usize::try_from(Input::new(&mut input, 0).number().ok()?).ok();
        let stored = length()?;
        let len = if is_compressed { length()? } else { stored };
        let input = input.get(..stored).filter(|_| (MAX_VALUE_BYTES + 1..=MAX_STRING_BYTES).contains(&len))?;
        (CHECKSUM.checksum(covered) == u64::from_le_bytes(*checksum)).then(|| Self {
            len,
            is_compressed,
            input,
            window: Vec::new(),
            window_offset: 0,
        })
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.input.is_empty()
    }

    /// The next extent. `None` if the payload is corrupt.
    pub(crate) fn next_extent(&mut self) -> Option<Extent<'_>> {
        if !self.is_compressed {
            return Some((0, std::mem::take(&mut self.input)));
        }
        self.window_offset += self.window.drain(..self.window.len().saturating_sub(MAX_DISTANCE)).len();
        let start = self.window.len();
        while !self.is_done() && self.window.len() < PIECE_BYTES {
            self.decompress_one()?;
        }
        let end = self.window_offset + self.window.len();
        let is_valid = if self.is_done() { end == self.len } else { end < self.len };
        Some((self.window_offset + start, self.window.get(start..).filter(|_| is_valid)?))
    }

    /// Consumes one run of literals, or one match.
    fn decompress_one(&mut self) -> Option<()> {
        let control = usize::from(*self.input.split_off_first()?);
        if control < MAX_LITERALS {
            self.window.extend_from_slice(self.input.split_off(..=control)?);
            return Some(());
        }
        let mut len = (control >> 5) + 2;
        if len == LONG_MATCH {
            len += usize::from(*self.input.split_off_first()?);
        }
        let distance = ((control & 0x1f) << 8 | usize::from(*self.input.split_off_first()?)) + 1;
        let (from, end) = (self.window.len().checked_sub(distance)?, self.window.len() + len);
        if distance == 1 && self.window.last() == Some(&0) {
            self.window.extend_from_slice(ZEROS.get(..len)?);
        }
        // A match may overlap its own output.
        while self.window.len() < end {
            let available = self.window.len() - from;
            self.window.extend_from_within(from..from + available.min(end - self.window.len()));
        }
        Some(())
    }
}
