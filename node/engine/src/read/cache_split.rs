//! Divides memory between the block caches and the row cache.
//!
//! A row holds a hot record without its cold neighbours, and stays cached through overwrites and compactions. So a full row cache
//! takes the memory that indexes and filters leave in the block caches. Point reads still fill the block caches: a read that does
//! not would never bring an evicted index or filter back.

use super::Reader;
use crate::options::EngineOptions;
use crate::tuning::Tuning;

/// The block caches keep half of their share, and this many times the size of their indexes and filters. The fastest tier
/// needs more: its files are small, so many data blocks pass through the cache between two reads of one index.
const METADATA_HEADROOM: [u64; 2] = [5, 2];
/// An estimate of the filter bits of a record.
const FILTER_BITS: u64 = 11;
/// Estimates of the bytes of files that one byte of index covers: in the fastest tier, and in the others.
const BYTES_PER_INDEX_BYTE: [u64; 2] = [400, 800];

/// The shares of both caches, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CacheSplit {
    pub(crate) rows: u64,
    pub(crate) blocks: u64,
    /// The slower tiers' part of `blocks`.
    slower_blocks: u64,
    /// Whether the options state the size of either cache.
    is_fixed: bool,
    /// Whether the row cache is sized from outside.
    is_elastic: bool,
}

/// The bytes that a block cache could hold of its tiers.
#[derive(Clone, Copy, Default)]
struct Demand {
    data: u64,
    /// Indexes and filters, with their headroom.
    metadata: u64,
}

impl CacheSplit {
    pub(crate) fn new(options: &EngineOptions, tuning: &Tuning, [fastest_blocks, slower_blocks]: [u64; 2]) -> Self {
        let blocks = fastest_blocks + slower_blocks;
        let stated_blocks: u64 = options.tiers.iter().map(|tier| tier.profile.cache_bytes).sum();
        Self {
            rows: options.row_cache_bytes.unwrap_or(options.memory_bytes / 10),
            blocks,
            slower_blocks,
            is_fixed: options.row_cache_bytes.is_some() || stated_blocks <= blocks,
            is_elastic: tuning.is_elastic,
        }
    }

    /// The bytes that the block caches can give to rows.
    fn spare_blocks(self, metadata: u64) -> u64 {
        if self.is_fixed { 0 } else { self.blocks.saturating_sub(metadata).min(self.blocks / 2) }
    }

    /// Divides `blocks` between the fastest tier and the others. The slower tiers get room for their indexes and filters, and
    /// whatever the fastest one has no data for.
    fn block_capacities(self, blocks: u64, [fastest, slower]: [Demand; 2]) -> [u64; 2] {
        if self.slower_blocks == 0 {
            return [blocks, 0];
        }
        let share = if slower.data < fastest.data / 2 { self.slower_blocks / 4 } else { self.slower_blocks };
        let unneeded = blocks.saturating_sub(2 * fastest.data);
        let slower = share.max(slower.metadata).max(unneeded).min(blocks - blocks / 4);
        [blocks - slower, slower]
    }
}

impl Reader {
    /// Fits the caches to the store's current size. A block cache that shrinks evicts at its next inserts.
    pub(crate) fn fit_caches(&self) {
        let (database, split) = (&self.storage.database, self.cache_split);
        let mut demands = [Demand::default(); 2];
        for tier in 0..self.storage.tiers.len() {
            let cache = usize::from(tier > 0);
            let data = if tier == 0 { database.raw_file_bytes(0) } else { database.file_bytes(tier) };
            let filters = database.estimated_keys(tier) * FILTER_BITS / 8;
            demands[cache].data += data;
            demands[cache].metadata += (filters + data / BYTES_PER_INDEX_BYTE[cache]) * METADATA_HEADROOM[cache];
        }
        let spare = split.spare_blocks(demands[0].metadata + demands[1].metadata);
        if !split.is_elastic {
            self.row_cache.set_capacity(split.rows + spare);
        }
        let unused = self.row_cache.capacity_bytes().saturating_sub(self.row_cache.used_bytes());
        database.caches.set_capacities(split.block_capacities(split.blocks - spare.saturating_sub(unused), demands));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPLIT: CacheSplit =
        CacheSplit { rows: 0, blocks: 100, slower_blocks: 20, is_fixed: false, is_elastic: false };

    fn demands(fastest_data: u64, metadata: u64) -> [Demand; 2] {
        [Demand { data: fastest_data, metadata: 0 }, Demand { data: 1000 * metadata, metadata }]
    }

    #[test]
    fn slower_tiers_get_room_for_their_metadata_and_what_the_fastest_does_not_need() {
        let capacities = [(1000, 0), (1000, 1), (1000, 40), (1000, 1000), (25, 1)]
            .map(|(fastest, metadata)| SPLIT.block_capacities(100, demands(fastest, metadata)));
        assert_eq!(capacities, [[95, 5], [80, 20], [60, 40], [25, 75], [50, 50]]);
        let single_tier = CacheSplit { slower_blocks: 0, ..SPLIT };
        assert_eq!(single_tier.block_capacities(100, demands(0, 0)), [100, 0]);
    }

    #[test]
    fn rows_borrow_only_what_indexes_and_filters_leave() {
        assert_eq!([0, 80, 400].map(|metadata| SPLIT.spare_blocks(metadata)), [50, 20, 0]);
        assert_eq!(CacheSplit { is_fixed: true, ..SPLIT }.spare_blocks(0), 0);
    }
}
