//! Turns the rows below a CSV header into records.

use std::{collections::HashSet, io::Read};

use super::{
    FileRecord, LineError, MAX_RECORD_BYTES, ReadOptions, Scanner,
    csv_header::{self, Header},
    csv_row::{Dialect, Ending, Row, Spaces},
    line_error::excerpt,
    quoted_list,
    selection::Column,
};

/// The state of reading one CSV file.
#[derive(Debug)]
pub struct CsvRecords {
    header: Header,
    dialect: Dialect,
    warned_of_repeated_header: bool,
}

impl CsvRecords {
    /// Reads up to the end of the header. Returns `None` if the file is blank.
    pub fn start<R: Read>(
        scanner: &mut Scanner<R>,
        options: &ReadOptions,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Self>, LineError> {
        let Some(header) = csv_header::find(scanner, options)? else { return Ok(None) };
        let Header { line, names, columns, title_lines, .. } = &header;
        let mut seen = HashSet::new();
        if columns.value.is_none()
            && let Some(name) = names.iter().find(|name| !name.is_empty() && !seen.insert(name.as_str()))
        {
            let detail =
                format!("two columns are named {}; rename one, or select a column with --value", excerpt(name));
            return Err(LineError::bad(*line, detail));
        }
        if *title_lines > 0 {
            warnings.push(format!("the header is in line {line}; the text above it is not imported"));
        }
        let ignored = names.iter().enumerate().filter(|(index, _)| columns.ignores(*index));
        let ignored = quoted_list(ignored.map(|(_, name)| name));
        if !ignored.is_empty() && options.selection.value.is_none() {
            warnings.push(format!("columns that are not imported: {ignored}; --key COLUMN stores whole rows"));
        }
        let spaces = if options.trim {
            Spaces::Trim
        } else if !header.padded {
            Spaces::Keep
        } else if header.canonical {
            warnings.push("spaces after the comma are stored as data; pass --trim to remove them".to_owned());
            Spaces::Keep
        } else {
            Spaces::SkipAfterDelimiter
        };
        let dialect = Dialect { delimiter: header.delimiter, spaces };
        Ok(Some(Self { header, dialect, warned_of_repeated_header: false }))
    }

    /// The next record. Blank lines and rows of bare delimiters are skipped.
    pub fn next_record<R: Read>(
        &mut self,
        scanner: &mut Scanner<R>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<FileRecord>, LineError> {
        while scanner.at(0)?.is_some() {
            let line = scanner.line();
            let row = Row::peek(scanner, self.dialect, MAX_RECORD_BYTES)?;
            let text = scanner.peeked(row.length);
            if row.has_no_content() || text.trim_ascii().is_empty() {
                scanner.consume(row.length);
                continue;
            }
            let terminated = row.ending != Ending::EndOfInput;
            if !terminated {
                self.check_last_row(&row, text, line)?;
            }
            self.check_width(&row, text, line)?;
            let (key, value) = self.key_and_value(&row, line)?;
            if !terminated {
                warnings.push(format!(
                    "line {line} has no final newline; if the file was truncated, its last record is incomplete"
                ));
            }
            if !self.warned_of_repeated_header && row.fields().eq(self.header.names.iter().map(String::as_bytes)) {
                self.warned_of_repeated_header = true;
                warnings.push(format!("line {line} repeats the header and is imported as a record"));
            }
            scanner.consume(row.length);
            return Ok(Some(FileRecord {
                key: key.into(),
                value: value.into(),
                typed: None,
                line,
                end: scanner.mark(),
                terminated,
            }));
        }
        Ok(None)
    }

    /// Refuses a row without a line ending that shows another sign of truncation.
    fn check_last_row(&self, row: &Row, text: &[u8], line: u64) -> Result<(), LineError> {
        let (found, expected) = (row.width(), self.header.names.len());
        let detail = if text.ends_with(&[0]) {
            "it ends in NUL bytes".to_owned()
        } else if found < expected {
            format!("its last row, {}, has {found} of {expected} fields", excerpt(&String::from_utf8_lossy(text)))
        } else if std::str::from_utf8(text).is_err_and(|error| error.error_len().is_none()) {
            "it ends inside a UTF-8 character; if it has another encoding, pass --encoding".to_owned()
        } else {
            return Ok(());
        };
        Err(LineError::truncated(line, detail))
    }

    /// Extra fields are accepted only if they are empty: otherwise they may be the rest of an unquoted value.
    fn check_width(&self, row: &Row, text: &[u8], line: u64) -> Result<(), LineError> {
        let (found, expected) = (row.width(), self.header.names.len());
        let delimiter = char::from(self.dialect.delimiter);
        let advice = if found < expected {
            format!("every row needs all fields, separated by {delimiter:?}")
        } else if row.fields().skip(expected).any(|field| !field.is_empty()) {
            format!("quote any field that contains {delimiter:?}, or pass --skip-lines if that line is not the header")
        } else {
            return Ok(());
        };
        let shown = excerpt(&String::from_utf8_lossy(text.trim_ascii_end()));
        let (fields, header) = (if found == 1 { "field" } else { "fields" }, self.header.line);
        let detail = format!("{shown} has {found} {fields}, but the header in line {header} has {expected}; {advice}");
        Err(LineError::bad(line, detail))
    }

    fn key_and_value(&self, row: &Row, line: u64) -> Result<(Vec<u8>, Vec<u8>), LineError> {
        let decode = |column: Column| column.decode(self.text(row, column.index, line)?, line);
        let columns = self.header.columns;
        let key = decode(columns.key)?;
        // In a canonical file an empty key addresses the prefix itself.
        if key.is_empty() && !self.header.canonical {
            let name = excerpt(&self.header.names[columns.key.index]);
            return Err(LineError::bad(line, format!("the key column {name} is empty")));
        }
        Ok((key, columns.value.map_or_else(|| self.as_json(row, line), decode)?))
    }

    /// An object of strings, in the order of the columns.
    fn as_json(&self, row: &Row, line: u64) -> Result<Vec<u8>, LineError> {
        let quote = |text: &str| serde_json::Value::from(text).to_string();
        let mut members = Vec::with_capacity(self.header.names.len());
        for (index, name) in self.header.names.iter().enumerate() {
            let text = self.text(row, index, line)?;
            if !name.is_empty() {
                members.push(format!("{}:{}", quote(name), quote(text)));
            } else if !text.is_empty() {
                members.push(format!("\"column {}\":{}", index + 1, quote(text)));
            }
        }
        Ok(format!("{{{}}}", members.join(",")).into_bytes())
    }

    fn text<'a>(&self, row: &'a Row, index: usize, line: u64) -> Result<&'a str, LineError> {
        std::str::from_utf8(row.field(index))
            .map_err(|_| LineError::not_utf8(line, &format!("the column {}", excerpt(&self.header.names[index]))))
    }
}
