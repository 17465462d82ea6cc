//! Streams records from JSON Lines, from concatenated objects, and from arrays of objects.

use std::io::Read;

use bytes::Bytes;
use thermocline_proto::v1::{TypedRecord, ValueType};

use super::{
    FileRecord, LineError, MAX_RECORD_BYTES, Scanner, Selection,
    json_object::{self, Object},
    line_error::excerpt,
    quoted_list,
    selection::{Column, Unresolved},
    typed_fields::{self, ELEMENTS, Sequence},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    TopLevel,
    BeforeElement,
    AfterElement,
}

/// The state of reading one JSON file.
#[derive(Debug)]
pub struct JsonRecords {
    selection: Selection,
    position: Position,
    sequence: Sequence,
    warned_of_ignored_fields: bool,
}

impl JsonRecords {
    pub fn new(selection: Selection) -> Self {
        Self { selection, position: Position::TopLevel, sequence: Sequence::default(), warned_of_ignored_fields: false }
    }

    /// Whether a line with only a key and a value would now be a record of these.
    pub fn accepts_plain_line(&self) -> bool {
        self.position == Position::TopLevel
            && self.selection.key.is_none()
            && self.selection.value.is_none()
            && self.sequence.finish(0).is_ok()
    }

    pub fn next_record<R: Read>(
        &mut self,
        scanner: &mut Scanner<R>,
        warnings: &mut Vec<String>,
    ) -> Result<Option<FileRecord>, LineError> {
        if !self.seek_object(scanner)? {
            return self.sequence.finish(scanner.line()).map(|()| None);
        }
        let line = scanner.line();
        let length = json_object::measure(scanner)?;
        let object = json_object::parse(scanner, length)?;
        // With --key or --value, the user has said what the fields mean.
        let is_default = self.selection.key.is_none() && self.selection.value.is_none();
        let typed = if is_default { typed_fields::read(&object, line)? } else { None };
        let (key, value) = self.key_and_value(&object, typed.as_ref().map(TypedRecord::r#type), line, warnings)?;
        let key = Bytes::from(key);
        let (length, terminated) = if self.position == Position::TopLevel {
            end_of_line(scanner, length)?
        } else {
            self.position = Position::AfterElement;
            (length, false)
        };
        self.sequence.accept(&key, typed.as_ref(), line)?;
        scanner.consume(length);
        Ok(Some(FileRecord { key, value: value.into(), typed, line, end: scanner.mark(), terminated }))
    }

    /// Consumes whitespace and the punctuation of an array. Returns `false` at the end of the input.
    fn seek_object<R: Read>(&mut self, scanner: &mut Scanner<R>) -> Result<bool, LineError> {
        loop {
            self.position = match (self.position, scanner.at(0)?) {
                (position, Some(byte)) if byte.is_ascii_whitespace() => position,
                (Position::TopLevel, None) => return Ok(false),
                (_, None) => return Err(LineError::truncated(scanner.line(), "the JSON array has no closing bracket")),
                (Position::TopLevel | Position::BeforeElement, Some(b'{')) => return Ok(true),
                (Position::TopLevel, Some(b'[')) | (Position::AfterElement, Some(b',')) => Position::BeforeElement,
                (Position::BeforeElement | Position::AfterElement, Some(b']')) => Position::TopLevel,
                (_, Some(_)) => return Err(self.unexpected(scanner)?),
            };
            scanner.consume(1);
        }
    }

    fn unexpected<R: Read>(&self, scanner: &mut Scanner<R>) -> Result<LineError, LineError> {
        let at = scanner.locate(0);
        let expected = match self.position {
            Position::AfterElement => "a comma or the end of the array",
            _ => r#"one object such as {"key": "a", "value": "b"}"#,
        };
        let is_first_line = at.line == 1 && self.position == Position::TopLevel;
        let advice = if is_first_line { "; pass --format csv for CSV, or --skip-lines N for leading text" } else { "" };
        let found = excerpt(&String::from_utf8_lossy(scanner.peek_line(200)?));
        Ok(LineError::bad(at.line, format!("expected {expected} at column {}, found {found}{advice}", at.column)))
    }

    fn key_and_value(
        &mut self,
        object: &Object<'_>,
        of: Option<ValueType>,
        line: u64,
        warnings: &mut Vec<String>,
    ) -> Result<(Vec<u8>, Vec<u8>), LineError> {
        let Object { text, names, values } = object;
        let is_collection = of.is_some_and(|of| of != ValueType::String);
        let elements = is_collection.then(|| Selection { key: None, value: Some(ELEMENTS.to_owned()) });
        let resolved =
            elements.as_ref().unwrap_or(&self.selection).resolve(names, |index| values[index].get() == "null");
        let columns = resolved.map_err(|unresolved| match unresolved {
            Unresolved::Ambiguous(detail) => LineError::bad(line, detail),
            Unresolved::Missing(missing) => LineError::bad(line, format!(
                "the record has no field named {missing}; its fields are [{}]; name the key with --key FIELD and optionally the value with --value FIELD",
                quoted_list(names)
            )),
        })?;
        let key_text = values[columns.key.index].get();
        let is_empty = key_text == "\"\"" && self.selection.key.is_some();
        if is_empty || key_text.starts_with(['{', '[', 'n']) {
            let detail = format!("the key is {}; it must be a non-empty string or a number", excerpt(key_text));
            return Err(LineError::bad(line, detail));
        }
        if !self.warned_of_ignored_fields && self.selection.value.is_none() {
            // `scan -o json` prints the version, and the cluster assigns a new one.
            let is_known = |name: &str| name == "version" || of.is_some_and(|of| typed_fields::is_used(of, name));
            let ignored = names.iter().enumerate().filter(|(index, name)| columns.ignores(*index) && !is_known(name));
            let ignored =
                quoted_list(ignored.filter(|(index, _)| values[*index].get() != "null").map(|(_, name)| name));
            if !ignored.is_empty() {
                self.warned_of_ignored_fields = true;
                warnings.push(format!(
                    "fields that are not imported, first in line {line}: {ignored}; --key FIELD stores whole objects"
                ));
            }
        }
        let key = decode(object, columns.key, line)?;
        if is_collection {
            return Ok((key, Vec::new()));
        }
        let value = columns.value.map_or_else(|| Ok(text.as_bytes().to_vec()), |value| decode(object, value, line))?;
        Ok((key, value))
    }
}

/// A string stands for its content, and any other value for its exact text.
fn decode(object: &Object<'_>, column: Column, line: u64) -> Result<Vec<u8>, LineError> {
    let (text, role) = (object.values[column.index].get(), column.role.name);
    if text.starts_with('"') {
        // The object's parser has validated the string.
        if !text.contains('\\') {
            return column.decode(&text[1..text.len() - 1], line);
        }
        let content: String = serde_json::from_str(text).map_err(|_| {
            LineError::bad(
                line,
                format!("the {role} has an unpaired surrogate escape; give binary data as {role}Base64"),
            )
        })?;
        column.decode(&content, line)
    } else if column.base64 {
        Err(LineError::bad(line, format!("{role}Base64 is {}; it must be a string", excerpt(text))))
    } else {
        Ok(text.as_bytes().to_vec())
    }
}

/// Extends a top-level object of `length` bytes over its line ending. Returns the new length, and whether it has one.
fn end_of_line<R: Read>(scanner: &mut Scanner<R>, mut length: usize) -> Result<(usize, bool), LineError> {
    while length < MAX_RECORD_BYTES && matches!(scanner.at(length)?, Some(b' ' | b'\t' | b',')) {
        length += 1;
    }
    match scanner.at(length)? {
        Some(b'\r') if scanner.at(length + 1)? == Some(b'\n') => Ok((length + 2, true)),
        Some(b'\r' | b'\n') => Ok((length + 1, true)),
        None | Some(b'{') => Ok((length, false)),
        Some(_) => {
            let at = scanner.locate(length);
            let detail = format!("invalid JSON at line {}, column {}: text follows the object", at.line, at.column);
            Err(LineError::bad(scanner.line(), detail))
        }
    }
}
