//! Parsers for CSV and JSON records. Both look ahead in a [`Scanner`], and consume a record only once it is valid.

mod csv_header;
mod csv_records;
mod csv_row;
mod format;
mod json_object;
mod json_records;
mod line_error;
mod plain_line;
mod record_reader;
mod scanner;
mod selection;
mod typed_fields;

use csv_records::CsvRecords;
pub use format::FileFormat;
use json_records::JsonRecords;
pub use line_error::LineError;
pub(super) use line_error::quoted_list;
pub use record_reader::RecordReader;
pub use scanner::Mark;
use scanner::Scanner;
pub use selection::Selection;

use bytes::Bytes;
use thermocline_proto::v1::TypedRecord;

/// The longest record: a value of 8 MiB in which every byte is escaped, and its key.
const MAX_RECORD_BYTES: usize = 64 * 1024 * 1024;
/// The most fields in a row or an object.
const MAX_FIELDS: usize = 65_536;

/// How a file is parsed.
#[derive(Debug, Clone, Default)]
pub struct ReadOptions {
    /// The columns or fields of the key and the value.
    pub selection: Selection,
    /// The CSV delimiter; detected if absent.
    pub delimiter: Option<u8>,
    /// Whether spaces around unquoted CSV fields are removed.
    pub trim: bool,
    /// Lines to skip at the start.
    pub skip_lines: u64,
}

/// A record of a file, or one line of a collection.
#[derive(Debug, Clone, PartialEq)]
pub struct FileRecord {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// Of a typed line: all but the key and the value.
    pub typed: Option<TypedRecord>,
    /// Its first line, from 1.
    pub line: u64,
    /// Where it ends.
    pub end: Mark,
    /// Whether a line ending follows it.
    pub terminated: bool,
}
