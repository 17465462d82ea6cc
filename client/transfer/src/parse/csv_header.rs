//! Finds the header of a CSV file: the first row that names the key and the value under one of the usual delimiters.

use std::io::Read;

use super::{
    LineError, ReadOptions, Scanner,
    csv_row::{Dialect, Ending, Row, Spaces},
    quoted_list,
    selection::{Columns, Unresolved},
};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The most non-blank lines that are searched.
const MAX_LINES: usize = 100;
const MAX_HEADER_BYTES: usize = 1024 * 1024;

#[derive(Debug)]
pub(super) struct Header {
    pub(super) line: u64,
    /// Trimmed, and without the unnamed columns at the end.
    pub(super) names: Vec<String>,
    pub(super) columns: Columns,
    pub(super) delimiter: u8,
    /// Whether a space follows every delimiter.
    pub(super) padded: bool,
    /// Whether it is just `key,value` or a base64 form of that, in line 1. The rows of such a file are taken literally.
    pub(super) canonical: bool,
    /// Non-blank lines above it.
    pub(super) title_lines: usize,
}

/// A row that does not name the key and the value, kept to explain a failed search.
struct Rejected {
    line: u64,
    delimiter: u8,
    width: usize,
    listed: String,
    missing: String,
}

struct Search<'a> {
    options: &'a ReadOptions,
    delimiters: Vec<u8>,
    title_lines: usize,
    rejected: Vec<Rejected>,
    /// The first sign that the file is not UTF-8 text.
    not_text: Option<LineError>,
    /// The first line that is not valid CSV.
    malformed: Option<LineError>,
}

/// Consumes everything up to the end of the header. Returns `None` if the file is blank.
pub(super) fn find<R: Read>(scanner: &mut Scanner<R>, options: &ReadOptions) -> Result<Option<Header>, LineError> {
    let declared = read_sep_line(scanner)?;
    let delimiters = options.delimiter.or(declared).map_or_else(|| DELIMITERS.to_vec(), |delimiter| vec![delimiter]);
    let mut search =
        Search { options, delimiters, title_lines: 0, rejected: Vec::new(), not_text: None, malformed: None };
    while search.title_lines < MAX_LINES && scanner.at(0)?.is_some() {
        let line = scanner.line();
        let text = scanner.peek_line(MAX_HEADER_BYTES)?;
        if !text.trim_ascii().is_empty() {
            search.not_text = search.not_text.take().or_else(|| not_text(text, line));
            if let Some((header, row)) = search.try_line(scanner)? {
                scanner.consume(row.length);
                // In a file whose lines end in LF or CRLF, a carriage return inside a field is data.
                scanner.cr_ends_line = row.ending == Ending::CarriageReturn;
                return Ok(Some(header));
            }
            search.title_lines += 1;
        }
        scanner.skip_line()?;
    }
    search.failure().map_or(Ok(None), Err)
}

/// Consumes Excel's `sep=;` line, and returns its delimiter.
fn read_sep_line<R: Read>(scanner: &mut Scanner<R>) -> Result<Option<u8>, LineError> {
    let text = scanner.peek_line(MAX_HEADER_BYTES)?;
    let text = text.strip_prefix(b"\"").unwrap_or(text);
    let delimiter = match text.split_at_checked(4) {
        // A spreadsheet that saves the file again pads the line with delimiters.
        Some((start, [delimiter, rest @ ..]))
            if start.eq_ignore_ascii_case(b"sep=")
                && delimiter.is_ascii()
                && *delimiter != b'"'
                && rest.iter().all(|byte| byte == delimiter || matches!(byte, b'"' | b' ')) =>
        {
            *delimiter
        }
        _ => return Ok(None),
    };
    scanner.skip_line()?;
    Ok(Some(delimiter))
}

fn not_text(text: &[u8], line: u64) -> Option<LineError> {
    if text.contains(&0) {
        let detail = "the file contains binary data, as a tar archive, a workbook or a Parquet file does; extract or convert it to CSV or JSON, or pass --encoding if it is UTF-16";
        return Some(LineError::bad(line, detail));
    }
    std::str::from_utf8(text).is_err().then(|| LineError::not_utf8(line, "the text"))
}

impl Search<'_> {
    fn try_line<R: Read>(&mut self, scanner: &mut Scanner<R>) -> Result<Option<(Header, Row)>, LineError> {
        let line = scanner.line();
        let mut found: Option<(Header, Row)> = None;
        for delimiter in self.delimiters.clone() {
            let dialect = Dialect { delimiter, spaces: Spaces::SkipAfterDelimiter };
            let row = match Row::peek(scanner, dialect, MAX_HEADER_BYTES) {
                Ok(row) => row,
                Err(error @ LineError::Read { .. }) => return Err(error),
                Err(error) => {
                    self.malformed.get_or_insert(error);
                    continue;
                }
            };
            let Some(header) = self.try_row(&row, delimiter, line)? else { continue };
            match &found {
                None if header.canonical => return Ok(Some((header, row))),
                None => found = Some((header, row)),
                Some((first, _)) if first.names.len() == 1 && row.width() > 1 => found = Some((header, row)),
                Some(_) if header.names.len() == 1 => {}
                Some((first, _)) => {
                    let (first, second) = (char::from(first.delimiter), char::from(delimiter));
                    let detail =
                        format!("the header can be split at {first:?} or at {second:?}; choose with --delimiter");
                    return Err(LineError::bad(line, detail));
                }
            }
        }
        Ok(found)
    }

    fn try_row(&mut self, row: &Row, delimiter: u8, line: u64) -> Result<Option<Header>, LineError> {
        let mut names: Vec<String> = row.fields().map(|name| String::from_utf8_lossy(name).trim().to_owned()).collect();
        names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
        let selection = &self.options.selection;
        let columns = match selection.resolve(&names, |_| false) {
            Ok(columns) => columns,
            Err(Unresolved::Ambiguous(detail)) => return Err(LineError::bad(line, detail)),
            Err(Unresolved::Missing(missing)) => {
                self.rejected.push(Rejected {
                    line,
                    delimiter,
                    width: names.len(),
                    listed: quoted_list(&names),
                    missing,
                });
                return Ok(None);
            }
        };
        if row.fields().any(|name| std::str::from_utf8(name).is_err()) {
            return Err(LineError::not_utf8(line, "the header"));
        }
        let is_standard = |name: &String| ["key", "value", "keyBase64", "valueBase64"].contains(&name.as_str());
        Ok(Some(Header {
            line,
            columns,
            delimiter,
            padded: names.len() > 1 && row.padded_fields >= names.len() - 1,
            canonical: (line, delimiter, row.width()) == (1, b',', 2)
                && selection.key.is_none()
                && names.iter().all(is_standard),
            title_lines: self.title_lines,
            names,
        }))
    }

    /// Explains why no line is the header. Returns `None` if there was no line.
    fn failure(self) -> Option<LineError> {
        // The likeliest header is the first row with several columns that is as wide as the row below it.
        let starts_table = |row: &&Rejected| {
            let below = self.rejected.iter().find(|other| other.line > row.line && other.delimiter == row.delimiter);
            row.width > 1 && below.is_none_or(|below| below.width == row.width)
        };
        let likeliest = self.rejected.iter().find(starts_table);
        let likeliest = likeliest.or_else(|| self.rejected.iter().find(|row| row.width > 1));
        let missing_columns = |row: &Rejected| {
            let Rejected { line, listed, missing, width, .. } = row;
            let delimiter = if *width > 1 { "" } else { "; if the line has several columns, pass --delimiter" };
            LineError::bad(
                *line,
                format!(
                    "the CSV header has no column named {missing}; its columns are {listed}; name the key with --key COLUMN and optionally the value with --value COLUMN, or add the header key,value{delimiter}"
                ),
            )
        };
        self.not_text
            .or_else(|| likeliest.map(missing_columns))
            .or(self.malformed)
            .or_else(|| self.rejected.first().map(missing_columns))
    }
}
