//! The kinds of records: how to generate them, and how to recognize them in a shard.
//!
//! Both match on the product's [`RecordType`], so a new record type does not compile until it has a [`Kind`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};
use thermocline_proto::v1::{DetailedRecord, RecordType};
use thermocline_structures as structures;
use thermocline_structures::field_expiry::Deadlines;

use super::{Entry, Item, Value};

/// The start of the year 2999.
const FAR_FUTURE_MS: u64 = 32_472_144_000_000;
/// A longer bitmap can be sparse.
pub(super) const MIN_SPARSE_BYTES: usize = 16 << 10;

/// The type of a collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Type {
    Hash,
    Set,
    SortedSet,
    List,
    /// Each entry has one field, and is pending in a consumer group.
    Stream,
}

impl Type {
    pub(crate) const ALL: [Self; 5] = [Self::Hash, Self::Set, Self::SortedSet, Self::List, Self::Stream];

    /// The reply to `TYPE`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::List => "list",
            Self::Stream => "stream",
        }
    }

    /// A collection with more items has element records.
    const fn max_inline_items(self) -> usize {
        if matches!(self, Self::Hash) { 512 } else { 128 }
    }

    fn item(self, name: String, random: &mut ChaCha8Rng) -> Item {
        match self {
            Self::Hash | Self::Stream => (name, word(random)),
            Self::SortedSet => (name, (f64::from(random.random_range(1..200_i32)) / 2.0 - 50.25).to_string()),
            Self::Set | Self::List => (name, String::new()),
        }
    }

    fn value(self, len: usize, random: &mut ChaCha8Rng) -> Value {
        let items = (0..len).map(|number| self.item(format!("{number:03}{}", word(random)), random));
        Value::Collection(self, items.collect())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    String,
    ExpiringString,
    /// Still stored, but hidden.
    ExpiredString,
    /// A string that an open transaction has locked.
    Locked,
    /// A bitmap whose head holds its chunks.
    SparseString,
    /// A string with chunk records. Scans and watches refuse it, so only the mapped keys have one.
    LargeString,
    /// A collection that is stored in its head.
    Small(Type),
    /// A collection with element records.
    Large(Type),
    ExpiringCollection,
    /// A hash that is stored in its head, and whose fields all have deadlines.
    SmallFieldTtls,
    /// A hash with element records, of which every other one has a deadline.
    LargeFieldTtls,
    /// A large collection whose head is still stored, but hidden.
    ExpiredCollection,
    /// The elements of a large collection that was deleted or replaced.
    Orphans,
    /// A string whose value is in the archive.
    Stub,
}

impl Kind {
    /// The kinds of every record type of the product, except [`Self::LargeString`].
    pub(crate) fn all() -> BTreeSet<Self> {
        let types = (0..=255).filter_map(|number| RecordType::try_from(number).ok());
        types.flat_map(Self::of_type).collect()
    }

    fn of_type(record_type: RecordType) -> Vec<Self> {
        match record_type {
            RecordType::Plain => vec![Self::String, Self::ExpiringString, Self::ExpiredString, Self::Locked],
            RecordType::Collection => [
                &Type::ALL.map(Self::Small)[..],
                &[Self::ExpiringCollection, Self::ExpiredCollection, Self::SmallFieldTtls, Self::SparseString],
            ]
            .concat(),
            RecordType::Element => [&Type::ALL.map(Self::Large)[..], &[Self::Orphans, Self::LargeFieldTtls]].concat(),
            RecordType::Archived => vec![Self::Stub],
        }
    }

    /// A name for use in keys.
    pub(crate) fn label(self) -> String {
        format!("{self:?}").replace(['(', ')'], "")
    }

    /// An entry from which this kind is made. The caller then locks, deletes or archives it, or waits until `soon_ms`.
    pub(crate) fn generate(self, soon_ms: u64, random: &mut ChaCha8Rng) -> Entry {
        let any_type = *Type::ALL.choose(random).unwrap();
        let of = match self {
            Self::Large(of) => of,
            Self::LargeFieldTtls => Type::Hash,
            _ => any_type,
        };
        let (small, large) = (random.random_range(2..10), of.max_inline_items() + random.random_range(1..20_usize));
        let far_ms = FAR_FUTURE_MS + random.random_range(0..1000_u64);
        let (value, expires_at_ms) = match self {
            Self::String | Self::Locked => (Value::String(word(random)), None),
            Self::ExpiringString => (Value::String(word(random)), Some(far_ms)),
            Self::ExpiredString => (Value::String(word(random)), Some(soon_ms)),
            Self::SparseString => (Value::String(padded(MIN_SPARSE_BYTES + small, random)), None),
            Self::LargeString => (Value::String(padded(8 << 20, random)), None),
            Self::Small(of) => (of.value(small, random), None),
            Self::Large(of) => (of.value(large, random), None),
            Self::ExpiringCollection => (any_type.value(*[small, large].choose(random).unwrap(), random), Some(far_ms)),
            Self::ExpiredCollection => (any_type.value(large, random), Some(soon_ms)),
            Self::SmallFieldTtls => (Type::Hash.value(small, random), None),
            Self::LargeFieldTtls => (Type::Hash.value(large, random), None),
            Self::Orphans => (any_type.value(large, random), None),
            Self::Stub => (Value::String(format!("{:>64}", word(random))), random.random_bool(0.5).then_some(far_ms)),
        };
        let field_deadlines = match (self, &value) {
            (Self::SmallFieldTtls | Self::LargeFieldTtls, Value::Collection(_, items)) => {
                let volatile = items.iter().step_by(if self == Self::SmallFieldTtls { 1 } else { 2 });
                volatile.map(|(name, _)| (name.clone(), far_ms + random.random_range(0..3000_u64))).collect()
            }
            _ => BTreeMap::new(),
        };
        Entry { value, expires_at_ms, field_deadlines }
    }
}

/// Empty, binary or a few letters.
fn word(random: &mut ChaCha8Rng) -> String {
    match random.random_range(0..8_u8) {
        0 => String::new(),
        1 => format!("\u{ff}\0\r\n\"{}", random.random_range(0..1000_u32)),
        _ => format!("w{}", random.random_range(0..1000_u32)),
    }
}

/// Zeros between two numbers.
fn padded(zeros: usize, random: &mut ChaCha8Rng) -> String {
    format!("{}{}{}", random.random::<u32>(), "\0".repeat(zeros), random.random::<u32>())
}

/// A change to a part of an entry.
#[derive(Debug, Clone)]
pub(crate) enum Edit {
    Append(String),
    /// Sets items, or appends them to a list or stream.
    Add(Type, Vec<Item>),
    /// Removes the first item, which has this name.
    Remove(Type, String),
    Expire(Option<u64>),
}

impl Edit {
    pub(crate) fn generate(entry: &Entry, random: &mut ChaCha8Rng) -> Self {
        match (&entry.value, random.random_range(0..4_u8)) {
            (_, 0) => Self::Expire(entry.expires_at_ms.is_none().then_some(FAR_FUTURE_MS)),
            (Value::String(_), _) => Self::Append(word(random)),
            (Value::Collection(of, items), 1) if items.len() > 1 => Self::Remove(*of, items[0].0.clone()),
            (Value::Collection(of, items), _) => {
                let names = [items.choose(random).unwrap().0.clone(), format!("new {}", word(random))];
                Self::Add(*of, names.map(|name| of.item(name, random)).into())
            }
        }
    }

    pub(crate) fn apply(&self, entry: &mut Entry) {
        entry.field_deadlines.retain(|field, _| match self {
            Self::Add(_, added) => added.iter().all(|(name, _)| name != field),
            Self::Remove(_, name) => name != field,
            Self::Append(_) | Self::Expire(_) => true,
        });
        match (self, &mut entry.value) {
            (Self::Expire(expiry), _) => entry.expires_at_ms = *expiry,
            (Self::Append(suffix), Value::String(string)) => string.push_str(suffix),
            (Self::Remove(..), Value::Collection(_, items)) => drop(items.remove(0)),
            (Self::Add(Type::List | Type::Stream, added), Value::Collection(_, items)) => {
                items.extend(added.iter().cloned())
            }
            (Self::Add(_, added), Value::Collection(_, items)) => {
                *items = items.iter().chain(added).cloned().collect::<BTreeMap<_, _>>().into_iter().collect();
            }
            (edit, value) => panic!("{edit:?} does not apply to {value:?}"),
        }
    }
}

/// The kinds among the unexpired records of a cluster, each with the key of one record for every collection or string.
pub(crate) fn census(records: &[DetailedRecord]) -> Vec<(Kind, Bytes)> {
    let by_key: BTreeMap<&[u8], &DetailedRecord> = records.iter().map(|record| (&record.key[..], record)).collect();
    let (mut found, mut large, mut generations) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    // Backwards, so that elements come before their heads.
    for record in records.iter().rev() {
        let (key, expires) = (&record.key[..], record.expires_at_ms != 0);
        let mut note = |kind| found.push((kind, record.key.clone()));
        match record.r#type() {
            RecordType::Plain => note(if expires { Kind::ExpiringString } else { Kind::String }),
            RecordType::Archived => note(Kind::Stub),
            RecordType::Collection if Deadlines::of_head(&record.value).is_some() => {
                note(if large.contains(key) { Kind::LargeFieldTtls } else { Kind::SmallFieldTtls });
            }
            RecordType::Collection if structures::string::is_head(&record.value) => {
                note(if large.contains(key) { Kind::LargeString } else { Kind::SparseString });
            }
            RecordType::Collection if expires => note(Kind::ExpiringCollection),
            RecordType::Collection if large.contains(key) => note(Kind::Large(type_of(record))),
            RecordType::Collection => note(Kind::Small(type_of(record))),
            RecordType::Element => {
                let head_key = structures::head_of(key).unwrap();
                if !structures::is_orphan(key, by_key.get(head_key).and_then(|head| as_head(head)).as_ref()) {
                    large.insert(head_key);
                } else if generations.insert(structures::generation_prefix(key)) {
                    note(Kind::Orphans);
                }
            }
        }
    }
    found
}

fn as_head(record: &DetailedRecord) -> Option<structures::Entry> {
    (record.r#type() == RecordType::Collection).then(|| structures::Entry {
        value: record.value.clone(),
        version: record.version,
        expires_at_ms: record.expires_at_ms,
        kind: structures::Kind::Collection,
    })
}

fn type_of(head: &DetailedRecord) -> Type {
    let name = structures::type_name(structures::Kind::Collection, &head.value);
    Type::ALL.into_iter().find(|of| of.name() == name).unwrap_or_else(|| panic!("{head:?} has the type {name}"))
}

/// Tries every type byte of a head.
#[test]
fn every_collection_type_of_the_product_has_a_kind() {
    let inline_head = |type_byte: u8| [1, type_byte, 0, 1];
    let names = (0..=u8::MAX).map(|byte| structures::type_name(structures::Kind::Collection, &inline_head(byte)));
    let names: Vec<_> = names.filter(|name| *name != "unknown").collect();
    assert_eq!(names, [&Type::ALL.map(Type::name)[..], &["string"]].concat());
}
