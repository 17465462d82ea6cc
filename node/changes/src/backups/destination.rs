//! Counts, measures and deletes the keys that a restore writes to, whether or not they are fenced.

use futures::future::BoxFuture;
use thermocline_engine::KeyRange;
use thermocline_kv::restore_fence::{bypass, stored_ranges};
use thermocline_kv::{ErrorKind, Result, Store, limits};
use thermocline_proto::v1::{CountKeysResponse, DescribeKeysResponse, RestoredKeys};
use thermocline_proto::{FIRST_OWN_KEY, MAX_KEY_BYTES};
use thermocline_structures::keys;
use thermocline_structures::rdb::Libraries;

use super::{Backups, prefix};
use crate::calls::blocking;

const MAX_RANGES: usize = 16;
const MAX_COUNT: u64 = 10_000;

pub(super) fn check(keys: &RestoredKeys) -> Result<()> {
    limits::at_most("prefix", "bytes", keys.prefix.len(), MAX_KEY_BYTES)?;
    limits::at_most("ranges", "entries", keys.ranges.len(), MAX_RANGES)?;
    if !keys.prefix.is_empty() && !keys.ranges.is_empty() {
        return Err(ErrorKind::Invalid.error("specify either a prefix or ranges, not both"));
    }
    for range in &keys.ranges {
        limits::at_most("a bound", "bytes", range.start.len().max(range.end.len()), MAX_KEY_BYTES)?;
        if range.start >= range.end || range.end > FIRST_OWN_KEY {
            return Err(ErrorKind::Invalid.error("a range must end after its start, and at FF FF or before"));
        }
    }
    Ok(())
}

/// Stops at `limit`. The function libraries count as one key. Cached scripts and settings do not count.
pub(super) async fn count(store: &Store, keys: &RestoredKeys, limit: u64) -> Result<u64> {
    let (ranges, libraries) = (stored_ranges(keys), Libraries::key());
    let found = bypass(Box::pin(prefix::count(store, keys.prefix.as_bytes(), &ranges, limit))).await?;
    let has_libraries = found < limit
        && ranges.iter().any(|range| range.contains(&libraries))
        && bypass(Box::pin(store.peek(libraries))).await?.is_some();
    Ok(found + u64::from(has_libraries))
}

pub(super) async fn delete(store: &Store, keys: &RestoredKeys) -> Result<()> {
    if keys.ranges.is_empty() {
        return bypass(Box::pin(prefix::delete(store, keys.prefix.as_bytes()))).await;
    }
    for range in &keys.ranges {
        bypass(Box::pin(store.delete_range(&range.start, &range.end))).await?;
    }
    Ok(())
}

impl Backups {
    #[inline(never)]
    pub fn count_keys<'a>(&'a self, restored: &'a RestoredKeys) -> BoxFuture<'a, Result<CountKeysResponse>> {
        Box::pin(async move {
            check(restored)?;
            let keys = count(&self.store, restored, MAX_COUNT).await?;
            Ok(CountKeysResponse { keys, truncated: keys == MAX_COUNT })
        })
    }

    /// This node's part of the keys.
    #[inline(never)]
    pub fn describe_keys<'a>(&'a self, restored: &'a RestoredKeys) -> BoxFuture<'a, Result<DescribeKeysResponse>> {
        Box::pin(async move {
            check(restored)?;
            let mut ranges = stored_ranges(restored);
            let is_affected = |shard: &KeyRange| ranges.iter().any(|range| range.overlaps(shard));
            let mut shards = self.cluster.host.all();
            shards.retain(|resident| {
                resident.replica().leads() && resident.descriptor().is_some_and(|shard| is_affected(&shard.range))
            });
            let clock_ms = shards.iter().map(|resident| resident.ledger().clock_ms()).max();
            let future_clock_ms =
                clock_ms.filter(|clock_ms| self.cluster.clock.time().is_before(*clock_ms)).unwrap_or(0);
            // The hashed keys may belong to other prefixes.
            ranges.retain(|range| restored.prefix.is_empty() || !keys::is_hashed(range.start()));
            let engine = std::sync::Arc::clone(self.cluster.host.store());
            let bytes =
                blocking(move || ranges.iter().map(|range| engine.range_size(range).map(|size| size.bytes())).sum())
                    .await?;
            Ok(DescribeKeysResponse { bytes, future_clock_ms })
        })
    }
}
