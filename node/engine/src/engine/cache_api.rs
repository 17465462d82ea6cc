//! What the owner of a store needs to run it as a cache. The owner deletes the keys: the engine's own evictions only move records
//! to a slower tier.

use super::{Components, Engine};
use crate::error::Result;
use crate::mover::Reclaimer;
use crate::placement::ReadCounts;
use crate::range::KeyRange;

/// How full all tiers are together.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fill {
    /// Table files and write buffers, dead records included. The staged files of arriving replicas are not.
    pub used_bytes: u64,
    /// The tiers' sizes, or less where a device has less above its reserve.
    pub capacity_bytes: u64,
    /// The bytes of keys and values for each stored byte.
    pub compression_ratio: f64,
    /// The bytes of the keys and values that were written while the [`ReadCounts`] were enabled.
    pub written_bytes: u64,
}

#[doc(hidden)]
impl Engine {
    /// The read counts across all tiers.
    #[must_use]
    pub fn read_counts(&self) -> &ReadCounts {
        &self.components.placer.heat.placement.read_counts
    }

    /// A key's count. Until the counts first age, tier placement vouches for reads from before they were enabled. Does no I/O.
    #[must_use]
    pub fn read_count(&self, key: &[u8]) -> u8 {
        let (placement, counts) = (&self.components.placer.heat.placement, self.read_counts());
        counts.get(key).max(u8::from(counts.halvings() == 0 && placement.count(0, key) > 0))
    }

    /// Measures the tiers. Takes RocksDB's mutex.
    #[must_use]
    pub fn fill(&self) -> Fill {
        let storage = &self.components.storage;
        let (mut used_bytes, mut capacity_bytes, mut raw_bytes) = (0, 0_u64, 0.0);
        for (tier, state) in storage.tiers.iter().enumerate() {
            let used = storage.database.tier_bytes(tier);
            let usable = storage.space.usable(tier, state.settings().size_bytes, used);
            used_bytes += used;
            capacity_bytes = capacity_bytes.saturating_add(if state.is_leaving() { used } else { usable });
            raw_bytes += used as f64 * storage.database.compression_ratio(tier);
        }
        let compression_ratio = (raw_bytes / used_bytes.max(1) as f64).max(1.0);
        Fill { used_bytes, capacity_bytes, compression_ratio, written_bytes: self.read_counts().written_bytes() }
    }

    /// RocksDB's number of the latest write.
    #[must_use]
    pub fn sequence_number(&self) -> u64 {
        self.components.storage.database.raw().latest_sequence_number()
    }

    /// Whether an open snapshot keeps records that the writes up to a [`sequence_number`](Self::sequence_number) have superseded.
    #[must_use]
    pub fn has_snapshot_before(&self, sequence_number: u64) -> bool {
        self.components.storage.database.has_snapshot_from(sequence_number.saturating_sub(1))
    }

    /// Spills the held snapshots, so that compactions drop dead records again. Large ones are spilled in the background.
    pub fn detach_snapshots(&self) {
        self.components.reader.held_snapshots.detach();
    }

    /// Ends the scans, exports and backups whose snapshots cannot be spilled.
    pub fn expire_undetachable_snapshots(&self) {
        self.components.reader.held_snapshots.expire_undetachable();
    }

    /// As [`reclaim`](Self::reclaim) for ascending ranges, however few of their records are dead. Returns `false` if a tier move or
    /// a full device has kept it from a part.
    ///
    /// # Errors
    /// When a tier cannot be read or written.
    pub fn reclaim_thoroughly(&self, ranges: &[KeyRange]) -> Result<bool> {
        let Components { storage, mover, .. } = &*self.components;
        mover.reclaim_dead_ranges()?;
        let is_complete = Reclaimer::new(mover).run_thoroughly(ranges)?;
        storage.refresh_space();
        Ok(is_complete)
    }
}
