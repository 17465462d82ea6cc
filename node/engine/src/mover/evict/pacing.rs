//! Compaction pacing: when RocksDB compacts a tier that evicts, and the tier below it.

use std::sync::atomic::Ordering;

use super::{Evictor, LARGEST_SEGMENT};
use crate::error::Result;
use crate::mover::Mover;
use crate::mover::levels::{self, Lull, SlowerTier};
use crate::mover::stream::FILE_BYTES;
use crate::placement::Occupancy;
use crate::rocks::{Compactions, Levels, last_level};

/// The base level of a large fastest tier is this many times its usual size.
const BASE_LEVEL_STRETCH: u64 = 4;

impl Evictor {
    /// In a flood, a fastest tier that one eviction can pass is compacted by its evictions alone.
    pub(super) fn pace_compactions(&mut self, mover: &Mover, occupancy: &Occupancy, in_flood: bool) -> Result<()> {
        let is_small = occupancy.capacity <= LARGEST_SEGMENT;
        let evicts = (self.has_filled || in_flood) && self.stuck.is_none() && !mover.placer.policy.load().paused;
        let (database, now) = (&mover.storage.database, mover.storage.environment.clock.monotonic());
        if in_flood {
            self.flooded_at = now;
        }
        let awaits_flood = evicts && is_small && !in_flood && database.is_manual(0) && {
            let hot_bytes: u64 = last_level(&database.files(0)?).map(|file| file.bytes).sum();
            let lull = Lull {
                length: now.saturating_sub(self.flooded_at),
                is_read: !self.mix.is_mostly_writes(),
                level0_files: database.level0_files(0),
                hot_share: hot_bytes as f64 / occupancy.capacity as f64,
            };
            lull.defers_compactions()
        };
        mover.capacity.awaits_flood.store(awaits_flood, Ordering::Relaxed);
        let compactions = if !evicts {
            Compactions::Usual
        } else if awaits_flood || (in_flood && is_small) {
            Compactions::Manual
        } else {
            let largest = if is_small { u64::MAX } else { database.usual_base_bytes(0) * BASE_LEVEL_STRETCH };
            Compactions::Batched(levels::fastest(occupancy.flood_mark().min(largest)))
        };
        self.was_manual &= compactions == Compactions::Manual;
        database.set_compactions(0, compactions)
    }

    /// The next tier collects several evictions for one compaction.
    pub(super) fn pace_compactions_below(&mut self, mover: &Mover, occupancy: &Occupancy) -> Result<()> {
        let (database, next) = (&mover.storage.database, self.tier + 1);
        let (below, is_slowest) = (mover.capacity.occupancy(next), next + 1 == mover.storage.tiers.len());
        let seeks = if is_slowest { self.imported.observe(mover)? } else { 0 };
        let extra_files = database.level0_files(next).checked_sub(Levels::USUAL.level0_files);
        self.extra_seeks = extra_files.map_or(0, |files| self.extra_seeks + files * seeks);
        if !self.has_filled && below.used < FILE_BYTES && !self.imported.are_unmerged() && !database.is_batching(next) {
            return Ok(());
        }
        let tier = SlowerTier {
            is_slowest,
            stored_bytes: below.used,
            level0_bytes: database.level_bytes(next, 0),
            room_bytes: below.room(),
            file_bytes: occupancy.flood_mark().min(FILE_BYTES),
            imported_file_bytes: self.imported.are_unmerged().then(|| database.max_wal_bytes()),
            overwrite_share: database.overwrite_share(next),
            extra_seeks: if self.imported.are_due() { u64::MAX } else { self.extra_seeks },
        };
        if is_slowest {
            mover.storage.extra_level0_files.store(tier.extra_files(), Ordering::Relaxed);
            let backlog = mover.storage.backlog(next);
            database.enlarge_filters(next, backlog.pending_bytes == 0 && tier.collects_import(backlog.level0_files))?;
        }
        database.set_compactions(next, Compactions::Batched(tier.levels()))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn automatic_compactions_stay_on_in_a_flood_while_tiering_is_paused() {
        let folder = tempfile::tempdir().unwrap();
        let engine = crate::mover::race_test::open(folder.path(), 2);
        let mover = engine.mover();
        let small = Occupancy { capacity: LARGEST_SEGMENT, ..mover.capacity.occupancy(0) };
        for paused in [false, true] {
            engine.set_policy(&crate::classify::Policy { paused, ..Default::default() }).unwrap();
            Evictor::new(0).pace_compactions(mover, &small, true).unwrap();
            assert_eq!(mover.storage.database.is_manual(0), !paused);
        }
    }
}
