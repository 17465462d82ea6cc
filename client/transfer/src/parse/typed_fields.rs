//! Reads the type, the expiry and the elements of a typed line, and checks that the lines of a collection are complete.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use thermocline_client::DisplayKey;
use thermocline_proto::v1::{CollectionElement, TypedRecord, ValueType};

use super::{LineError, json_object::Object, line_error::excerpt};
use crate::{
    text::decode_base64,
    typed_line::{TYPE_FIELD, TYPE_NAMES, type_name},
};

/// The field that a collection has instead of a value.
pub(super) const ELEMENTS: &str = "elements";
const EXPIRY: &str = "expiresAtMs";
const LENGTH: &str = "length";
const OFFSET: &str = "offset";
/// March 1973. A smaller number is most likely in seconds, or a TTL.
const EARLIEST_EXPIRY_MS: u64 = 100_000_000_000;

/// Whether a line of this type has a use for the field, besides its key and its value or elements.
pub(super) fn is_used(of: ValueType, name: &str) -> bool {
    [TYPE_FIELD, EXPIRY].contains(&name) || (of != ValueType::String && [LENGTH, OFFSET].contains(&name))
}

/// All but the key and the value. `None` if the line is not typed.
pub(super) fn read(object: &Object<'_>, line: u64) -> Result<Option<TypedRecord>, LineError> {
    read_fields(object).map_err(|detail| LineError::bad(line, detail))
}

fn read_fields(object: &Object<'_>) -> Result<Option<TypedRecord>, String> {
    let Some(text) = field(object, TYPE_FIELD)? else { return Ok(None) };
    let name: String = serde_json::from_str(text).unwrap_or_default();
    let (of, _) = TYPE_NAMES.into_iter().find(|(_, listed)| listed.eq_ignore_ascii_case(&name)).ok_or_else(|| {
        format!(
            "{TYPE_FIELD} is {}; it must be string, hash, set, zset, list, stream or large-string",
            excerpt(text.trim_matches('"'))
        )
    })?;
    let mut record = TypedRecord { r#type: of.into(), ..TypedRecord::default() };
    if let Some(at_ms) = number(object, EXPIRY)? {
        if at_ms < EARLIEST_EXPIRY_MS {
            return Err(format!(
                "{EXPIRY} is {at_ms}; it must be a Unix time in milliseconds, or absent for no expiry"
            ));
        }
        record.expires_at_ms = at_ms;
    }
    if of == ValueType::String {
        return Ok(Some(record));
    }
    let list = field(object, ELEMENTS)?.ok_or_else(|| {
        format!("the {name} has no field named {ELEMENTS}; only `thermoctl export` writes the elements of a collection")
    })?;
    let list = serde_json::from_str::<Vec<&RawValue>>(list).ok().filter(|list| !list.is_empty());
    let list = list.ok_or_else(|| format!("{ELEMENTS} must be an array with at least one element"))?;
    for (index, text) in list.into_iter().map(RawValue::get).enumerate() {
        let invalid = || format!("element {} is {}; {}", index + 1, excerpt(text), element_syntax(of));
        record.elements.push(element(of, text).ok_or_else(invalid)?);
    }
    record.offset = number(object, OFFSET)?.unwrap_or(0);
    let end = record.offset + record.elements.len() as u64;
    record.length = number(object, LENGTH)?.unwrap_or(end);
    if end > record.length {
        return Err(format!("the {name} has {end} elements up to here, but its {LENGTH} is {}", record.length));
    }
    record.more = end < record.length;
    Ok(Some(record))
}

/// The text of a field, unless it is absent or null.
fn field<'a>(object: &Object<'a>, wanted: &str) -> Result<Option<&'a str>, String> {
    let mut found = object.names.iter().zip(object.values.iter().copied()).filter(|(name, _)| *name == wanted);
    match (found.next(), found.next()) {
        (_, Some(_)) => Err(format!("the field {wanted} occurs twice")),
        (first, None) => Ok(first.map(|(_, value)| value.get()).filter(|text| *text != "null")),
    }
}

fn number(object: &Object<'_>, name: &str) -> Result<Option<u64>, String> {
    let Some(text) = field(object, name)? else { return Ok(None) };
    let invalid =
        || format!("{name} is {}; it must be a whole number from 0 to 2^63 - 1", excerpt(text.trim_matches('"')));
    whole_number(text).map(Some).ok_or_else(invalid)
}

/// Tools that hold a column with gaps as floats write `12.0`.
fn whole_number(text: &str) -> Option<u64> {
    let digits = text.trim_matches('"');
    u64::try_from(digits.strip_suffix(".0").unwrap_or(digits).parse::<i64>().ok()?).ok()
}

fn element(of: ValueType, text: &str) -> Option<CollectionElement> {
    if matches!(of, ValueType::Set | ValueType::List) {
        return Some(CollectionElement { name: bytes(text)?, ..CollectionElement::default() });
    }
    let (name, second, expires_at_ms) = match serde_json::from_str::<Vec<&RawValue>>(text).ok()?[..] {
        [name, second] => (name, second, 0),
        [name, value, expiry] if of == ValueType::Hash => match expiry.get() {
            "null" => (name, value, 0),
            expiry => (name, value, whole_number(expiry).filter(|at_ms| *at_ms >= EARLIEST_EXPIRY_MS)?),
        },
        _ => return None,
    };
    let named = CollectionElement { name: bytes(name.get())?, expires_at_ms, ..CollectionElement::default() };
    Some(match of {
        ValueType::Hash | ValueType::Stream | ValueType::LargeString => {
            CollectionElement { value: bytes(second.get())?, ..named }
        }
        _ => CollectionElement { score: score(second.get())?, ..named },
    })
}

/// As a value, a number stands for its exact text.
fn bytes(text: &str) -> Option<Bytes> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Binary {
        base64: String,
    }
    match text.bytes().next()? {
        b'"' => serde_json::from_str::<String>(text).ok().map(Bytes::from),
        b'{' => decode_base64(&serde_json::from_str::<Binary>(text).ok()?.base64).ok().map(Bytes::from),
        b'-' | b'0'..=b'9' => Some(Bytes::copy_from_slice(text.as_bytes())),
        _ => None,
    }
}

/// The standard library rounds correctly, which `serde_json` does not promise.
fn score(text: &str) -> Option<f64> {
    let score: f64 = text.trim_matches('"').parse().ok()?;
    let overflows = score.is_infinite() && text.contains(|c: char| c.is_ascii_digit());
    (!score.is_nan() && !overflows).then_some(score)
}

fn element_syntax(of: ValueType) -> String {
    let shape = match of {
        ValueType::Hash => "[FIELD, VALUE] or [FIELD, VALUE, UNIX TIME IN MILLISECONDS], the first two each",
        ValueType::Stream => "[NAME, VALUE], each",
        ValueType::LargeString => "[OFFSET, BYTES], the bytes",
        ValueType::SortedSet => r#"[MEMBER, SCORE], the score a number, "inf" or "-inf", and the member"#,
        _ => "one member,",
    };
    format!(r#"in a {} it must be {shape} a string or {{"base64": "..."}}"#, type_name(of))
}

/// The collection whose next line is due, if there is one: that line without its elements.
#[derive(Debug, Default)]
pub(super) struct Sequence(Option<TypedRecord>);

impl Sequence {
    /// Checks that a record may come next.
    pub(super) fn accept(&mut self, key: &Bytes, typed: Option<&TypedRecord>, line: u64) -> Result<(), LineError> {
        let identity = |record: &TypedRecord| (record.r#type, record.expires_at_ms, record.length, record.offset);
        match (&self.0, typed) {
            (Some(due), Some(part)) if due.key == key && identity(due) == identity(part) => {}
            (Some(due), _) => {
                let rule = "its lines must be consecutive, and agree in key, type, expiry and length";
                return Err(LineError::bad(line, format!("{}; {rule}", incomplete(due))));
            }
            (None, Some(part)) if part.offset > 0 => {
                let (name, key, offset) = (type_name(part.r#type()), DisplayKey(key), part.offset);
                return Err(LineError::bad(line, format!("the {name} {key} lacks its first {offset} elements")));
            }
            (None, _) => {}
        }
        self.0 = typed.filter(|part| part.more).map(|part| TypedRecord {
            key: key.clone(),
            r#type: part.r#type,
            expires_at_ms: part.expires_at_ms,
            length: part.length,
            offset: part.offset + part.elements.len() as u64,
            ..TypedRecord::default()
        });
        Ok(())
    }

    /// Checks that the file may end.
    pub(super) fn finish(&self, line: u64) -> Result<(), LineError> {
        self.0.as_ref().map_or(Ok(()), |due| Err(LineError::truncated(line, incomplete(due))))
    }
}

fn incomplete(due: &TypedRecord) -> String {
    let (name, key) = (type_name(due.r#type()), DisplayKey(&due.key));
    format!("the {name} {key} ends after {} of its {} elements, so none of them is imported", due.offset, due.length)
}
