//! Reads the numbers and strings that all RDB structures consist of.

use std::io::{ErrorKind, Read};

use bytes::Bytes;
use crc::{Digest, Table};

use super::checksum::CHECKSUM;
use super::{Dropped, Error, Result, Unsupported, check};

/// A longer name or element is skipped. It exceeds the limit of an element, because a string can pack many elements.
const MAX_STRING_BYTES: u64 = 32 << 20;
/// Strings are read in chunks, so that a corrupt length allocates no more than the input has.
const CHUNK_BYTES: u64 = 64 << 10;
/// Three bytes of LZF yield at most 264.
const MAX_LZF_RATIO: u64 = 88;

pub(super) struct Input<R> {
    source: R,
    digest: Digest<'static, u64, Table<16>>,
    /// The bytes that may still be allocated.
    budget: u64,
    /// The budget after each element. The reader keeps no element, so their number need not be bounded.
    pub budget_per_element: u64,
    /// The bytes read so far.
    pub offset: u64,
    /// Set if the current value cannot be stored. Reading continues, to find its end.
    pub unsupported: Option<Unsupported>,
    /// What the current key is read without.
    pub dropped: Vec<Dropped>,
}

impl<R: Read> Input<R> {
    pub(super) fn new(source: R, budget: u64) -> Self {
        Self {
            source,
            digest: CHECKSUM.digest(),
            budget,
            budget_per_element: 0,
            offset: 0,
            unsupported: None,
            dropped: Vec::new(),
        }
    }

    /// The checksum of the bytes read so far.
    pub(super) fn checksum(&self) -> u64 {
        self.digest.clone().finalize()
    }

    /// Counts an allocation against the budget.
    pub(super) fn reserve(&mut self, bytes: u64) -> Result<()> {
        self.budget = self.budget.checked_sub(bytes).ok_or(Error::TooLarge)?;
        Ok(())
    }

    pub(super) fn end_element(&mut self) {
        self.budget = self.budget.max(self.budget_per_element);
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8> {
        self.array().map(|[byte]| byte)
    }

    /// `None` at the end of the input.
    pub(super) fn optional_byte(&mut self) -> Result<Option<u8>> {
        match self.byte() {
            Err(Error::Truncated) => Ok(None),
            result => result.map(Some),
        }
    }

    /// A Unix time. `None` if it is negative.
    pub(super) fn time_ms(&mut self) -> Result<Option<u64>> {
        Ok(i64::from_le_bytes(self.array()?).try_into().ok())
    }

    /// A number in the variable-size encoding of lengths.
    pub(super) fn number(&mut self) -> Result<u64> {
        let first = self.byte()?;
        self.number_from(first)
    }

    pub(super) fn skip_numbers(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// A string in any encoding. One that is too long reads as empty, and sets [`Self::unsupported`].
    pub(super) fn string(&mut self) -> Result<Bytes> {
        self.string_within(MAX_STRING_BYTES)
    }

    /// As [`string`](Self::string), with another limit on the length.
    pub(super) fn string_within(&mut self, limit: u64) -> Result<Bytes> {
        match self.byte()? {
            0xc0 => Ok(i8::from_le_bytes(self.array()?).to_string().into()),
            0xc1 => Ok(i16::from_le_bytes(self.array()?).to_string().into()),
            0xc2 => Ok(i32::from_le_bytes(self.array()?).to_string().into()),
            0xc3 => self.compressed(limit),
            first => self.number_from(first).and_then(|len| self.bytes_within(len, limit)),
        }
    }

    pub(super) fn bytes(&mut self, len: u64) -> Result<Bytes> {
        self.bytes_within(len, MAX_STRING_BYTES)
    }

    fn bytes_within(&mut self, len: u64, limit: u64) -> Result<Bytes> {
        if len > limit {
            return self.skip_oversized(len);
        }
        self.reserve(len)?;
        let mut bytes = Vec::new();
        for size in chunk_sizes(len) {
            let start = bytes.len();
            bytes.resize(start + size, 0);
            self.fill(bytes.split_at_mut(start).1)?;
        }
        Ok(bytes.into())
    }

    fn number_from(&mut self, first: u8) -> Result<u64> {
        match first {
            0x00..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(Error::Corrupt("length")),
        }
    }

    fn compressed(&mut self, limit: u64) -> Result<Bytes> {
        let (stored, len) = (self.number()?, self.number()?);
        check(len / MAX_LZF_RATIO <= stored, "compressed string")?;
        if len > limit {
            return self.skip_oversized(stored);
        }
        self.reserve(len)?;
        let bytes = lzf::decompress(&self.bytes_within(stored, limit)?, len as usize).ok();
        bytes.filter(|bytes| bytes.len() as u64 == len).map(Bytes::from).ok_or(Error::Corrupt("compressed string"))
    }

    fn skip_oversized(&mut self, len: u64) -> Result<Bytes> {
        self.unsupported = Some(Unsupported::Oversized);
        chunk_sizes(len).try_for_each(|size| self.fill(&mut vec![0; size]))?;
        Ok(Bytes::new())
    }

    fn fill(&mut self, buffer: &mut [u8]) -> Result<()> {
        self.source.read_exact(buffer).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => Error::Truncated,
            _ => Error::Io(error),
        })?;
        self.digest.update(buffer);
        self.offset += buffer.len() as u64;
        Ok(())
    }
}

fn chunk_sizes(len: u64) -> impl Iterator<Item = usize> {
    (0..len).step_by(CHUNK_BYTES as usize).map(move |start| CHUNK_BYTES.min(len - start) as usize)
}
