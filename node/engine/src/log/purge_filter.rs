//! A compaction filter that drops purged entries, so that old table files can be compacted without the newer files that hold
//! their range tombstones.

use std::sync::Arc;

use parking_lot::RwLock;
use rocksdb::{CompactionDecision, Options};

use super::request::KeyRange;

/// The key ranges that compactions drop, in ascending order.
#[derive(Clone, Default)]
pub(super) struct PurgeFilter(Arc<RwLock<Vec<KeyRange>>>);

impl PurgeFilter {
    /// Adds a filter without ranges to `options`.
    pub(super) fn install(options: &mut Options) -> Self {
        let filter = Self::default();
        let installed = filter.clone();
        options.set_compaction_filter("purged-entries", move |_: u32, key: &[u8], _: &[u8]| {
            if installed.covers(key) { CompactionDecision::Remove } else { CompactionDecision::Keep }
        });
        filter
    }

    /// Replaces the ranges. Their purges must be durable. A purged index never decreases, so an outdated range is harmless.
    pub(super) fn set(&self, mut ranges: Vec<KeyRange>) {
        ranges.sort_unstable_by(|left, right| left.from.cmp(&right.from));
        *self.0.write() = ranges;
    }

    fn covers(&self, key: &[u8]) -> bool {
        let ranges = self.0.read();
        let next = ranges.partition_point(|range| range.end.as_slice() <= key);
        ranges.get(next).is_some_and(|range| range.from.as_slice() <= key)
    }
}
