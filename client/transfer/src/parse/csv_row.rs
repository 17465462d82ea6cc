//! Splits one CSV row into fields.
//!
//! The `csv` crate accepts an unclosed quote and text after a closing quote, and would merge or alter records silently.

use std::io::Read;

use super::{LineError, MAX_FIELDS, Scanner};

/// What happens to spaces around an unquoted field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Spaces {
    Keep,
    SkipAfterDelimiter,
    Trim,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) spaces: Spaces,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Ending {
    /// LF or CRLF.
    LineFeed,
    CarriageReturn,
    #[default]
    EndOfInput,
}

/// A row that was peeked and is not consumed yet.
#[derive(Debug, Default)]
pub(super) struct Row {
    /// The unquoted fields, back to back.
    content: Vec<u8>,
    ends: Vec<usize>,
    /// Bytes in the input, including the line ending.
    pub(super) length: usize,
    pub(super) ending: Ending,
    /// Fields whose leading spaces were skipped.
    pub(super) padded_fields: usize,
}

impl Row {
    /// Parses the next row, which may be up to `limit` bytes long.
    pub(super) fn peek<R: Read>(scanner: &mut Scanner<R>, dialect: Dialect, limit: usize) -> Result<Self, LineError> {
        let mut parser = Parser { scanner, dialect, limit, row: Self::default() };
        loop {
            let boundary = parser.field()?;
            let row = &mut parser.row;
            row.ends.push(row.content.len());
            match boundary {
                Boundary::Delimiter if row.ends.len() == MAX_FIELDS => {
                    let detail = format!("the row has more than {MAX_FIELDS} fields");
                    return Err(LineError::bad(parser.scanner.line(), detail));
                }
                Boundary::Delimiter => row.length += 1,
                Boundary::Row(ending, length) => {
                    row.ending = ending;
                    row.length += length;
                    return Ok(parser.row);
                }
            }
        }
    }

    pub(super) const fn width(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn field(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.content[start..self.ends[index]]
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.width()).map(|index| self.field(index))
    }

    /// Whether every field is empty.
    pub(super) const fn has_no_content(&self) -> bool {
        self.content.is_empty()
    }
}

enum Boundary {
    Delimiter,
    /// With the length of the line ending.
    Row(Ending, usize),
}

/// `row.length` is the index of the next byte.
struct Parser<'a, R> {
    scanner: &'a mut Scanner<R>,
    dialect: Dialect,
    limit: usize,
    row: Row,
}

impl<R: Read> Parser<'_, R> {
    fn field(&mut self) -> Result<Boundary, LineError> {
        let skips_spaces = match self.dialect.spaces {
            Spaces::Keep => false,
            Spaces::SkipAfterDelimiter => self.row.width() > 0,
            Spaces::Trim => true,
        };
        if skips_spaces && self.skip_spaces()? {
            self.row.padded_fields += 1;
        }
        if self.current()? == Some(b'"') { self.quoted_field() } else { self.unquoted_field() }
    }

    fn unquoted_field(&mut self) -> Result<Boundary, LineError> {
        let start = self.row.length;
        let delimiter = self.dialect.delimiter;
        let is_special = |byte: u8| byte == delimiter || matches!(byte, b'\r' | b'\n');
        let boundary = loop {
            self.row.length += self.scanner.plain_run(self.row.length, self.limit, is_special);
            if let Some(boundary) = self.boundary()? {
                break boundary;
            }
            self.row.length += 1;
        };
        let text = &self.scanner.peeked(self.row.length)[start..];
        self.row.content.extend_from_slice(if self.dialect.spaces == Spaces::Trim { text.trim_ascii() } else { text });
        Ok(boundary)
    }

    fn quoted_field(&mut self) -> Result<Boundary, LineError> {
        let (line, opening) = (self.scanner.line(), self.row.length);
        self.row.length += 1;
        loop {
            let byte = self.scanner.at(self.row.length)?;
            let Some(byte) = byte.filter(|_| self.row.length <= self.limit) else {
                let open = format!("a quote is open at line {}", self.scanner.locate(opening).line);
                return Err(match byte {
                    None => LineError::truncated(line, format!("{open} and is never closed")),
                    Some(_) => LineError::bad(line, format!("{open} and is not closed within {} bytes", self.limit)),
                });
            };
            self.row.length += 1;
            if byte == b'"' {
                if self.scanner.at(self.row.length)? != Some(b'"') {
                    break;
                }
                self.row.length += 1;
            }
            self.row.content.push(byte);
        }
        self.skip_spaces()?;
        if self.current()? == Some(0) {
            return Err(LineError::truncated(line, "NUL bytes follow a quoted field"));
        }
        self.boundary()?.ok_or_else(|| {
            let end = self.scanner.locate(self.row.length).line;
            LineError::bad(line, format!(
                "a quoted field ends in line {end} and is followed by more text: a quote is missing or stray; write a quote inside a quoted field as two quotes"
            ))
        })
    }

    /// Returns whether there were any.
    fn skip_spaces(&mut self) -> Result<bool, LineError> {
        let start = self.row.length;
        while self.dialect.delimiter != b' ' && self.current()? == Some(b' ') {
            self.row.length += 1;
        }
        Ok(self.row.length > start)
    }

    #[inline]
    fn boundary(&mut self) -> Result<Option<Boundary>, LineError> {
        Ok(match self.current()? {
            None => Some(Boundary::Row(Ending::EndOfInput, 0)),
            Some(b'\n') => Some(Boundary::Row(Ending::LineFeed, 1)),
            Some(b'\r') => match self.scanner.at(self.row.length + 1)? {
                Some(b'\n') => Some(Boundary::Row(Ending::LineFeed, 2)),
                Some(_) if !self.scanner.cr_ends_line => None,
                _ => Some(Boundary::Row(Ending::CarriageReturn, 1)),
            },
            Some(byte) => (byte == self.dialect.delimiter).then_some(Boundary::Delimiter),
        })
    }

    #[inline]
    fn current(&mut self) -> Result<Option<u8>, LineError> {
        if self.row.length > self.limit {
            return Err(LineError::bad(self.scanner.line(), format!("the record is longer than {} bytes", self.limit)));
        }
        self.scanner.at(self.row.length)
    }
}
