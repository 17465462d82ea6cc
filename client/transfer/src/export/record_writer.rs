//! Writes records to a file so that an import reads them back.

use std::{
    borrow::Cow,
    io::{self, Write},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use thermocline_client::{DisplayKey, Record};
use thermocline_proto::v1::TypedRecord;

use super::spreadsheet;
use crate::{error::TransferError, parse::FileFormat, spool::Spool, text::record_view, typed_line};

/// The elements in one line of a collection.
const LINE_ELEMENTS: usize = 1000;

/// The first line of a CSV export, without its ending.
#[must_use]
pub const fn csv_header(base64: bool) -> &'static str {
    if base64 { "keyBase64,valueBase64" } else { "key,value" }
}

/// Writes records in one format.
#[derive(Debug)]
pub struct RecordWriter<W: Write> {
    output: W,
    format: FileFormat,
    base64: bool,
    spreadsheet: bool,
    /// Cells written unescaped that a spreadsheet would evaluate.
    formulas: u64,
    /// For messages.
    what: String,
    pub(super) records: u64,
}

impl<W: Write> RecordWriter<W> {
    /// Writes to `output`, called `what` in messages. CSV columns are base64 where asked for.
    pub const fn new(output: W, format: FileFormat, base64: bool, what: String) -> Self {
        Self { output, format, base64, spreadsheet: false, formulas: 0, what, records: 0 }
    }

    /// Whether CSV is written for a spreadsheet: with a byte order mark, every cell quoted, and formulas escaped.
    #[must_use]
    pub fn for_spreadsheet(self, spreadsheet: bool) -> Self {
        Self { spreadsheet, ..self }
    }

    /// The number of cells written so far that a spreadsheet would evaluate.
    pub const fn formulas(&self) -> u64 {
        self.formulas
    }

    /// Writes what stands before the first record.
    ///
    /// # Errors
    /// That the output cannot be written.
    pub fn begin(&mut self) -> Result<(), TransferError> {
        let header = match self.format {
            FileFormat::Jsonl => String::new(),
            // Without the byte order mark, Excel reads the file in the system's legacy encoding.
            FileFormat::Csv if self.spreadsheet => format!("\u{feff}{}\n", csv_header(self.base64)),
            FileFormat::Csv => format!("{}\n", csv_header(self.base64)),
        };
        let written = self.output.write_all(header.as_bytes());
        written.map_err(|source| self.failed(source))
    }

    /// Writes a record.
    ///
    /// # Errors
    /// That the output cannot be written, or that CSV text cannot hold the record.
    pub fn write(&mut self, record: &Record) -> Result<(), TransferError> {
        let line = match self.format {
            FileFormat::Jsonl => {
                let mut line =
                    serde_json::to_vec(&record_view(record, true, false)).map_err(|error| self.failed(error.into()))?;
                line.push(b'\n');
                line
            }
            FileFormat::Csv => self.csv_line(record)?,
        };
        let written = self.output.write_all(&line);
        written.map_err(|source| self.failed(source))?;
        self.records += 1;
        Ok(())
    }

    /// Writes a string with its expiry. The format must be JSON Lines.
    ///
    /// # Errors
    /// That the output cannot be written.
    pub fn write_expiring(&mut self, record: &TypedRecord) -> Result<(), TransferError> {
        self.write_typed_line(record).map_err(|source| self.failed(source))?;
        self.records += 1;
        Ok(())
    }

    /// Writes all lines of a collection. The format must be JSON Lines.
    ///
    /// # Errors
    /// That the output cannot be written, or the spool cannot be read.
    pub fn write_collection(&mut self, spool: Spool) -> Result<(), TransferError> {
        let mut parts = spool.into_parts(LINE_ELEMENTS, 0).map_err(|source| self.failed(source))?;
        while let Some(part) = parts.next_part().map_err(|source| self.failed(source))? {
            self.write_typed_line(&part).map_err(|source| self.failed(source))?;
        }
        self.records += 1;
        Ok(())
    }

    fn write_typed_line(&mut self, record: &TypedRecord) -> io::Result<()> {
        let mut line = typed_line::encode(record)?;
        line.push(b'\n');
        self.output.write_all(&line)
    }

    fn csv_line(&mut self, record: &Record) -> Result<Vec<u8>, TransferError> {
        let quoting = if self.spreadsheet { csv::QuoteStyle::Always } else { csv::QuoteStyle::Necessary };
        let mut writer = csv::WriterBuilder::new().quote_style(quoting).from_writer(Vec::new());
        let not_text = |_| TransferError::NotText { key: DisplayKey(&record.key).to_string() };
        for bytes in [&record.key, &record.value] {
            let mut cell = if self.base64 {
                Cow::Owned(BASE64_STANDARD.encode(bytes))
            } else {
                Cow::Borrowed(std::str::from_utf8(bytes).map_err(not_text)?)
            };
            if self.spreadsheet {
                cell = Cow::Owned(spreadsheet::escape(&cell));
            } else {
                self.formulas += u64::from(spreadsheet::has_formula(&cell));
            }
            writer.write_field(cell.as_bytes()).map_err(|error| self.failed(io::Error::other(error)))?;
        }
        writer.write_record(None::<&[u8]>).map_err(|error| self.failed(io::Error::other(error)))?;
        writer.into_inner().map_err(|error| self.failed(io::Error::other(error.to_string())))
    }

    /// Hands everything to the operating system; returns how many records were written.
    ///
    /// # Errors
    /// That the output cannot be written.
    pub fn finish(&mut self) -> Result<u64, TransferError> {
        let flushed = self.output.flush();
        flushed.map_err(|source| self.failed(source))?;
        Ok(self.records)
    }

    fn failed(&self, source: io::Error) -> TransferError {
        TransferError::Output { what: self.what.clone(), records: self.records, source }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::parse::RecordReader;

    fn written(records: &[Record], format: FileFormat, base64: bool) -> Result<Vec<u8>, TransferError> {
        let mut output = Vec::new();
        let mut writer = RecordWriter::new(&mut output, format, base64, "test".to_owned());
        writer.begin()?;
        for record in records {
            writer.write(record)?;
        }
        writer.finish()?;
        Ok(output)
    }

    fn record(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Record {
        Record { key: key.into(), value: value.into(), version: 1 }
    }

    #[test]
    fn csv_text_refuses_bytes_that_are_no_text() {
        let binary = [record("a", vec![0xff])];
        assert!(matches!(written(&binary, FileFormat::Csv, false), Err(TransferError::NotText { .. })));
        assert!(written(&binary, FileFormat::Csv, true).is_ok());
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(
            pairs in prop::collection::vec((prop::collection::vec(any::<u8>(), 1..8), prop::collection::vec(any::<u8>(), 0..12)), 0..6),
            text in prop::collection::vec(("[ab\",;|=\t\r\n\u{feff} é]{1,6}", "[ab\",;|=\t\r\n\u{feff} é]{0,6}"), 0..6),
        ) {
            let binary: Vec<Record> = pairs.into_iter().map(|(key, value)| record(key, value)).collect();
            let plain: Vec<Record> = text.into_iter().map(|(key, value)| record(key, value)).collect();
            for (records, format, base64) in [
                (&binary, FileFormat::Jsonl, false),
                (&binary, FileFormat::Csv, true),
                (&plain, FileFormat::Csv, false),
            ] {
                let bytes = written(records, format, base64).unwrap();
                let mut reader = RecordReader::new(bytes.as_slice(), format).unwrap();
                for expected in records {
                    let read = reader.next_record().unwrap().unwrap();
                    prop_assert_eq!(&read.key, &expected.key);
                    prop_assert_eq!(&read.value, &expected.value);
                }
                prop_assert!(reader.next_record().unwrap().is_none());
            }
        }
    }
}
