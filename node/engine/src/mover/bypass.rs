//! Lets the records of an import skip the faster tiers.
//!
//! Such a write equals a write and an immediate demotion: it holds the stripe and a lease (I4), and no faster tier has the key (I2).
//! The record enters the slowest tier's memtable in the caller's WAL batch, so the write never waits for that tier's device.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Mover;
use super::stream::FILE_BYTES;
use crate::batch::RecordChange;
use crate::error::Result;
use crate::format::keys;
use crate::lease::{Holder, RangeLease};
use crate::range::KeyRange;
use crate::rocks::Levels;
use crate::tier::{Backlog, SLOWEST_LEVEL0_FILES};

/// Beyond this, records take the fastest tier and its backpressure. Evictions get the rest of level 0.
const BACKLOG_LIMIT: Backlog = Backlog { level0_files: SLOWEST_LEVEL0_FILES * 3 / 2, ..Backlog::BATCHED_LIMIT };
/// An import has ended after this long without a write.
const IDLE: Duration = Duration::from_secs(5);
/// A flushed file may have the profile's filter, which passes about one in so many absent keys.
const READS_PER_FALSE_POSITIVE: u64 = 16;

impl Mover {
    /// A lease on the bulk changes, if the slowest tier can take them and no move holds their range.
    pub(crate) fn lease_bypass(&self, changes: &[RecordChange], bulk: &[usize]) -> Option<RangeLease> {
        let mut keys = bulk.iter().filter_map(|position| changes.get(*position)).map(|change| &change.key);
        let range = KeyRange::single(keys.clone().min()?).hull(&KeyRange::single(keys.clone().max()?));
        let slowest = self.storage.tiers.len() - 1;
        let (_, room) = self.capacity.eviction_target(slowest.checked_sub(1)?)?;
        if self.placer.policy.load().paused
            || self.capacity.backpressure.is_stalled()
            || room < changes.iter().map(RecordChange::put_bytes).sum()
            || self.storage.batched_backlog(slowest).exceeds(BACKLOG_LIMIT)
        {
            return None;
        }
        let lease = self.locks.leases.acquire(&self.storage.database, &range, Holder::Mover, Duration::ZERO).ok()?;
        // Under the lease, which the load of a newer pin waits for.
        if keys.any(|key| self.placer.heat.placement.rules.bounds(key).pin.is_some()) {
            return None;
        }
        // The tier may have been emptied just before the lease.
        (self.storage.accepts_moves(slowest) && self.close_abandoned().is_ok()).then_some(lease)
    }

    /// The tier of each change. The caller holds their stripes, and the lease from [`lease_bypass`](Self::lease_bypass).
    ///
    /// All changes of a key go to one tier. Otherwise a reader between two probes could find a value that the batch overwrote.
    pub(crate) fn place_bulk(&self, changes: &[RecordChange], bulk: &[usize]) -> Vec<usize> {
        let slowest = self.storage.tiers.len() - 1;
        let mut in_fastest = HashSet::new();
        let mut data_key = Vec::new();
        for (position, change) in changes.iter().enumerate() {
            keys::encode_into(&change.key, &mut data_key);
            let bypasses = bulk.binary_search(&position).is_ok()
                && change.put_bytes() > 0
                && !self.reader.row_cache.holds(&change.key)
                && self.is_absent_above(slowest, &data_key);
            if bypasses {
                self.has_bypassed.store(true, Ordering::Relaxed);
            } else {
                in_fastest.insert(&change.key[..]);
            }
        }
        changes.iter().map(|change| if in_fastest.contains(&change.key[..]) { 0 } else { slowest }).collect()
    }

    /// Reads only the fastest device. A key that another device would have to rule out counts as present.
    fn is_absent_above(&self, slowest: usize, data_key: &[u8]) -> bool {
        let database = &self.storage.database;
        (0..slowest).all(|tier| {
            let options = if tier == 0 { &database.point_read } else { &database.memory_read };
            matches!(database.raw().get_pinned_cf_opt(database.tier(tier), data_key, options), Ok(None))
        })
    }
}

/// Where the slowest tier is in an import.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The store was just opened, perhaps in the middle of an import.
    #[default]
    Opened,
    Idle,
    Writing {
        last_write: Duration,
    },
    /// Level 0 still has the import's files.
    Merging,
}

impl Phase {
    fn next(self, has_written: bool, level0_files: u64, now: Duration) -> Self {
        match self {
            _ if has_written => Self::Writing { last_write: now },
            Self::Writing { last_write } if now < last_write + IDLE => self,
            Self::Writing { .. } | Self::Merging if level0_files >= Levels::USUAL.level0_files => Self::Merging,
            Self::Opened if level0_files > BACKLOG_LIMIT.level0_files => Self::Merging,
            _ => Self::Idle,
        }
    }

    const fn is_writing(self) -> bool {
        matches!(self, Self::Writing { .. })
    }
}

/// Keeps the files that an import flushes large, and short-lived if they cost reads.
#[derive(Debug, Default)]
pub(super) struct ImportedFiles {
    phase: Phase,
    false_positives: u64,
}

impl ImportedFiles {
    /// Sizes the slowest tier's write buffer. Returns the seeks that reads have spent on each imported file since the last call.
    pub(super) fn observe(&mut self, mover: &Mover) -> Result<u64> {
        let (storage, slowest) = (&mover.storage, mover.storage.tiers.len() - 1);
        let (has_written, now) =
            (mover.has_bypassed.swap(false, Ordering::Relaxed), storage.environment.clock.monotonic());
        let phase = self.phase.next(has_written, storage.database.level0_files(slowest), now);
        if std::mem::replace(&mut self.phase, phase).is_writing() != phase.is_writing() {
            storage.database.enlarge_write_buffer(slowest, if phase.is_writing() { FILE_BYTES } else { 0 })?;
        }
        let total = storage.tiers[slowest].stats.reads.sum() / READS_PER_FALSE_POSITIVE;
        let recent = total.saturating_sub(std::mem::replace(&mut self.false_positives, total));
        Ok(if phase.is_writing() { recent } else { 0 })
    }

    pub(super) const fn are_unmerged(&self) -> bool {
        matches!(self.phase, Phase::Writing { .. } | Phase::Merging)
    }

    pub(super) fn are_due(&self) -> bool {
        self.phase == Phase::Merging
    }
}

#[cfg(test)]
#[path = "bypass_test.rs"]
mod tests;
