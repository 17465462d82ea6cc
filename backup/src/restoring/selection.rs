//! Selects the records of a key range or a prefix, and moves those of a prefix to another. Pure.
//!
//! A prefix applies to key names, in every Redis database. `docs/internals/redis-format.md` maps names to stored keys.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use thermocline_proto::MAX_KEY_BYTES;
use thermocline_proto::v1::{RecordType, RestoredKeys, RestoredRange, TieredRecord};
use thermocline_structures::keys::{self, Listed, MAX_NAME_BYTES, PREFIX};
use thermocline_structures::{elements_end, head_of, split_point};

use crate::error::{Error, Result};
use crate::format::hex;
use crate::ranges;

/// The longest key of a collection with element records.
const MAX_HEAD_BYTES: usize = 3018;

/// The keys to restore.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyChoice {
    /// All records.
    #[default]
    All,
    /// The names that start with `from`, in every Redis database. `to` takes its place.
    Prefix { from: String, to: Option<String> },
    /// The keys that a scan of `[start, end)` lists. With `stored`, also the mapped keys there, as in a shard's range.
    Range { start: Option<Bytes>, end: Option<Bytes>, stored: bool },
}

pub(super) struct Selection {
    /// They differ only in their prefix.
    pub source: RestoredKeys,
    pub destination: RestoredKeys,
    /// The new names of the selected hashed keys, by their stored keys in the source.
    hashed: BTreeMap<Bytes, Bytes>,
}

impl Selection {
    pub(super) fn new(choice: &KeyChoice) -> Result<Self> {
        let (source, destination) = match choice {
            KeyChoice::All => Default::default(),
            KeyChoice::Prefix { from, to } => (with_prefix(from)?, with_prefix(to.as_ref().unwrap_or(from))?),
            KeyChoice::Range { start, end, stored } => {
                let keys = between(start.clone(), end.clone(), *stored)?;
                (keys.clone(), keys)
            }
        };
        Ok(Self { source, destination, hashed: BTreeMap::new() })
    }

    pub(super) fn is_all(&self) -> bool {
        self.source == RestoredKeys::default()
    }

    pub(super) const fn is_prefix(&self) -> bool {
        !self.source.prefix.is_empty()
    }

    /// Distinguishes restores from the same backup.
    pub(super) fn id_suffix(&self) -> String {
        if self.is_prefix() {
            return format!(" {:?} as {:?}", self.source.prefix, self.destination.prefix);
        }
        self.source
            .ranges
            .iter()
            .flat_map(|range| [" ".to_owned(), hex(&range.start), "-".to_owned(), hex(&range.end)])
            .collect()
    }

    /// The source ranges to read, in key order.
    pub(super) fn ranges(&self) -> Vec<Range<Bytes>> {
        let mut ranges = ranges_of(&self.source);
        // An end such as `k\0` lies between the head `k` and its elements.
        for range in ranges.iter_mut().filter(|range| !self.is_prefix() && split_point(&range.end) != range.end) {
            range.end = elements_end(split_point(&range.end)).max(range.end.clone());
        }
        ranges
    }

    /// The ranges whose records [`learn_names`](Self::learn_names) needs beforehand, because a name sorts after its key.
    pub(super) fn hashed_ranges(&self) -> Vec<Range<Bytes>> {
        self.ranges().into_iter().filter(|range| self.is_prefix() && keys::is_hashed(&range.start)).collect()
    }

    /// The destination ranges that hold no other keys, with bounds at which a shard can split.
    pub(super) fn exclusive_ranges(&self) -> Vec<Range<Bytes>> {
        let bound = |key: &Bytes| Bytes::copy_from_slice(split_point(key));
        let ranges = ranges_of(&self.destination).into_iter();
        let exclusive = ranges.filter(|range| !(self.is_prefix() && keys::is_hashed(&range.start)));
        exclusive.map(|range| bound(&range.start)..bound(&range.end)).collect()
    }

    /// The source key that is restored at a shard's bound. `None` outside a renamed prefix.
    pub(super) fn source_bound(&self, bound: &Bytes) -> Option<Bytes> {
        let (source, destination) = (self.destination.clone(), self.source.clone());
        Self { source, destination, hashed: BTreeMap::new() }.destination_bound(bound)
    }

    /// Roughly where the keys of a source range are restored.
    pub(super) fn destination_range(&self, range: &Range<Bytes>) -> Option<Range<Bytes>> {
        let start = self.destination_bound(&range.start)?;
        let whole = ranges_of(&self.destination).into_iter().find(|whole| whole.contains(&start))?;
        Some(start..self.destination_bound(&range.end).unwrap_or(whole.end))
    }

    fn destination_bound(&self, bound: &Bytes) -> Option<Bytes> {
        if self.source == self.destination { Some(bound.clone()) } else { self.new_key(bound).map(|(key, _)| key) }
    }

    pub(super) fn learn_names(&mut self, records: &[TieredRecord]) -> Result<()> {
        for record in records {
            if let Some((_, key)) = record.key.split_last()
                && keys::name_record(key).as_ref() == Some(&record.key)
                && let Some(name) = self.rename(&record.value)
            {
                check_length(&name, MAX_NAME_BYTES)?;
                self.hashed.insert(Bytes::copy_from_slice(key), name);
            }
        }
        Ok(())
    }

    /// The record under its new key if it is selected, and the name record that this key needs.
    pub(super) fn apply(&self, record: TieredRecord) -> Result<[Option<TieredRecord>; 2]> {
        if self.is_all() {
            return Ok([Some(record), None]);
        }
        let is_element = record.r#type() == RecordType::Element;
        let head_bytes = head_of(&record.key).filter(|_| is_element).map_or(record.key.len(), <[u8]>::len);
        if !self.is_prefix() {
            let head = &record.key[..head_bytes];
            let is_selected = self.source.ranges.iter().any(|range| range.start <= head && range.end > head);
            return Ok([is_selected.then_some(record), None]);
        }
        let Some((head, name)) = self.new_key(&record.key.slice(..head_bytes)) else { return Ok([None, None]) };
        check_length(&head, if is_element { MAX_HEAD_BYTES } else { MAX_KEY_BYTES })?;
        let key: Bytes = [&head[..], &record.key[head_bytes..]].concat().into();
        let name_record = keys::name_record(&key).map(|key| TieredRecord {
            key,
            value: name,
            r#type: RecordType::Plain.into(),
            ..record
        });
        Ok([Some(TieredRecord { key, ..record }), name_record])
    }

    /// Whether two keys may be consecutive in one load. A node scans all records between them, so none of a live cluster's other keys
    /// should lie there.
    pub(super) fn may_follow(&self, previous: &[u8], key: &[u8]) -> bool {
        previous < key && (!self.is_prefix() || region(previous) == region(key))
    }

    /// The stored key and the name that a selected key gets.
    fn new_key(&self, stored: &Bytes) -> Option<(Bytes, Bytes)> {
        // Such a key must not become a hashed one, which gRPC clients could not read.
        if !stored.starts_with(PREFIX) {
            return self.rename(stored).map(|name| (name.clone(), name));
        }
        let (database, name) = match keys::listed(stored) {
            Listed::Name(database, name) => (database, self.rename(&name)?),
            Listed::Hashed(database) => (database, self.hashed.get(stored)?.clone()),
            Listed::Internal => return None,
        };
        Some((keys::stored(database, &name), name))
    }

    fn rename(&self, name: &[u8]) -> Option<Bytes> {
        Some([self.destination.prefix.as_bytes(), name.strip_prefix(self.source.prefix.as_bytes())?].concat().into())
    }
}

fn with_prefix(prefix: &str) -> Result<RestoredKeys> {
    check_given("a prefix", prefix.as_bytes())?;
    Ok(RestoredKeys { prefix: prefix.to_owned(), ranges: Vec::new() })
}

fn between(start: Option<Bytes>, end: Option<Bytes>, stored: bool) -> Result<RestoredKeys> {
    start.iter().chain(&end).try_for_each(|bound| check_given("a bound of the range", bound))?;
    let (start, end) = (start.unwrap_or_default(), end.unwrap_or_else(|| ranges::all().end));
    let mut allowed = vec![(ranges::all().start, ranges::all().end)];
    if !stored {
        allowed = keys::ranges(0, b"");
        allowed.retain(|(start, _)| !start.starts_with(PREFIX));
    }
    let clipped = allowed
        .into_iter()
        .map(|(from, to)| RestoredRange { start: from.max(start.clone()), end: to.min(end.clone()) });
    let ranges: Vec<RestoredRange> = clipped.filter(|range| range.start < range.end).collect();
    if ranges.is_empty() {
        let problem = if start < end && start.starts_with(PREFIX) {
            "the range has only mapped Redis keys; pass --stored-keys to restore those"
        } else {
            "the range must start before its end, and before the bytes FF FF"
        };
        return Err(Error::Invalid(problem.to_owned()));
    }
    Ok(RestoredKeys { prefix: String::new(), ranges })
}

/// An unset shell variable must not select the whole cluster.
fn check_given(name: &str, key: &[u8]) -> Result<()> {
    if (1..=MAX_KEY_BYTES).contains(&key.len()) {
        return Ok(());
    }
    Err(Error::Invalid(format!("{name} must have 1 to {MAX_KEY_BYTES} bytes")))
}

fn ranges_of(RestoredKeys { prefix, ranges }: &RestoredKeys) -> Vec<Range<Bytes>> {
    if !prefix.is_empty() {
        keys::ranges_in_all_databases(prefix.as_bytes()).map(|(start, end)| start..end).collect()
    } else if ranges.is_empty() {
        vec![ranges::all()]
    } else {
        ranges.iter().map(|range| range.start.clone()..range.end.clone()).collect()
    }
}

/// The database, the form and any hash of a mapped key.
fn region(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(PREFIX)?.get(..if keys::is_hashed(key) { 34 } else { 2 })
}

fn check_length(key: &[u8], limit: usize) -> Result<()> {
    if key.len() <= limit {
        return Ok(());
    }
    let (start, length) = (key[..key.len().min(60)].escape_ascii(), key.len());
    Err(Error::Invalid(format!(
        "the key {start}... would have {length} bytes, over its limit of {limit}; choose a shorter prefix"
    )))
}

#[cfg(test)]
mod tests {
    use thermocline_structures::elements_start;

    use super::*;

    /// The records of a collection with one element, in key order.
    fn collection(database: u8, name: &str) -> Vec<TieredRecord> {
        let name = Bytes::from(name.to_owned());
        let head = keys::stored(database, &name);
        let record = |key: Bytes, value: Bytes, of: RecordType| TieredRecord {
            key,
            value,
            r#type: of.into(),
            expires_at_ms: 7,
            ..TieredRecord::default()
        };
        let mut records = vec![
            record(head.clone(), Bytes::new(), RecordType::Collection),
            record([&elements_start(&head)[..], &[1; 9]].concat().into(), Bytes::new(), RecordType::Element),
        ];
        records.extend(keys::name_record(&head).map(|key| record(key, name, RecordType::Plain)));
        records
    }

    fn moved(from: &str, to: &str, records: Vec<TieredRecord>) -> Result<Vec<TieredRecord>> {
        let mut selection = Selection::new(&KeyChoice::Prefix { from: from.to_owned(), to: Some(to.to_owned()) })?;
        assert!(selection.ranges().is_sorted_by(|left, right| left.end <= right.start));
        selection.learn_names(&records)?;
        let mut found: Vec<TieredRecord> = Vec::new();
        for record in records {
            found.extend(selection.apply(record)?.into_iter().flatten());
        }
        found.sort_by(|left, right| left.key.cmp(&right.key));
        Ok(found)
    }

    #[test]
    fn a_renamed_key_is_stored_as_if_a_client_had_written_it() {
        for (database, length) in [(0, 1), (0, 5000), (3, 1), (3, 2898), (3, 5000)] {
            let named = |prefix: &str| collection(database, &format!("{prefix}{}", "x".repeat(length)));
            for (from, to) in [("a/", "a/"), ("a/", "longer/"), ("longer/", "a/")] {
                let source = [named(from), named("other/")].concat();
                assert!(moved(from, to, source).unwrap() == named(to), "{database}, {length}, {from}, {to}");
            }
        }
    }

    #[test]
    fn bounds_follow_a_renamed_prefix_in_every_database() {
        let selection = Selection::new(&KeyChoice::Prefix { from: "a/".into(), to: Some("new/".into()) }).unwrap();
        for database in [0, 3] {
            let key = |name: &'static str| keys::stored(database, &Bytes::from(name));
            assert_eq!(selection.source_bound(&key("new/m")), Some(key("a/m")));
            assert_eq!(selection.source_bound(&key("a/m")), None);
            assert_eq!(selection.destination_range(&(key("a/m")..key("a0"))), Some(key("new/m")..key("new0")));
        }
    }

    #[test]
    fn a_range_takes_a_collection_whole_or_not_at_all() {
        let (start, end) = (Some(Bytes::from_static(b"a\0")), Some(Bytes::from_static(b"b\0")));
        let selection = Selection::new(&KeyChoice::Range { start, end, stored: false }).unwrap();
        let mut read = [collection(0, "a"), collection(0, "b"), collection(0, "b\0")].concat();
        read.retain(|record| selection.ranges().iter().any(|range| range.contains(&record.key)));
        let selected: Vec<_> = read.into_iter().flat_map(|record| selection.apply(record).unwrap()).flatten().collect();
        assert_eq!(selected, collection(0, "b"));
    }

    #[test]
    fn empty_prefixes_and_oversized_keys_are_refused() {
        for (from, to) in [("", "b"), ("a", ""), ("a", "bb")] {
            let outcome = moved(from, to, collection(0, &"a".repeat(MAX_HEAD_BYTES)));
            assert!(matches!(outcome, Err(Error::Invalid(_))), "{from:?}, {to:?}");
        }
    }
}
