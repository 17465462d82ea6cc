//! Reading: point reads over the tiers, prefetch, scans at one snapshot.

pub(crate) mod cache_split;
pub(crate) mod elastic;
pub(crate) mod held;
mod in_flight;
pub(crate) mod merge;
mod multi;
pub(crate) mod part_readers;
pub(crate) mod point;
pub(crate) mod prefetch;
pub(crate) mod range_size;
#[cfg(test)]
mod readahead_test;
pub(crate) mod scan;
mod slab;

use std::sync::Arc;

use self::cache_split::CacheSplit;
use self::held::{HeldRanges, HeldSnapshots};
use self::in_flight::InFlight;
use self::part_readers::PartReaders;
use self::prefetch::Prefetch;
use crate::locks::Locks;
use crate::placer::Placer;
use crate::row_cache::RowCache;
use crate::storage::Storage;

/// The read path: point reads, snapshots and prefetch.
pub(crate) struct Reader {
    pub(crate) storage: Arc<Storage>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) held_snapshots: HeldSnapshots,
    pub(crate) placer: Arc<Placer>,
    pub(crate) row_cache: Arc<RowCache>,
    pub(crate) prefetch: Prefetch,
    pub(crate) part_readers: PartReaders,
    pub(crate) cache_split: CacheSplit,
    held_ranges: HeldRanges,
    in_flight: InFlight,
}

impl Reader {
    pub(crate) fn new(
        storage: &Arc<Storage>,
        locks: &Arc<Locks>,
        placer: &Arc<Placer>,
        row_cache: &Arc<RowCache>,
        cache_split: CacheSplit,
    ) -> Self {
        Self {
            storage: Arc::clone(storage),
            locks: Arc::clone(locks),
            held_snapshots: HeldSnapshots::default(),
            placer: Arc::clone(placer),
            row_cache: Arc::clone(row_cache),
            prefetch: Prefetch::default(),
            part_readers: PartReaders::new(std::thread::available_parallelism().map_or(1, usize::from)),
            cache_split,
            held_ranges: HeldRanges::default(),
            in_flight: InFlight::new(),
        }
    }
}
