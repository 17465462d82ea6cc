//! Reads records from text, each with its line and the position where it ends.

use std::io::Read;

use super::{CsvRecords, FileFormat, FileRecord, JsonRecords, LineError, Mark, ReadOptions, Scanner, plain_line};

/// How far the format detection looks for the first character.
const DETECTION_BYTES: usize = 64 * 1024;

#[derive(Debug)]
enum Parser {
    Json(JsonRecords),
    /// `None` if the file is blank.
    Csv(Option<CsvRecords>),
}

/// Reads the records of one file.
#[derive(Debug)]
pub struct RecordReader<R> {
    scanner: Scanner<R>,
    parser: Parser,
    warnings: Vec<String>,
    warned_of_empty_key: bool,
}

impl<R: Read> RecordReader<R> {
    /// Reads `format` with the default options.
    ///
    /// # Errors
    /// As [`Self::with_options`].
    pub fn new(input: R, format: FileFormat) -> Result<Self, LineError> {
        Self::with_options(input, Some(format), &ReadOptions::default())
    }

    /// Detects the format unless it is given, and reads the header of CSV.
    ///
    /// # Errors
    /// If the input cannot be read, or CSV has no header with the selected columns.
    pub fn with_options(input: R, format: Option<FileFormat>, options: &ReadOptions) -> Result<Self, LineError> {
        let (mut scanner, mut warnings) = (Scanner::new(input), Vec::new());
        scanner.skip_byte_order_mark()?;
        for _ in 0..options.skip_lines {
            if !scanner.skip_line()? {
                break;
            }
        }
        let parser = match format.map_or_else(|| detect_format(&mut scanner), Ok)? {
            FileFormat::Jsonl => Parser::Json(JsonRecords::new(options.selection.clone())),
            FileFormat::Csv => Parser::Csv(CsvRecords::start(&mut scanner, options, &mut warnings)?),
        };
        Ok(Self { scanner, parser, warnings, warned_of_empty_key: false })
    }

    /// The given or detected format.
    #[must_use]
    pub const fn format(&self) -> FileFormat {
        match self.parser {
            Parser::Json(_) => FileFormat::Jsonl,
            Parser::Csv(_) => FileFormat::Csv,
        }
    }

    /// The reader's position.
    #[must_use]
    pub const fn mark(&self) -> Mark {
        self.scanner.mark()
    }

    /// The warnings since the last call. Each kind occurs at most once in a file.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Skips the records that an earlier run imported. Returns `false` if the text before `mark` has changed.
    ///
    /// The records are parsed again, which restores the parser's state, such as being inside a JSON array.
    ///
    /// # Errors
    /// If the input cannot be read.
    pub fn skip_to(&mut self, mark: Mark) -> Result<bool, LineError> {
        while self.mark().offset < mark.offset {
            match self.next_record() {
                Ok(Some(_)) => {}
                Err(error @ LineError::Read { .. }) => return Err(error),
                Ok(None) | Err(_) => return Ok(false),
            }
        }
        Ok((self.mark().offset, self.mark().hash) == (mark.offset, mark.hash))
    }

    /// The next record, or `None` at the end.
    ///
    /// # Errors
    /// If the next record is not usable. The reader then stays at its start.
    pub fn next_record(&mut self) -> Result<Option<FileRecord>, LineError> {
        let record = match &mut self.parser {
            Parser::Json(records) => records.next_record(&mut self.scanner, &mut self.warnings)?,
            Parser::Csv(Some(records)) => records.next_record(&mut self.scanner, &mut self.warnings)?,
            Parser::Csv(None) => None,
        };
        if let Some(FileRecord { key, line, .. }) = &record
            && key.is_empty()
            && !std::mem::replace(&mut self.warned_of_empty_key, true)
        {
            self.warnings
                .push(format!("line {line} has an empty key; with --prefix, the prefix alone becomes its key"));
        }
        Ok(record)
    }

    /// The next key and value, if they can be borrowed from the buffer. `None` leaves the record to [`Self::next_record`].
    pub fn next_plain(&mut self, max_key_bytes: usize) -> Option<(&[u8], &[u8])> {
        match &self.parser {
            Parser::Json(records) if records.accepts_plain_line() => plain_line::read(&mut self.scanner, max_key_bytes),
            _ => None,
        }
    }

    /// Skips the rest of the line, and returns whether the input ended before a line ending.
    pub fn skip_unterminated_line(&mut self) -> bool {
        matches!(self.scanner.skip_line(), Ok(false))
    }
}

/// JSON starts with a brace or a bracket. A bracket before a letter is a column name such as `[id]`.
fn detect_format<R: Read>(scanner: &mut Scanner<R>) -> Result<FileFormat, LineError> {
    for index in 0..DETECTION_BYTES {
        match scanner.at(index)? {
            Some(byte) if byte.is_ascii_whitespace() => {}
            Some(b'[') if scanner.at(index + 1)?.is_some_and(|next| next.is_ascii_alphabetic()) => {
                return Ok(FileFormat::Csv);
            }
            None | Some(b'{' | b'[') => break,
            Some(_) => return Ok(FileFormat::Csv),
        }
    }
    Ok(FileFormat::Jsonl)
}

#[cfg(test)]
#[path = "record_reader_test.rs"]
mod tests;
