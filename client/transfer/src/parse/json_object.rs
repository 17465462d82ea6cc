//! Delimits and parses one JSON object, keeping the exact text of its values.

use std::{fmt, io::Read};

use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::{LineError, MAX_FIELDS, MAX_RECORD_BYTES, Scanner};

const MAX_DEPTH: usize = 128;

/// The members of an object, in order and with duplicates.
#[derive(Debug, Default)]
pub(super) struct Object<'a> {
    pub(super) text: &'a str,
    pub(super) names: Vec<String>,
    pub(super) values: Vec<&'a RawValue>,
}

/// The length of the object that starts at the next byte. In invalid JSON it stops early, and [`parse`] names the fault.
pub(super) fn measure<R: Read>(scanner: &mut Scanner<R>) -> Result<usize, LineError> {
    let (mut length, mut depth) = (0, 0);
    let (mut in_string, mut escaped, mut expects_value) = (false, false, true);
    while let Some(byte) = scanner.at(length)? {
        length += 1;
        if length > MAX_RECORD_BYTES {
            return Err(LineError::bad(scanner.line(), format!("the record is longer than {MAX_RECORD_BYTES} bytes")));
        }
        if in_string {
            if byte < b' ' {
                break;
            }
            in_string = escaped || byte != b'"';
            escaped = !escaped && byte == b'\\';
            if in_string && !escaped {
                length += scanner
                    .plain_run(length, MAX_RECORD_BYTES, |byte| (byte < b' ') | (byte == b'"') | (byte == b'\\'));
            }
            continue;
        }
        match byte {
            b'"' => in_string = true,
            // Most likely the next record, after one that lacks its closing brace.
            b'{' | b'[' if !expects_value => break,
            b'{' | b'[' if depth == MAX_DEPTH => {
                return Err(LineError::bad(scanner.line(), format!("the record is nested more than {MAX_DEPTH} deep")));
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth <= 1 => break,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        if !byte.is_ascii_whitespace() {
            expects_value = matches!(byte, b':' | b',' | b'[');
        }
    }
    Ok(length)
}

/// Parses the next `length` bytes, which [`measure`] has peeked.
pub(super) fn parse<R: Read>(scanner: &Scanner<R>, length: usize) -> Result<Object<'_>, LineError> {
    let line = scanner.line();
    let truncated = || LineError::truncated(line, "it ends inside a JSON object");
    let text = std::str::from_utf8(scanner.peeked(length)).map_err(|error| match error.error_len() {
        Some(_) => LineError::not_utf8(line, "the record"),
        None => truncated(),
    })?;
    match serde_json::from_str::<Object<'_>>(text) {
        Ok(object) => Ok(Object { text, ..object }),
        Err(error) if error.is_eof() => Err(truncated()),
        Err(error) => {
            // The parser counts from the start of the object.
            let lines_before = text.split_inclusive('\n').take(error.line().saturating_sub(1));
            let index = lines_before.map(str::len).sum::<usize>() + error.column();
            let at = scanner.locate(index.saturating_sub(1));
            let message = error.to_string();
            let cause = message.rsplit_once(" at line ").map_or(message.as_str(), |(cause, _)| cause);
            Err(LineError::bad(line, format!("invalid JSON at line {}, column {}: {cause}", at.line, at.column)))
        }
    }
}

impl<'de> Deserialize<'de> for Object<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members)
    }
}

struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Object<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut object = Object::default();
        while let Some((name, value)) = map.next_entry::<String, &'de RawValue>()? {
            if object.names.len() == MAX_FIELDS {
                return Err(de::Error::custom(format_args!("the object has more than {MAX_FIELDS} fields")));
            }
            object.names.push(name);
            object.values.push(value);
        }
        Ok(object)
    }
}
