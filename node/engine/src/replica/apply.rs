//! Replicated apply: entries with given versions and the caller's own records, in one atomic batch.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use rocksdb::WriteBatch;

use super::Replicas;
use crate::batch::{Condition, Mutation, WriteOutcome, check_key, check_value, check_version, put_bytes};
use crate::error::{EngineError, Result};
use crate::format::{keys, meta};
use crate::options::Durability;
use crate::read::scan::caller_records;
use crate::stats::Timer;
use crate::stripes::{StripeIndex, Stripes};

/// One entry of a replicated log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApplyEntry {
    /// Its version: above that of every entry applied before, at most [`MAX_VERSION`](crate::MAX_VERSION).
    pub version: u64,
    /// Checked against the state that the entries before it leave, those of the same batch included.
    pub conditions: Vec<Condition>,
    /// What it changes, if its conditions hold.
    pub mutations: Vec<Mutation>,
}

/// A record of the caller's own: its key, and its value or `None` to delete it.
pub type CallerRecord = (Bytes, Option<Bytes>);

/// Entries applied together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ApplyBatch {
    /// In log order.
    pub entries: Vec<ApplyEntry>,
    /// The caller's own records (applied id, membership), written with the entries or not at all.
    pub meta: Vec<CallerRecord>,
}

impl Replicas {
    /// Applies entries. Every replica that applies the same ones, however chunked, has the same logical hash. The caller's
    /// records are asked for when the outcomes are known, still inside of the batch.
    pub(crate) fn apply(
        &self,
        entries: &[ApplyEntry],
        records: impl FnOnce(&[WriteOutcome]) -> Vec<CallerRecord>,
        durability: Durability,
    ) -> Result<Vec<WriteOutcome>> {
        if durability == Durability::Buffered {
            return Err(EngineError::Invalid(
                "a replicated batch must be applied with Sync or Wal durability, because its log entry may be purged \
                 afterwards"
                    .to_owned(),
            ));
        }
        entries.iter().try_for_each(|entry| check_version(entry.version))?;
        self.storage.database.check()?;
        self.storage.admit_undamaged()?;
        let timer = self.storage.stats.write_timer(&self.storage.environment);
        self.capacity.wait_to_apply(entries.iter().map(|entry| put_bytes(&entry.mutations)).sum())?;
        let touched: BTreeSet<&[u8]> = entries
            .iter()
            .flat_map(|e| e.mutations.iter().map(Mutation::key).chain(e.conditions.iter().map(Condition::key)))
            .map(|key| key.as_ref())
            .collect();
        let mut stripes: Vec<StripeIndex> = touched.iter().map(|key| Stripes::of(key)).collect();
        let writer = self.locks.stripes.write_many(&mut stripes);
        self.storage.buffered.flush_before(&self.storage.database, touched.iter().copied())?;
        for key in &touched {
            self.locks.fences.check(key)?;
            self.reader.row_cache.remove(key);
        }

        let mut rocks = WriteBatch::default();
        let mut own: HashMap<&[u8], Option<u64>> = HashMap::new();
        let mut outcomes = Vec::with_capacity(entries.len());
        let mut highest = 0;
        for entry in entries {
            if entry.version <= highest {
                return Err(EngineError::Invalid(format!(
                    "versions in a batch must ascend, but {} follows {highest}",
                    entry.version
                )));
            }
            highest = entry.version;
            outcomes.push(self.stage(entry, &mut own, &mut rocks)?);
        }
        self.stage_records(&mut rocks, &records(&outcomes));
        self.writer.versions.observe(&self.storage.database, highest)?;
        self.storage.database.write(&rocks, &self.storage.database.wal, "apply replicated entries")?;
        drop(writer);
        let deleted = own.iter().filter(|(_, version)| version.is_none());
        self.storage.quarantine.note_deleted(&self.storage.database, deleted.map(|(key, _)| *key));
        self.writer.settle(durability)?;
        self.count(entries, &outcomes, timer);
        Ok(outcomes)
    }

    /// Counts what entries wrote as writes, as on a store of its own: else what is written all the time would pass for unused on
    /// every replica, and be demoted.
    fn count(&self, entries: &[ApplyEntry], outcomes: &[WriteOutcome], timer: Timer) {
        let written = entries.iter().zip(outcomes).filter(|(_, outcome)| matches!(outcome, WriteOutcome::Written(_)));
        let mutations = written.flat_map(|(entry, _)| &entry.mutations);
        if mutations.clone().next().is_none() {
            // Records of the caller alone: a witness's are no writes, and their time is not that of one.
            return;
        }
        for mutation in mutations.clone() {
            self.writer.note_write(mutation.key(), mutation.value().map_or(0, Bytes::len));
        }
        self.storage.stats.wrote_many(timer, mutations, &self.storage.environment);
    }

    /// Adds an entry to the batch if its conditions hold; `own` is what the batch has changed so far.
    fn stage<'a>(
        &self,
        entry: &'a ApplyEntry,
        own: &mut HashMap<&'a [u8], Option<u64>>,
        rocks: &mut WriteBatch,
    ) -> Result<WriteOutcome> {
        for (index, condition) in entry.conditions.iter().enumerate() {
            let key: &[u8] = condition.key();
            let actual = match own.get(key) {
                Some(version) => *version,
                None => self.reader.read_tiers(key)?.map(|r| r.version),
            };
            if !condition.holds(actual) {
                return Ok(WriteOutcome::ConditionFailed { index, actual });
            }
        }
        let (mut key_buffer, mut record_buffer) = (Vec::new(), Vec::new());
        for mutation in &entry.mutations {
            let key: &[u8] = mutation.key();
            check_key(key)?;
            check_value(mutation.value().map_or(&[][..], |v| v.as_ref()))?;
            keys::encode_into(key, &mut key_buffer);
            let value = mutation.value().map(AsRef::as_ref);
            self.watches.note(key);
            self.writer.loads.note(key, entry.version);
            self.storage.database.stage(rocks, &key_buffer, entry.version, value, &mut record_buffer);
            own.insert(key, value.map(|_| entry.version));
        }
        Ok(WriteOutcome::Written(entry.version))
    }

    /// Adds changes of the caller's own records to a batch.
    pub(super) fn stage_records(&self, batch: &mut WriteBatch, records: &[CallerRecord]) {
        for (key, value) in records {
            match value {
                Some(value) => batch.put_cf(self.storage.database.meta(), meta::caller(key), value),
                None => batch.delete_cf(self.storage.database.meta(), meta::caller(key)),
            }
        }
    }

    /// One of the caller's own records.
    pub(crate) fn caller_meta(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.storage.database.get_meta(&meta::caller(key))
    }

    /// The caller's own records whose keys begin with `prefix`, in order.
    pub(crate) fn caller_records(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>> {
        caller_records(self.storage.database.raw().raw_iterator_cf(self.storage.database.meta()), prefix)
    }
}
