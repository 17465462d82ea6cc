//! Finds the key and the value among the columns of a CSV header or the fields of a JSON object.

use super::{LineError, line_error::excerpt};
use crate::text::decode_base64;

/// The names that `--key` and `--value` gave.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Default: `key` or `keyBase64`.
    pub key: Option<String>,
    /// Default: the whole row if the key is named, otherwise `value` or `valueBase64`.
    pub value: Option<String>,
}

/// One half of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Role {
    pub(super) name: &'static str,
    base64_name: &'static str,
}

const KEY: Role = Role { name: "key", base64_name: "keyBase64" };
const VALUE: Role = Role { name: "value", base64_name: "valueBase64" };

/// A selected column or field.
#[derive(Debug, Clone, Copy)]
pub(super) struct Column {
    pub(super) index: usize,
    pub(super) role: Role,
    pub(super) base64: bool,
}

impl Column {
    /// The bytes that the column's text stands for.
    pub(super) fn decode(self, text: &str, line: u64) -> Result<Vec<u8>, LineError> {
        if !self.base64 {
            return Ok(text.as_bytes().to_vec());
        }
        decode_base64(text).map_err(|error| {
            LineError::bad(
                line,
                format!("{} is not base64 (standard alphabet, padded): {error}", self.role.base64_name),
            )
        })
    }
}

/// Where a row has its key and value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Columns {
    pub(super) key: Column,
    /// `None` if the value is the whole row.
    pub(super) value: Option<Column>,
}

impl Columns {
    /// Whether the column at `index` is not stored.
    pub(super) fn ignores(self, index: usize) -> bool {
        self.value.is_some_and(|value| index != value.index && index != self.key.index)
    }
}

/// Why a row has no [`Columns`].
#[derive(Debug)]
pub(super) enum Unresolved {
    /// Describes the missing name.
    Missing(String),
    /// Describes the conflict and its remedy.
    Ambiguous(String),
}

impl Selection {
    /// `is_null` tells which fields hold a JSON null. Such a field yields to its counterpart, text or base64.
    pub(super) fn resolve(&self, names: &[String], is_null: impl Fn(usize) -> bool) -> Result<Columns, Unresolved> {
        // JSON resolves the names of every record, and searching for similar ones is slow.
        if self.key.is_none() && self.value.is_none() && names == [KEY.name, VALUE.name] {
            let column = |index, role| Column { index, role, base64: false };
            return Ok(Columns { key: column(0, KEY), value: Some(column(1, VALUE)) });
        }
        let key = locate(names, self.key.as_deref(), KEY, &is_null)?;
        let stores_row = self.key.is_some() && self.value.is_none();
        let value = if stores_row { None } else { Some(locate(names, self.value.as_deref(), VALUE, &is_null)?) };
        Ok(Columns { key, value })
    }
}

fn locate(
    names: &[String],
    chosen: Option<&str>,
    role: Role,
    is_null: &impl Fn(usize) -> bool,
) -> Result<Column, Unresolved> {
    let Role { name, base64_name } = role;
    if let Some(chosen) = chosen {
        let missing = || Unresolved::Missing(format!("{} (--{name})", excerpt(chosen)));
        let index = find(names, chosen)?.ok_or_else(missing)?;
        return Ok(Column { index, role, base64: similar(chosen, base64_name) });
    }
    match (find(names, name)?, find(names, base64_name)?.filter(|index| !is_null(*index))) {
        (Some(text), Some(_)) if !is_null(text) => Err(Unresolved::Ambiguous(format!(
            "both forms of the {name} are present; give either {name} or {base64_name}, or choose with --key and --value"
        ))),
        (_, Some(index)) => Ok(Column { index, role, base64: true }),
        (Some(index), None) => Ok(Column { index, role, base64: false }),
        (None, None) => Err(Unresolved::Missing(format!("either {name} or {base64_name}"))),
    }
}

/// An exact match takes precedence over a similar name.
fn find(names: &[String], wanted: &str) -> Result<Option<usize>, Unresolved> {
    let has_exact = names.iter().any(|name| name == wanted);
    let matches = |name: &String| if has_exact { name == wanted } else { similar(name, wanted) };
    match (names.iter().position(matches), names.iter().rposition(matches)) {
        (Some(first), Some(last)) if first != last => Err(Unresolved::Ambiguous(format!(
            "the name {} matches both field {} and field {}; rename one of them",
            excerpt(wanted),
            first + 1,
            last + 1
        ))),
        (first, _) => Ok(first),
    }
}

/// Equal apart from letter case, spaces, hyphens and underscores.
fn similar(left: &str, right: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|c| !c.is_whitespace() && !matches!(c, '-' | '_')).flat_map(char::to_lowercase)
    }
    fn ascii_letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes()
            .filter(|byte| !matches!(byte, b'\t'..=b'\r' | b' ' | b'-' | b'_'))
            .map(|byte| byte.to_ascii_lowercase())
    }
    if left.is_ascii() && right.is_ascii() {
        return ascii_letters(left).eq(ascii_letters(right));
    }
    letters(left).eq(letters(right))
}
