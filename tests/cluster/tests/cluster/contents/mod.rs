//! What a cluster must hold, as its clients see it.
//!
//! `kind` names the kinds of records and generates them. `clients` writes them and compares them through the Redis port and gRPC.
//! `peers` shows what the shards store, and holds transactions open.
//!
//! Each character of a value stands for one byte, as in Latin-1. Values can then be binary, and still print as text.

mod clients;
mod kind;
mod peers;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::SystemTime;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

pub(crate) use self::clients::{Clients, UNMODELLED};
pub(crate) use self::kind::{Edit, Kind, Type, census};
pub(crate) use self::peers::{Peers, Transaction};

/// The first bytes of all keys. Shards start at these.
pub(crate) const REGIONS: [&str; 3] = ["a", "k", "t"];

/// The entries by key. Expired ones may be among them.
pub(crate) type Contents = BTreeMap<String, Entry>;

/// A field and its value, a member and its score, or an element and an empty string.
pub(crate) type Item = (String, String);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    pub(crate) expires_at_ms: Option<u64>,
    /// The deadlines of a hash's fields. None passes during a test.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) field_deadlines: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Value {
    String(String),
    /// The items of a list or stream are in its order, and all others are sorted.
    Collection(Type, Vec<Item>),
}

/// What gRPC clients see of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Summary {
    /// `None` for a collection.
    pub(crate) string: Option<String>,
    pub(crate) expires_at_ms: Option<u64>,
}

impl Entry {
    pub(crate) fn string(value: impl Into<String>) -> Self {
        Self { value: Value::String(value.into()), expires_at_ms: None, field_deadlines: BTreeMap::new() }
    }

    fn summary(&self) -> Summary {
        let (string, len) = match &self.value {
            Value::String(string) => (Some(string.clone()), 0),
            Value::Collection(_, items) => (None, items.len()),
        };
        // The record of a hash expires with its last field.
        let last_field = self.field_deadlines.values().copied().max().filter(|_| self.field_deadlines.len() == len);
        Summary { string, expires_at_ms: self.expires_at_ms.into_iter().chain(last_field).min() }
    }
}

impl Summary {
    pub(crate) fn new(value: &[u8], is_collection: bool, expires_at_ms: Option<u64>) -> Self {
        Self { string: (!is_collection).then(|| text(value)), expires_at_ms }
    }
}

#[allow(clippy::disallowed_methods, reason = "the nodes expire records by the host's clock")]
pub(crate) fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}

pub(crate) fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}

pub(crate) fn is_live(expires_at_ms: Option<u64>) -> bool {
    expires_at_ms.is_none_or(|expiry| expiry > now_ms())
}

/// The entries that have not expired.
pub(crate) fn live(contents: &Contents) -> impl Iterator<Item = (&String, &Entry)> {
    contents.iter().filter(|(_, entry)| is_live(entry.expires_at_ms))
}

/// The summaries of the entries that have not expired.
pub(crate) fn summaries(contents: &Contents) -> BTreeMap<String, Summary> {
    live(contents).map(|(key, entry)| (key.clone(), entry.summary())).collect()
}

/// Fails with the first key at which two maps differ.
pub(crate) fn ensure_same<T: PartialEq + Debug>(
    reader: &str,
    found: &BTreeMap<String, T>,
    expected: &BTreeMap<String, T>,
) -> Result<()> {
    for key in found.keys().chain(expected.keys()).collect::<BTreeSet<_>>() {
        let (found, expected) = (found.get(key), expected.get(key));
        ensure!(found == expected, "{reader} has a wrong {key:?}\n   found: {found:?}\nexpected: {expected:?}");
    }
    Ok(())
}

pub(crate) fn text(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if text.is_ascii() => text.to_owned(),
        _ => bytes.iter().copied().map(char::from).collect(),
    }
}

pub(crate) fn bytes(text: &str) -> Vec<u8> {
    if text.is_ascii() {
        return text.into();
    }
    text.chars().map(|character| u8::try_from(character).unwrap()).collect()
}
