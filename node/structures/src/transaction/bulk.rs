//! Work that grows with the size of a collection, and must not be refused for it.
//!
//! Such work streams its records, so it needs time but no memory. Once it is long, the program asks its store for
//! [staging](crate::Records::begin_staging), which exempts the work from the program's limits.

use bytes::Bytes;

use super::Transaction;
use crate::error::{Error, Result, ensure};

/// Work of at most this many steps counts like any other.
const SHORT_STEPS: usize = 1 << 14;
/// Exempt work still takes this share of the budget, so that a script cannot repeat it forever.
const MAX_EXEMPTIONS: usize = 64;
/// The changes that a leader accepts from a script, with a margin.
const SCRIPT_CHANGE_BYTES: usize = 14 << 20;
/// What a transaction across shards needs for each changed record, besides the change and two copies of its key.
const LOCK_BYTES: usize = 640;

/// The running work.
pub(super) struct Bulk {
    key: Bytes,
    steps_before: usize,
    is_exempt: bool,
}

impl Transaction<'_> {
    /// Runs work that streams the elements under a stored key. A nested call belongs to the outer one.
    pub(crate) fn bulk<T>(&mut self, key: &Bytes, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if !self.is_v3() || self.bulk.is_some() {
            return work(self);
        }
        self.bulk = Some(Bulk { key: key.clone(), steps_before: self.steps, is_exempt: false });
        let result = work(self);
        if let Some(Bulk { steps_before, is_exempt, .. }) = self.bulk.take() {
            let steps = self.steps - steps_before;
            self.did_bulk_work |= steps > SHORT_STEPS;
            if is_exempt {
                self.steps = steps_before + steps.min(self.budget.steps / MAX_EXEMPTIONS);
            }
        }
        result
    }

    /// Checks the budget during bulk work.
    pub(super) fn meter_bulk(&mut self) -> Result<()> {
        let is_long = |bulk: &&Bulk| self.steps > self.budget.steps / 2 && self.steps - bulk.steps_before > SHORT_STEPS;
        if let Some(key) =
            self.bulk.as_ref().filter(|bulk| !bulk.is_exempt).filter(is_long).map(|bulk| bulk.key.clone())
        {
            self.begin_staging(&key)?;
        }
        ensure(self.is_staging() || self.steps <= self.budget.steps, Error::TOO_MUCH_WORK)
    }

    /// Exempts the running bulk work at once, and makes it stage the generations that it writes.
    pub(crate) fn require_staging(&mut self, key: &[u8]) -> Result<()> {
        self.begin_staging(key).map(drop)
    }

    /// Whether the store has granted staging to the running bulk work.
    pub(super) fn is_staging(&self) -> bool {
        self.bulk.as_ref().is_some_and(|bulk| bulk.is_exempt)
    }

    /// A generation for staged elements. `None` if the store cannot stage.
    pub(super) fn begin_staging(&mut self, key: &[u8]) -> Result<Option<u64>> {
        let generation = self.records.begin_staging(key)?;
        self.did_bulk_work |= generation.is_some();
        if let Some(bulk) = &mut self.bulk {
            bulk.is_exempt |= generation.is_some();
        }
        Ok(generation)
    }

    /// Whether the program could still commit after further changes to the elements under `key`.
    pub(crate) fn has_room(&self, key: &[u8], records: usize, bytes: usize) -> bool {
        let bytes = self.overlay.bytes.saturating_add(bytes);
        let lock_bytes = records.saturating_add(self.overlay.changes.len()).saturating_mul(LOCK_BYTES + 2 * key.len());
        let limit = if self.context.is_dynamic { SCRIPT_CHANGE_BYTES } else { self.budget.change_bytes / 16 * 15 };
        bytes <= limit && self.records.transaction_bytes().is_none_or(|limit| bytes.saturating_add(lock_bytes) <= limit)
    }
}
