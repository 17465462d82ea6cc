//! The key ranges of corrupt blocks that were dropped from their files.
//!
//! Within such a range, the absence of a key proves nothing, and a record that the block shadowed may be outdated. Reads of both
//! fail, and so does every scan that reaches the range. Other records in the range are served, later writes included. A range
//! leaves the quarantine when it is wiped, installed, deleted or patched from another replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::error::{EngineError, Result, chain, printable_key};
use crate::format::meta;
use crate::range::KeyRange;
use crate::rocks::Database;

/// The keys that a range lists one by one, as outdated and again as deleted.
const MAX_LISTED_KEYS: usize = 4096;

/// A key range in which a store has lost records.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LostRange {
    /// The keys that the corrupt blocks may have held.
    pub range: KeyRange,
    /// The tier of their file.
    pub tier: String,
    /// The name of their file.
    pub file: String,
}

impl LostRange {
    /// The error for a read of `key`.
    #[must_use]
    pub fn error_at(&self, key: &[u8]) -> EngineError {
        let detail = format!("a corrupt block of {} has lost records in the key range {:?}", self.file, self.range);
        EngineError::Corrupt { tier: self.tier.clone(), key: printable_key(key), detail }
    }
}

/// The records that lost ones may have superseded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Outdated {
    /// These keys, in order, each up to a version.
    Keys(Vec<(Vec<u8>, u64)>),
    /// All keys, up to a version.
    UpTo(u64),
}

impl Outdated {
    pub(crate) fn add(&mut self, key: &[u8], version: u64) {
        match self {
            Self::UpTo(highest) => *highest = version.max(*highest),
            Self::Keys(keys) => match keys.binary_search_by(|(listed, _)| listed.as_slice().cmp(key)) {
                Ok(index) => keys[index].1 = version.max(keys[index].1),
                Err(index) if keys.len() < MAX_LISTED_KEYS => keys.insert(index, (key.to_vec(), version)),
                Err(_) => *self = Self::UpTo(keys.iter().map(|(_, listed)| *listed).fold(version, u64::max)),
            },
        }
    }

    fn contains(&self, key: &[u8], version: u64) -> bool {
        match self {
            Self::UpTo(highest) => version <= *highest,
            Self::Keys(keys) => keys
                .binary_search_by(|(listed, _)| listed.as_slice().cmp(key))
                .is_ok_and(|index| version <= keys[index].1),
        }
    }
}

/// One range in quarantine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    lost: LostRange,
    outdated: Outdated,
    /// Keys that were deleted since, in order. Their absence is known.
    deleted: Vec<Vec<u8>>,
}

impl Entry {
    pub(crate) const fn new(lost: LostRange, outdated: Outdated) -> Self {
        Self { lost, outdated, deleted: Vec::new() }
    }

    pub(crate) const fn range(&self) -> &KeyRange {
        &self.lost.range
    }

    /// `version` is that of the key's newest record, if it has one.
    pub(crate) fn refuses(&self, key: &[u8], version: Option<u64>) -> bool {
        self.lost.range.contains(key)
            && self.place_of_deleted(key).is_err()
            && version.is_none_or(|version| self.outdated.contains(key, version))
    }

    fn place_of_deleted(&self, key: &[u8]) -> std::result::Result<usize, usize> {
        self.deleted.binary_search_by(|deleted| deleted.as_slice().cmp(key))
    }

    fn part(&self, range: KeyRange) -> Self {
        Self { lost: LostRange { range, ..self.lost.clone() }, ..self.clone() }
    }

    /// The parts of it outside a range.
    fn without(&self, range: &KeyRange) -> Vec<Self> {
        self.range().without(range).into_iter().map(|range| self.part(range)).collect()
    }
}

/// The lost ranges of a store.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    /// `None` if there are none, so that reads of an intact store count no references.
    entries: ArcSwapOption<Vec<Entry>>,
    /// Held from reading `entries` until their change is stored.
    changing: Mutex<()>,
    /// Every range that was added since the store opened. A snapshot from before still lacks its records after it is lifted.
    added: Mutex<Vec<LostRange>>,
    added_count: AtomicUsize,
}

impl Quarantine {
    pub(crate) fn open(database: &Database) -> Result<Self> {
        let decode = |bytes: Vec<u8>| serde_json::from_slice::<Vec<Entry>>(&bytes);
        let entries = database.get_meta(meta::QUARANTINE)?.map(decode).transpose();
        let entries =
            entries.map_err(|error| EngineError::Invalid(format!("cannot decode the lost ranges: {error}")))?;
        Ok(Self { entries: ArcSwapOption::new(entries.map(Arc::new)), ..Self::default() })
    }

    pub(crate) fn ranges(&self) -> Vec<LostRange> {
        self.entries.load().iter().flat_map(|entries| entries.iter().map(|entry| entry.lost.clone())).collect()
    }

    /// Whether any block may have been dropped since the store opened.
    pub(crate) fn has_grown(&self) -> bool {
        self.added_count.load(Ordering::SeqCst) > 0
    }

    /// Call it before the read that it is to check.
    pub(crate) fn view(&self) -> QuarantineView<'_> {
        // In this order, a range that is being added is in one of the two.
        let added_count = self.added_count.load(Ordering::SeqCst);
        QuarantineView { quarantine: self, added_count, entries: self.entries.load_full() }
    }

    /// Adds ranges durably. Their blocks may be dropped afterwards.
    pub(crate) fn add(&self, database: &Database, new: &[Entry]) -> Result<()> {
        self.change(database, true, |entries| entries.iter().chain(new).cloned().collect())?;
        let mut added = self.added.lock();
        added.extend(new.iter().map(|entry| entry.lost.clone()));
        self.added_count.store(added.len(), Ordering::SeqCst);
        Ok(())
    }

    /// Call it after the write that has replaced the range. The WAL then keeps the two in order.
    pub(crate) fn lift(&self, database: &Database, range: &KeyRange) {
        self.relax(database, |entries| entries.iter().flat_map(|entry| entry.without(range)).collect());
    }

    /// As [`lift`](Self::lift), but only of the `known` losses. A later one may include the records that have repaired these.
    pub(crate) fn lift_known(&self, database: &Database, known: &[LostRange], repaired: &[KeyRange]) {
        self.relax(database, |entries| {
            let (mut known, later): (Vec<_>, Vec<_>) =
                entries.iter().cloned().partition(|entry| known.contains(&entry.lost));
            for range in repaired {
                known = known.iter().flat_map(|entry| entry.without(range)).collect();
            }
            [known, later].concat()
        });
    }

    /// Gives a range the entries of the export that replaces it. Call it before the write that completes the install.
    pub(crate) fn replace(&self, database: &Database, range: &KeyRange, new: &[Entry]) -> Result<()> {
        self.change(database, false, |entries| {
            entries.iter().flat_map(|entry| entry.without(range)).chain(new.iter().cloned()).collect()
        })
    }

    /// Call it after the write that has deleted the keys.
    pub(crate) fn note_deleted<'a>(&self, database: &Database, keys: impl Iterator<Item = &'a [u8]>) {
        let Some(known) = self.entries.load_full() else { return };
        let keys: Vec<&[u8]> = keys.filter(|key| known.iter().any(|entry| entry.refuses(key, None))).collect();
        if keys.is_empty() {
            return;
        }
        self.relax(database, |entries| {
            let mut entries = entries.to_vec();
            for entry in &mut entries {
                for key in keys.iter().filter(|key| entry.lost.range.contains(key)) {
                    if let Err(index) = entry.deleted.binary_search_by(|deleted| deleted.as_slice().cmp(key))
                        && entry.deleted.len() < MAX_LISTED_KEYS
                    {
                        entry.deleted.insert(index, key.to_vec());
                    }
                }
            }
            entries
        });
    }

    /// A failure only leaves more in quarantine than necessary, and must not fail the write before it.
    fn relax(&self, database: &Database, change: impl FnOnce(&[Entry]) -> Vec<Entry>) {
        if let Err(error) = self.change(database, false, change) {
            tracing::warn!(error = chain(&error), "cannot update the lost ranges");
        }
    }

    fn change(&self, database: &Database, durable: bool, change: impl FnOnce(&[Entry]) -> Vec<Entry>) -> Result<()> {
        let _changing = self.changing.lock();
        let old = self.entries.load_full().unwrap_or_default();
        let new = change(&old);
        if new == *old {
            return Ok(());
        }
        if new.is_empty() {
            database.delete_meta(meta::QUARANTINE, durable)?;
        } else {
            let encoded = serde_json::to_vec(&new)
                .map_err(|error| EngineError::Invalid(format!("cannot encode the lost ranges: {error}")))?;
            database.put_meta(meta::QUARANTINE, &encoded, durable)?;
        }
        self.entries.store((!new.is_empty()).then(|| Arc::new(new)));
        Ok(())
    }
}

/// What a read must not trust: the quarantine from before the read, and everything that was added since.
#[derive(Debug, Clone)]
pub(crate) struct QuarantineView<'a> {
    quarantine: &'a Quarantine,
    added_count: usize,
    entries: Option<Arc<Vec<Entry>>>,
}

impl QuarantineView<'_> {
    /// Checks the result of a point read. `version` is that of the record that it found, a tombstone included.
    pub(crate) fn check(&self, key: &[u8], version: Option<u64>) -> Result<()> {
        if let Some(entry) = self.entries().find(|entry| entry.refuses(key, version)) {
            return Err(entry.lost.error_at(key));
        }
        self.added_since().iter().find(|lost| lost.range.contains(key)).map_or(Ok(()), |lost| Err(lost.error_at(key)))
    }

    /// The lost range that a scan of `range` reaches first.
    pub(crate) fn first_in(&self, range: &KeyRange, reverse: bool) -> Option<LostRange> {
        let added = self.added_since();
        let all = self.entries().map(|entry| &entry.lost).chain(&added).filter(|lost| lost.range.overlaps(range));
        let first = if reverse {
            all.max_by_key(|lost| (lost.range.end().is_none(), lost.range.end()))
        } else {
            all.min_by_key(|lost| lost.range.start())
        };
        first.cloned()
    }

    /// Removes the entries within `range`, which the caller must then honour itself. Ranges that are added later still fail reads.
    pub(crate) fn take(&mut self, range: &KeyRange) -> Vec<Entry> {
        let taken = self.entries().filter_map(|entry| Some(entry.part(entry.range().intersection(range)?))).collect();
        self.entries = Some(Arc::new(self.entries().flat_map(|entry| entry.without(range)).collect()));
        taken
    }

    /// Changes whenever a range is added.
    pub(crate) fn generation(&self) -> usize {
        self.quarantine.added_count.load(Ordering::SeqCst)
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().flat_map(|entries| entries.iter())
    }

    fn added_since(&self) -> Vec<LostRange> {
        if self.generation() == self.added_count {
            return Vec::new();
        }
        self.quarantine.added.lock()[self.added_count..].to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &str, end: &str) -> KeyRange {
        KeyRange::new(start, end).unwrap()
    }

    fn entry(outdated: Outdated) -> Entry {
        Entry::new(LostRange { range: range("c", "m"), tier: "hot".to_owned(), file: "7.sst".to_owned() }, outdated)
    }

    #[test]
    fn only_absent_and_outdated_records_in_the_range_are_refused() {
        let entry = entry(Outdated::Keys(vec![(b"d".to_vec(), 5)]));
        assert!(entry.refuses(b"e", None) && entry.refuses(b"d", Some(5)));
        assert!(!entry.refuses(b"d", Some(6)) && !entry.refuses(b"e", Some(1)) && !entry.refuses(b"m", None));
    }

    #[test]
    fn too_many_outdated_keys_become_one_version_for_all() {
        let mut outdated = Outdated::Keys(Vec::new());
        (0..=MAX_LISTED_KEYS as u64).for_each(|number| outdated.add(&number.to_be_bytes(), 9000 - number));
        assert_eq!(outdated, Outdated::UpTo(9000));
    }

    #[test]
    fn lifting_a_part_of_a_range_leaves_the_rest() {
        let left = |start, end| {
            let parts = entry(Outdated::UpTo(0)).without(&range(start, end));
            parts.into_iter().map(|part| part.lost.range).collect::<Vec<_>>()
        };
        assert_eq!(left("e", "g"), [range("c", "e"), range("g", "m")]);
        assert_eq!(left("", "g"), [range("g", "m")]);
        assert_eq!(left("m", ""), [range("c", "m")]);
        assert_eq!(left("c", "m"), []);
    }
}
