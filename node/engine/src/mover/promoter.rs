//! The promoter: copies the records that readers have queued to the tiers that admitted them.
//!
//! A reader has paid for the I/O and handed over the value, so a promotion reads nothing from a slow device. The copy is made
//! only if the key's stripe has seen no write since before that read (rule 3 of docs/internals/architecture.md).

use std::time::Duration;

use super::promote::Rising;
use super::{Interrupts, Moved, Mover};
use crate::cancel::Cancel;
use crate::error::{EngineError, Result, chain};
use crate::lease::Holder;
use crate::placement::Admitted;
use crate::range::KeyRange;
use crate::stats::MoveReason;

/// How often the thresholds are set while users read.
const TUNE_EVERY: Duration = Duration::from_millis(50);
/// ... and while they do not.
const IDLE_TUNE_EVERY: Duration = Duration::from_secs(1);
/// The promoter lets a batch grow for this long. A longer wait would lose more records to writes in their stripes.
const LINGER: Duration = Duration::from_millis(4);
/// Records copied under their stripes at a time.
const GROUP: usize = 64;
/// A batch for a middle tier whose range is leased is halved at most this often to find parts that are free.
const SPLITS: u32 = 3;

/// Runs until the store closes. Promoters take turns at the queue, and one of them `tunes` the thresholds.
pub(crate) fn run_promoter(mover: &Mover, tunes: bool) {
    let clock = &*mover.storage.environment.clock;
    let (mut tuned_at, mut reads_then) = (clock.monotonic(), 0);
    while !mover.storage.is_closing() {
        if mover.placer.heat.placement.queue.wait(TUNE_EVERY) {
            clock.sleep(LINGER);
            match mover.promote_queued() {
                Ok(_) | Err(EngineError::Cancelled | EngineError::StorageFailed { .. }) => {}
                Err(error) => tracing::warn!(error = %chain(&error), "cannot promote a batch of records"),
            }
        }
        let (now, reads) = (clock.monotonic(), mover.storage.stats.reads.sum() + mover.reader.row_cache.hits());
        if tunes && now.saturating_sub(tuned_at) >= if reads == reads_then { IDLE_TUNE_EVERY } else { TUNE_EVERY } {
            (tuned_at, reads_then) = (now, reads);
            mover.placer.tune_placement();
        }
    }
}

impl Mover {
    /// Promotes what is queued now.
    pub(crate) fn promote_queued(&self) -> Result<Moved> {
        self.promote_admitted(self.placer.heat.placement.queue.take())
    }

    /// Copies records to their tiers. A record for a tier without room is dropped: its next read offers it again.
    pub(super) fn promote_admitted(&self, mut records: Vec<Admitted>) -> Result<Moved> {
        records.retain(|record| record.to >= self.placer.heat.placement.rules.bounds(&record.key).fastest);
        // The latest offer of a key wins: a write may have invalidated an earlier one.
        records.reverse();
        records.sort_by(|one, other| (one.to, &one.key).cmp(&(other.to, &other.key)));
        records.dedup_by(|one, other| (one.to, &one.key) == (other.to, &other.key));
        let mut moved = Moved::default();
        while let Some(to) = records.last().map(|record| record.to) {
            let batch = records.split_off(records.partition_point(|record| record.to < to));
            if self.takes_promotions(to) {
                moved += self.promote_batch(to, batch)?;
            }
        }
        Ok(moved)
    }

    pub(super) fn takes_promotions(&self, tier: usize) -> bool {
        !self.placer.policy.load().paused
            && self.storage.accepts_moves(tier)
            && self.capacity.occupancy(tier).takes_promotions()
    }

    fn promote_batch(&self, to: usize, batch: Vec<Admitted>) -> Result<Moved> {
        let cancel = Cancel::default();
        let interrupts = Interrupts { cancel: &cancel, lease: None };
        let mut rising = Vec::with_capacity(batch.len());
        let (mut moved, mut bytes) = (Moved::default(), 0);
        let last = batch.len();
        for (number, Admitted { key, read, to: _ }) in (1..).zip(batch) {
            let found = match read {
                Some(read) => Some(Rising::of_read(&key, read)),
                None => self.storage.check_open().and_then(|()| self.look_up_under(to, &key))?,
            };
            bytes += found.as_ref().map_or(0, Rising::bytes);
            rising.extend(found);
            // The fastest tier is written under stripes, a slower one under a lease.
            let is_full = bytes >= self.chunk_bytes || (to == 0 && rising.len() == GROUP);
            if !rising.is_empty() && (is_full || number == last) {
                self.throttle(to, std::mem::take(&mut bytes), self.policy_pace(), &interrupts)?;
                let group = std::mem::take(&mut rising);
                moved += if to == 0 {
                    self.raise_for(MoveReason::Promote, group)?
                } else {
                    self.raise_where_free(to, &group, SPLITS)?
                };
            }
        }
        Ok(moved)
    }

    /// Copies records, in key order, to a middle tier wherever no other move holds their range.
    fn raise_where_free(&self, to: usize, rising: &[Rising], splits: u32) -> Result<Moved> {
        let (Some(first), Some(last)) = (rising.first(), rising.last()) else { return Ok(Moved::default()) };
        let range = KeyRange::single(first.key()).hull(&KeyRange::single(last.key()));
        let lease = self.locks.leases.acquire(&self.storage.database, &range, Holder::Mover, Duration::ZERO);
        match lease.and_then(|lease| self.raise_to_middle(&lease, to, rising)) {
            Err(EngineError::RangeHeld { .. }) if splits > 0 && rising.len() > 1 => {
                let (left, right) = rising.split_at(rising.len() / 2);
                let mut moved = self.raise_where_free(to, left, splits - 1)?;
                moved += self.raise_where_free(to, right, splits - 1)?;
                Ok(moved)
            }
            Err(EngineError::RangeHeld { .. } | EngineError::LeaseLost { .. }) => Ok(Moved::default()),
            moved => moved,
        }
    }
}
