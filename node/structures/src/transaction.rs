//! A program's view of the records: uncommitted changes over the store, with rollback and a budget.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::error::{Error, Result, ensure};
use crate::limits::{
    BYTES_PER_STEP, CHANGE_OVERHEAD_BYTES, HELD_OVERHEAD_BYTES, MAX_CHANGE_BYTES, MAX_HELD_BYTES, MAX_KEY_BYTES,
    MAX_STEPS, MAX_VALUE_BYTES,
};
use crate::mix::{Random, mix};
use crate::records::range;
use crate::{Entry, Records};

/// A new record, or `None` for a deletion.
type Change = Option<Entry>;

pub(crate) struct Transaction<'a> {
    records: &'a mut dyn Records<Error = Error>,
    overlay: BTreeMap<Bytes, Change>,
    overlay_bytes: usize,
    /// The overlay's previous entry for each write since the savepoint.
    undo: Vec<(Bytes, Option<Change>)>,
    pub steps: usize,
    /// The memory that the current command holds.
    held_bytes: usize,
    pub now_ms: i64,
    pub random: Random,
}

/// One batch of a scan.
pub(crate) struct Page {
    pub records: Vec<(Bytes, Bytes)>,
    /// The last key covered; `None` if the page reaches the end of the range.
    pub last: Option<Bytes>,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(records: &'a mut dyn Records<Error = Error>, now_ms: u64, seed: u64) -> Self {
        Self {
            records,
            overlay: BTreeMap::new(),
            overlay_bytes: 0,
            undo: Vec::new(),
            steps: 0,
            held_bytes: 0,
            now_ms: i64::try_from(now_ms).unwrap_or(i64::MAX),
            random: Random(mix(mix(seed) ^ now_ms)),
        }
    }

    /// Counts work against the program's budget.
    pub(crate) fn charge(&mut self, elements: usize, bytes: usize) -> Result<()> {
        self.steps = self.steps.saturating_add(elements).saturating_add(bytes / BYTES_PER_STEP);
        self.check_budget(0)
    }

    /// Refuses work that cannot fit before it starts, which leaves the budget to later commands.
    pub(crate) fn check_budget(&self, elements: usize) -> Result<()> {
        ensure(self.steps.saturating_add(elements) <= MAX_STEPS, Error::TOO_MUCH_WORK)
    }

    /// Counts data that stays in memory until the command ends.
    pub(crate) fn hold(&mut self, elements: usize, bytes: usize) -> Result<()> {
        let added = elements.saturating_mul(HELD_OVERHEAD_BYTES).saturating_add(bytes);
        self.held_bytes = self.held_bytes.saturating_add(added);
        ensure(self.held_bytes <= MAX_HELD_BYTES, Error::TOO_MUCH_MEMORY)
    }

    /// Runs a read whose data the caller drops before it reads more.
    pub(crate) fn transient<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.held_bytes;
        let result = read(self);
        self.held_bytes = before;
        result
    }

    pub(crate) fn owns(&self, key: &[u8]) -> bool {
        self.records.owns(key)
    }

    pub(crate) fn get(&mut self, key: &[u8]) -> Result<Option<Entry>> {
        self.charge(1, key.len())?;
        let entry = match self.overlay.get(key) {
            Some(change) => change.clone(),
            None if key.len() > MAX_KEY_BYTES => None,
            None => self.records.get(key)?,
        };
        let bytes = entry.as_ref().map_or(0, |entry| entry.value.len());
        self.charge(0, bytes)?;
        self.hold(0, bytes)?;
        Ok(entry)
    }

    /// Reads a record for its existence, version, type or expiry. The value of a string may be missing.
    pub(crate) fn metadata(&mut self, key: &[u8]) -> Result<Option<Entry>> {
        self.charge(1, key.len())?;
        if let Some(change) = self.overlay.get(key) {
            return Ok(change.clone());
        }
        let entry = self.records.metadata(key)?;
        self.charge(0, entry.as_ref().map_or(0, |entry| entry.value.len()))?;
        Ok(entry)
    }

    /// Merges up to `limit` stored records with up to `limit` changes. Deletions can leave a page empty.
    pub(crate) fn page(&mut self, start: &[u8], end: &[u8], reverse: bool, limit: usize) -> Result<Page> {
        let stored = self.records.scan(start, end, reverse, limit)?;
        let stored: Vec<_> = stored.into_iter().map(|(key, entry)| (key, Some(entry))).collect();
        let changed: Vec<_> = range(&self.overlay, start, end, reverse).take(limit).collect();
        let order = |a: &Bytes, b: &Bytes| if reverse { b.cmp(a) } else { a.cmp(b) };
        let truncated = [&stored, &changed].into_iter().filter(|source| source.len() >= limit);
        let last = truncated.filter_map(|source| source.last()).map(|(key, _)| key.clone()).min_by(order);

        // The sort is stable, so a change stays ahead of the stored record that it replaces.
        let mut merged = changed;
        merged.extend(stored);
        merged.sort_by(|a, b| order(&a.0, &b.0));
        merged.dedup_by(|a, b| a.0 == b.0);
        self.charge(1, 0)?;
        merged.iter().try_for_each(|(key, change)| self.charge(1, size(key, change) - CHANGE_OVERHEAD_BYTES))?;
        let covered =
            merged.into_iter().take_while(|(key, _)| last.as_ref().is_none_or(|last| order(key, last).is_le()));
        Ok(Page { records: covered.filter_map(|(key, change)| Some((key, change?.value))).collect(), last })
    }

    pub(crate) fn put(&mut self, key: &Bytes, entry: Entry) -> Result<()> {
        ensure(entry.value.len() <= MAX_VALUE_BYTES, Error::VALUE_TOO_LARGE)?;
        self.write(key, Some(entry))
    }

    pub(crate) fn delete(&mut self, key: &Bytes) -> Result<()> {
        self.write(key, None)
    }

    fn write(&mut self, key: &Bytes, change: Change) -> Result<()> {
        ensure(key.len() <= MAX_KEY_BYTES, Error::CORRUPT)?;
        self.charge(1, size(key, &change))?;
        let previous = self.replace(key, Some(change));
        self.undo.push((key.clone(), previous));
        ensure(self.overlay_bytes <= MAX_CHANGE_BYTES, Error::CHANGES_TOO_LARGE)
    }

    fn replace(&mut self, key: &Bytes, change: Option<Change>) -> Option<Change> {
        let previous = match change {
            Some(change) => {
                self.overlay_bytes += size(key, &change);
                self.overlay.insert(key.clone(), change)
            }
            None => self.overlay.remove(key),
        };
        self.overlay_bytes -= previous.as_ref().map_or(0, |change| size(key, change));
        previous
    }

    /// Keeps the changes made so far.
    pub(crate) fn savepoint(&mut self) {
        self.undo.clear();
        self.held_bytes = 0;
    }

    /// Discards the changes since the last savepoint.
    pub(crate) fn roll_back(&mut self) {
        self.held_bytes = 0;
        while let Some((key, previous)) = self.undo.pop() {
            self.replace(&key, previous);
        }
    }

    pub(crate) fn into_changes(self) -> Vec<(Bytes, Change)> {
        self.overlay.into_iter().collect()
    }
}

fn size(key: &[u8], change: &Change) -> usize {
    CHANGE_OVERHEAD_BYTES + key.len() + change.as_ref().map_or(0, |entry| entry.value.len())
}
