//! The public operations of placement: backpressure for servers, and placement across replicas.

use std::time::Duration;

use super::{Components, Engine};
use crate::error::Result;
use crate::mover::{HintCursor, HintDeltas, HintSource, HintValues, HintsLeft, Moved, Reclaimer, Step};
use crate::range::KeyRange;

impl Engine {
    /// Charges a write of so many bytes of keys and values to the write throttle, without blocking. Returns how long the caller
    /// is to wait before it goes on; after that it waits while [`is_write_stalled`](Self::is_write_stalled).
    ///
    /// For writes that reach the store through [`apply`](Self::apply), before they enter the replicated log.
    /// [`put`](Self::put) and [`write`](Self::write) wait by themselves. A write that only deletes need not ask.
    ///
    /// # Errors
    /// [`Full`](crate::EngineError::Full) when the fastest tier has reached its size and nothing can leave it.
    pub fn admit(&self, bytes: u64) -> Result<Duration> {
        self.components.capacity.write_delay(bytes)
    }

    /// Whether the fastest tier is at its limit and writers are to wait until eviction has made room.
    #[must_use]
    pub fn is_write_stalled(&self) -> bool {
        self.components.capacity.backpressure.is_stalled()
    }

    /// Announces that data is leaving the store for the next `relief`, during which writers are slowed instead of refused. A
    /// `remedy` that is not empty replaces the store's own in refusals. Does no I/O.
    #[doc(hidden)]
    pub fn advise_capacity(&self, relief: Duration, remedy: &str) {
        self.components
            .capacity
            .backpressure
            .advise(self.components.storage.environment.clock.monotonic().saturating_add(relief), remedy);
    }

    /// The error of a put, if the tiers are full or were in the last seconds. Does no I/O.
    #[doc(hidden)]
    #[must_use]
    pub fn recent_refusal(&self) -> Option<crate::EngineError> {
        self.components.capacity.recent_refusal()
    }

    /// The hot keys in the next page of a range's faster tiers, as a message for [`follow_placement`](Self::follow_placement) on
    /// another replica. A page is about 8 MiB of records and the message about 512 KiB at most. It is empty if the page has no
    /// hot key. After the last page the cursor begins again.
    ///
    /// # Errors
    /// When a tier cannot be read.
    pub fn placement_hints(&self, range: &KeyRange, cursor: &mut HintCursor) -> Result<Vec<u8>> {
        self.components.mover.placement_hints(range, cursor)
    }

    /// Promotes the keys that [`placement_hints`](Self::placement_hints) named on another replica. Reads each missing record
    /// from its slower tier, so a call may take seconds.
    ///
    /// # Errors
    /// When the message is damaged, a tier cannot be read, or storage fails.
    pub fn follow_placement(&self, hints: &[u8]) -> Result<()> {
        self.follow_hints(hints, HintSource::Local, Duration::MAX).map(drop)
    }

    /// As [`follow_placement`](Self::follow_placement), but starts no promotion after `budget`.
    #[doc(hidden)]
    pub fn follow_hints(&self, hints: &[u8], source: HintSource<'_>, budget: Duration) -> Result<HintsLeft> {
        self.components.mover.follow_hints(hints, source, budget)
    }

    /// The first page of the values that a follower wants. Call it after a read barrier of the range. Reads no slower tier than
    /// the hinted one.
    #[doc(hidden)]
    pub fn hint_values(&self, wanted: &[u8], range: &KeyRange) -> Result<HintValues> {
        self.components.mover.hint_values(wanted, range)
    }

    /// As [`placement_hints`](Self::placement_hints), but never wraps around: after the last page the cursor equals a new one.
    #[doc(hidden)]
    pub fn hint_page(&self, range: &KeyRange, cursor: &mut HintCursor) -> Result<Vec<u8>> {
        self.components.mover.hint_page(range, cursor)
    }

    /// The hints for keys that became hot or hotter since the last call. Drops those outside the ranges. Does no I/O.
    #[doc(hidden)]
    #[must_use]
    pub fn take_hint_deltas(&self, ranges: &[KeyRange]) -> HintDeltas {
        self.components.mover.take_hint_deltas(ranges)
    }

    /// Adds the hints that a follower skipped to the next deltas. Does no I/O.
    #[doc(hidden)]
    pub fn requeue_hints(&self, hints: &[u8]) -> Result<()> {
        self.components.mover.requeue_hints(hints)
    }

    /// Whether all records are in the fastest tier. Does no I/O, but takes RocksDB's mutex.
    #[doc(hidden)]
    #[must_use]
    pub fn is_all_fast(&self) -> bool {
        self.components.mover.is_empty_below(0)
    }

    /// How often the read counts of each faster tier have halved since the store opened.
    #[doc(hidden)]
    #[must_use]
    pub fn count_halvings(&self) -> Vec<u64> {
        self.components.placer.heat.placement.halvings()
    }

    /// Does now what the background threads do continually: promotes the records that reads have queued, evicts from tiers over
    /// their high watermark, and sets the promotion thresholds. For a store without
    /// [`background_moves`](crate::EngineOptions::background_moves).
    ///
    /// # Errors
    /// When a move fails; what was moved stays moved.
    pub fn place(&self) -> Result<Moved> {
        let Components { storage, placer, mover, .. } = &*self.components;
        let mut moved = mover.promote_queued()?;
        moved += mover.enforce_rules()?;
        for tier in 0..storage.tiers.len() - 1 {
            while let Step::Evicted(step) = mover.evict_once(tier)? {
                moved += step;
            }
        }
        placer.tune_placement();
        Ok(moved)
    }

    /// Gives back the space of deleted and overwritten records in every tier now. A background thread does so after writes.
    ///
    /// # Errors
    /// When a tier cannot be read or written.
    pub fn reclaim(&self) -> Result<()> {
        self.components.mover.reclaim_dead_ranges()?;
        Reclaimer::new(&self.components.mover).run()
    }

    /// As [`reclaim`](Self::reclaim) for one range, which it reads in every tier. It skips parts that a tier move holds.
    ///
    /// # Errors
    /// When a tier cannot be read or written.
    pub fn reclaim_range(&self, range: &KeyRange) -> Result<()> {
        Reclaimer::new(&self.components.mover).run_within(std::slice::from_ref(range)).map(drop)
    }
}
