//! Buffered text with lookahead, which tracks the position and the hash of everything consumed.

use std::io::Read;

use super::{LineError, MAX_RECORD_BYTES};

const INITIAL_BUFFER_BYTES: usize = 64 * 1024;
/// Text without special bytes is skipped in blocks of this size, which the compiler vectorizes.
const BLOCK_BYTES: usize = 32;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A position in the text, after decompression and transcoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// Lines before it.
    pub line: u64,
    /// Bytes before it.
    pub offset: u64,
    /// FNV-1a of those bytes: a changed file is noticed when an import is resumed.
    pub hash: u64,
}

impl Mark {
    /// The start of a file.
    pub const BEGIN: Self = Self { line: 0, offset: 0, hash: 0xcbf2_9ce4_8422_2325 };
}

/// A line and a byte column, both from 1.
#[derive(Debug, Clone, Copy)]
pub struct Location {
    pub line: u64,
    pub column: u64,
    after_cr: bool,
}

impl Location {
    const fn after(self, byte: u8, cr_ends_line: bool) -> Self {
        match byte {
            b'\n' if self.after_cr => Self { after_cr: false, ..self },
            b'\n' => Self { line: self.line + 1, column: 1, after_cr: false },
            b'\r' if cr_ends_line => Self { line: self.line + 1, column: 1, after_cr: true },
            _ => Self { line: self.line, column: self.column + 1, after_cr: false },
        }
    }
}

/// Indexes count from the first unconsumed byte. The buffer grows with the lookahead, which callers must bound.
#[derive(Debug)]
pub struct Scanner<R> {
    input: R,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    exhausted: bool,
    mark: Mark,
    location: Location,
    /// Whether a carriage return without a line feed counts as a line ending.
    pub cr_ends_line: bool,
}

impl<R: Read> Scanner<R> {
    pub fn new(input: R) -> Self {
        Self {
            input,
            buffer: vec![0; INITIAL_BUFFER_BYTES],
            start: 0,
            end: 0,
            exhausted: false,
            mark: Mark::BEGIN,
            location: Location { line: 1, column: 1, after_cr: false },
            cr_ends_line: true,
        }
    }

    pub const fn mark(&self) -> Mark {
        self.mark
    }

    /// The line of the next byte.
    pub const fn line(&self) -> u64 {
        self.location.line
    }

    /// The byte at `index`, or `None` past the end. Waits for no input beyond that byte.
    #[inline]
    pub fn at(&mut self, index: usize) -> Result<Option<u8>, LineError> {
        while self.start + index >= self.end {
            if self.exhausted {
                return Ok(None);
            }
            self.fill()?;
        }
        Ok(Some(self.buffer[self.start + index]))
    }

    /// The next `length` bytes, as far as [`Self::at`] has read them.
    pub fn peeked(&self, length: usize) -> &[u8] {
        &self.buffer[self.start..self.end.min(self.start + length)]
    }

    /// The number of buffered bytes from `index` up to the first special one, or up to the index `limit`. Reads no input.
    pub fn plain_run(&self, index: usize, limit: usize, is_special: impl Fn(u8) -> bool) -> usize {
        let text = self.peeked(limit).get(index..).unwrap_or_default();
        let is_plain = |block: &&[u8; BLOCK_BYTES]| !block.iter().fold(false, |found, byte| found | is_special(*byte));
        let skipped = text.as_chunks::<BLOCK_BYTES>().0.iter().take_while(is_plain).count() * BLOCK_BYTES;
        skipped + text[skipped..].iter().take_while(|byte| !is_special(**byte)).count()
    }

    /// The location of a byte that was peeked.
    pub fn locate(&self, index: usize) -> Location {
        let plain = self.plain_run(0, index, |byte| matches!(byte, b'\r' | b'\n'));
        let Location { line, column, after_cr } = self.location;
        let start = Location { line, column: column + plain as u64, after_cr: after_cr && plain == 0 };
        self.peeked(index)[plain..].iter().fold(start, |location, byte| location.after(*byte, self.cr_ends_line))
    }

    /// Consumes bytes that were peeked.
    pub fn consume(&mut self, length: usize) {
        let hash_byte = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = self.peeked(length).iter().fold(self.mark.hash, hash_byte);
        self.location = self.locate(length);
        self.mark = Mark { line: self.location.line - 1, offset: self.mark.offset + length as u64, hash };
        self.start += length;
    }

    /// As [`Self::consume`], and returns the bytes.
    pub fn take(&mut self, length: usize) -> &[u8] {
        self.consume(length);
        &self.buffer[self.start - length..self.start]
    }

    pub fn skip_byte_order_mark(&mut self) -> Result<(), LineError> {
        self.at(BYTE_ORDER_MARK.len() - 1)?;
        if self.peeked(BYTE_ORDER_MARK.len()) == BYTE_ORDER_MARK {
            self.consume(BYTE_ORDER_MARK.len());
        }
        Ok(())
    }

    /// Consumes the rest of the line with its ending. Returns `false` if the input ends first.
    pub fn skip_line(&mut self) -> Result<bool, LineError> {
        while let Some(byte) = self.at(0)? {
            let ends_line = byte == b'\n' || (byte == b'\r' && self.cr_ends_line && self.at(1)? != Some(b'\n'));
            self.consume(1);
            if ends_line {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Up to `limit` bytes of the current line, without its ending.
    pub fn peek_line(&mut self, limit: usize) -> Result<&[u8], LineError> {
        let mut length = 0;
        while length < limit && !matches!(self.at(length)?, None | Some(b'\r' | b'\n')) {
            length += 1;
        }
        Ok(self.peeked(length))
    }

    fn fill(&mut self) -> Result<(), LineError> {
        if self.end == self.buffer.len() {
            if self.start == 0 {
                let growth = self.end.min(MAX_RECORD_BYTES / 8);
                self.buffer.resize(self.end + growth, 0);
            } else {
                self.buffer.copy_within(self.start..self.end, 0);
                (self.start, self.end) = (0, self.end - self.start);
            }
        }
        let read = self.input.read(&mut self.buffer[self.end..]);
        let length = read.map_err(|source| LineError::Read { line: self.line(), source })?;
        self.end += length;
        self.exhausted = length == 0;
        Ok(())
    }
}
