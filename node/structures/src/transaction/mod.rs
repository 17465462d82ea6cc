//! A program's view of the records: uncommitted changes over the store, with rollback and a budget.

mod bulk;
mod envelope;
mod generation;
mod keyspace;
mod names;
mod overlay;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use self::bulk::Bulk;
use self::envelope::Causes;
pub(crate) use self::generation::NewGeneration;
use self::overlay::{Change, Overlay, size};
use crate::error::{Error, Result, ensure};
use crate::glob::matches_within;
use crate::limits::{
    BYTES_PER_STEP, Budget, CHANGE_OVERHEAD_BYTES, COPY_DISCOUNT, HELD_OVERHEAD_BYTES, MAX_KEY_BYTES, MAX_STEPS,
    MAX_VALUE_BYTES,
};
use crate::mix::{Random, mix};
use crate::program::Context;
use crate::records::range;
use crate::{Block, Effects, Entry, Output, Protocol, Publication, Records};

/// The methods in this file take stored keys, and those in [`names`] take the names that clients use.
pub(crate) struct Transaction<'a> {
    records: &'a mut dyn Records<Error = Error>,
    pub context: &'a Context,
    pub database: u8,
    /// Set during a call of a script.
    script_protocol: Option<Protocol>,
    overlay: Overlay,
    /// The stored record that [`Self::get_cached`] read last.
    cached: Option<(Bytes, Option<Entry>)>,
    /// The generations to which this program has moved inline collections, with their keys. The store has none of their elements.
    pub spilled: BTreeMap<u64, Bytes>,
    pub budget: Budget,
    pub steps: usize,
    /// How long its scripts have run.
    pub script_time: Duration,
    bulk: Option<Bulk>,
    /// Set by long [bulk](Self::bulk) work, whose time a script does not count.
    pub did_bulk_work: bool,
    /// The memory that the current command holds.
    held_bytes: usize,
    ready: BTreeSet<Bytes>,
    messages: Vec<Publication>,
    /// The size of `ready` and `messages`.
    pub envelope_bytes: usize,
    block: Option<Block>,
    causes: Causes,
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
    pub(crate) fn new(records: &'a mut dyn Records<Error = Error>, context: &'a Context, now_ms: u64) -> Self {
        Self {
            records,
            context,
            database: context.options.database,
            script_protocol: None,
            overlay: Overlay::default(),
            cached: None,
            spilled: BTreeMap::new(),
            budget: if context.is_v2 { Budget::v2(context.options.scale) } else { Budget::V1 },
            steps: 0,
            script_time: Duration::ZERO,
            bulk: None,
            did_bulk_work: false,
            held_bytes: 0,
            ready: BTreeSet::new(),
            messages: Vec::new(),
            envelope_bytes: 0,
            block: None,
            causes: Causes::default(),
            now_ms: i64::try_from(now_ms).unwrap_or(i64::MAX),
            random: Random(mix(mix(context.seed) ^ now_ms)),
        }
    }

    /// Guards every change to what an existing command writes: released builds replay version 1.
    pub(crate) fn is_v2(&self) -> bool {
        self.context.is_v2
    }

    pub(crate) fn is_v3(&self) -> bool {
        self.context.options.is_v3
    }

    /// The protocol of the client or script that gets the current reply.
    pub(crate) fn protocol(&self) -> Protocol {
        self.script_protocol.unwrap_or(self.context.protocol)
    }

    pub(crate) fn in_script(&self) -> bool {
        self.script_protocol.is_some()
    }

    /// Counts work against the program's budget.
    pub(crate) fn charge(&mut self, elements: usize, bytes: usize) -> Result<()> {
        self.steps = self.steps.saturating_add(elements).saturating_add(bytes / BYTES_PER_STEP);
        if self.bulk.is_some() { self.meter_bulk() } else { self.check_budget(0) }
    }

    /// Refuses work that cannot fit before it starts, which leaves the budget to later commands.
    pub(crate) fn check_budget(&self, elements: usize) -> Result<()> {
        ensure(self.bulk.is_some() || self.steps.saturating_add(elements) <= self.budget.steps, Error::TOO_MUCH_WORK)
    }

    /// Matches a glob pattern, and counts the comparisons as work.
    pub(crate) fn glob_matches(&mut self, pattern: &[u8], text: &[u8]) -> Result<bool> {
        const FUEL: usize = MAX_STEPS * BYTES_PER_STEP;
        let mut fuel = FUEL;
        let matched = matches_within(pattern, text, &mut fuel);
        self.charge(0, FUEL - fuel)?;
        matched.ok_or(Error::TOO_MUCH_WORK)
    }

    /// Counts data that stays in memory until the command ends.
    pub(crate) fn hold(&mut self, elements: usize, bytes: usize) -> Result<()> {
        let added = elements.saturating_mul(HELD_OVERHEAD_BYTES).saturating_add(bytes);
        self.held_bytes = self.held_bytes.saturating_add(added);
        ensure(self.held_bytes <= self.budget.held_bytes, Error::TOO_MUCH_MEMORY)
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

    pub(crate) fn before_long_work(&mut self) -> Result<()> {
        self.records.before_long_work()
    }

    /// See [`Records::field_clock`].
    pub(crate) fn field_clock(&mut self, key: &[u8]) -> Result<u64> {
        Ok(self.records.field_clock(key)?.unwrap_or_else(|| self.now_ms.unsigned_abs()))
    }

    pub(crate) fn note_deadline(&mut self, at_ms: u64) {
        self.records.note_deadline(at_ms);
    }

    /// Announces reads of element records. It counts no work, so the result of a program does not depend on it.
    pub(crate) fn prefetch(&mut self, keys: impl Iterator<Item = Bytes>) -> Result<()> {
        self.records.prefetch(&mut keys.filter(|key| !self.overlay.changes.contains_key(key)))
    }

    pub(crate) fn get_record(&mut self, key: &[u8]) -> Result<Option<Entry>> {
        self.get_record_if(key, key.len() <= MAX_KEY_BYTES)
    }

    /// As [`get_record`](Self::get_record), but asks the store only if the record `may_be_stored`.
    pub(crate) fn get_record_if(&mut self, key: &[u8], may_be_stored: bool) -> Result<Option<Entry>> {
        self.charge(1, key.len())?;
        let entry = match self.overlay.changes.get(key) {
            Some(change) => change.clone(),
            None if !may_be_stored => None,
            None => self.records.get(key)?,
        };
        let bytes = entry.as_ref().map_or(0, |entry| entry.value.len());
        self.charge(0, bytes)?;
        self.hold(0, bytes)?;
        Ok(entry)
    }

    /// Reads a record for its existence, version, type or expiry. The value of a string may be missing.
    pub(crate) fn record_metadata(&mut self, key: &[u8]) -> Result<Option<Entry>> {
        self.charge(1, key.len())?;
        if let Some(change) = self.overlay.changes.get(key) {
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
        let changed: Vec<_> = range(&self.overlay.changes, start, end, reverse).take(limit).collect();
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

    pub(crate) fn put_record(&mut self, key: &Bytes, entry: Entry) -> Result<()> {
        self.write(key, Some(entry))
    }

    pub(crate) fn delete_record(&mut self, key: &Bytes) -> Result<()> {
        self.write(key, None)
    }

    fn write(&mut self, key: &Bytes, change: Change) -> Result<()> {
        ensure(change.as_ref().is_none_or(|entry| entry.value.len() <= MAX_VALUE_BYTES), Error::VALUE_TOO_LARGE)?;
        ensure(key.len() <= MAX_KEY_BYTES, Error::CORRUPT)?;
        // Only the last of several values for a key reaches the store.
        let is_string = change.as_ref().is_some_and(crate::string::is_string);
        let is_rewrite = self.is_v2() && is_string && self.overlay.changes.contains_key(key);
        self.charge(1, size(key, &change) / if is_rewrite { COPY_DISCOUNT } else { 1 })?;
        self.overlay.write(key, change);
        ensure(self.overlay.bytes <= self.budget.change_bytes, Error::CHANGES_TOO_LARGE)
    }

    /// Runs one command, and discards its changes and messages if it fails.
    pub(crate) fn command<T>(&mut self, run: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let (messages, envelope_bytes) = (self.messages.len(), self.envelope_bytes);
        self.block = None;
        let result = self.transient(run);
        if result.is_ok() {
            self.overlay.keep_command();
        } else {
            self.overlay.discard_command();
            self.messages.truncate(messages);
            (self.envelope_bytes, self.block) = (envelope_bytes, None);
        }
        result
    }

    /// Runs one call of a script, and discards its changes if it fails.
    pub(crate) fn script_call<T>(&mut self, protocol: Protocol, run: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.script_protocol = Some(protocol);
        let result = self.transient(run);
        self.script_protocol = None;
        if result.is_ok() {
            self.overlay.keep_call();
        } else {
            self.overlay.discard_call();
        }
        result
    }

    pub(crate) fn into_effects(mut self, replies: Bytes) -> Effects {
        self.messages.extend(crate::events::change_reports(self.context.options.events, self.overlay.changes.keys()));
        let ready = self.ready.into_iter().filter(|key| self.overlay.changes.contains_key(key)).collect();
        let output = Output { replies, ready, messages: self.messages, block: self.block, ..Output::default() };
        Effects { reply: output.encode(), changes: self.overlay.changes.into_iter().collect(), steps: self.steps }
    }
}
