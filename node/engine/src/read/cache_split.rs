//! Divides memory between the block caches and the row cache.
//!
//! A row holds a hot record without its cold neighbours, and stays cached through overwrites and compactions. A tenth of a small
//! node's memory holds few rows, so the row cache borrows from the block cache while indexes and filters leave room there.

use super::Reader;
use crate::options::EngineOptions;

/// The row cache borrows until it has this size ...
const AMPLE_ROW_BYTES: u64 = 64 << 20;
/// ... and leaves the block cache half of its size, and this many times the size of all indexes and filters.
const METADATA_HEADROOM: u64 = 4;
/// Estimates of the filter bytes of a record, and of the bytes of files that one byte of index covers.
const FILTER_BYTES: u64 = 2;
const BYTES_PER_INDEX_BYTE: u64 = 512;

/// The capacities of both caches, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CacheSplit {
    pub(crate) rows: u64,
    blocks: u64,
    /// The part of `blocks` that the slower tiers have at least.
    slower_blocks: u64,
    is_fixed: bool,
}

impl CacheSplit {
    /// The split before borrowing. It is fixed if the options state the size of either cache.
    pub(crate) fn new(options: &EngineOptions, [fastest_blocks, slower_blocks]: [u64; 2]) -> Self {
        let blocks = fastest_blocks + slower_blocks;
        let stated_blocks: u64 = options.tiers.iter().map(|tier| tier.profile.cache_bytes).sum();
        Self {
            rows: options.row_cache_bytes.unwrap_or(options.memory_bytes / 10),
            blocks,
            slower_blocks,
            is_fixed: options.row_cache_bytes.is_some() || stated_blocks <= blocks,
        }
    }

    /// The split for a store with so many records and bytes of files.
    fn fitted(self, records: u64, bytes: u64) -> Self {
        let metadata = metadata_bytes(records, bytes);
        let spare = self.blocks.saturating_sub(metadata * METADATA_HEADROOM).min(self.blocks / 2);
        let borrowed = if self.is_fixed { 0 } else { spare.min(AMPLE_ROW_BYTES.saturating_sub(self.rows)) };
        Self { rows: self.rows + borrowed, blocks: self.blocks - borrowed, ..self }
    }

    /// The block caches of the fastest tier and of the others. The slower tiers get room for their indexes and filters, and whatever
    /// the fastest one has no data for.
    fn block_capacities(self, fastest_bytes: u64, slower_metadata: u64) -> [u64; 2] {
        if self.slower_blocks == 0 {
            return [self.blocks, 0];
        }
        let unneeded = self.blocks.saturating_sub(2 * fastest_bytes);
        let wanted = self.slower_blocks.max(slower_metadata * METADATA_HEADROOM).max(unneeded);
        let slower = wanted.min(self.blocks - self.blocks / 4);
        [self.blocks - slower, slower]
    }
}

const fn metadata_bytes(records: u64, bytes: u64) -> u64 {
    records * FILTER_BYTES + bytes / BYTES_PER_INDEX_BYTE
}

impl Reader {
    /// Fits the caches to the store's current size. A cache that shrinks evicts at its next inserts.
    pub(crate) fn fit_caches(&self) {
        let totals = |first| {
            let (database, tiers) = (&self.storage.database, first..self.storage.tiers.len());
            let records = tiers.clone().map(|tier| database.property(tier, "rocksdb.estimate-num-keys")).sum();
            [records, tiers.map(|tier| database.file_bytes(tier)).sum()]
        };
        let ([records, bytes], [slower_records, slower_bytes]) = (totals(0), totals(1));
        let split = self.cache_split.fitted(records, bytes);
        self.row_cache.set_capacity(split.rows);
        let slower_metadata = metadata_bytes(slower_records, slower_bytes);
        self.storage
            .database
            .caches
            .set_capacities(split.block_capacities(self.storage.database.raw_file_bytes(0), slower_metadata));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slower_tiers_get_room_for_their_metadata_and_what_the_fastest_does_not_need() {
        let split = CacheSplit { rows: 0, blocks: 100, slower_blocks: 20, is_fixed: false };
        let capacities = [(1000, 1), (1000, 10), (1000, 1000), (25, 1)]
            .map(|(fastest, metadata)| split.block_capacities(fastest, metadata));
        assert_eq!(capacities, [[80, 20], [60, 40], [25, 75], [50, 50]]);
        assert_eq!(CacheSplit { slower_blocks: 0, ..split }.block_capacities(0, 0), [100, 0], "a single tier");
    }

    #[test]
    fn rows_borrow_only_what_indexes_and_filters_leave() {
        let small = CacheSplit { rows: 10 << 20, blocks: 32 << 20, slower_blocks: 0, is_fixed: false };
        let mib = |split: CacheSplit| (split.rows >> 20, split.blocks >> 20);
        assert_eq!(mib(small.fitted(1 << 20, 1 << 30)), (26, 16));
        assert_eq!(mib(small.fitted(2 << 20, 1 << 30)), (18, 24));
        assert_eq!(small.fitted(10 << 20, 10 << 30), small);
        for unchanged in [CacheSplit { is_fixed: true, ..small }, CacheSplit { rows: 64 << 20, ..small }] {
            assert_eq!(unchanged.fitted(0, 0), unchanged);
        }
    }
}
