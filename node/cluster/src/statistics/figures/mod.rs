//! What the shards here hold and how they are used, as figures for whoever balances the fleet. Services tell of every request
//! (`usage`); rates and sizes are worked out now and then, in the background. All of it is estimated, none of it is kept over a
//! restart.

mod compat;
mod key_groups;
mod rate;
mod usage;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_engine::{Engine, EngineError, KeyRange, RangeSize, chain};
use thermocline_shard::host::Resident;
use thermocline_shard::{ReplicaId, Role, ShardId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::compat::Named;
use self::key_groups::align;
use self::usage::Usage;
use crate::replication::NodeHost;

/// Between two looks at the counters.
const COUNTED_EVERY: Duration = Duration::from_secs(1);
/// Between two estimates of sizes, in looks at the counters.
const SIZED_EVERY: u64 = 4;
/// After sizing all shards, the next round waits for this many times as long, up to a limit. Estimates may read indexes from disks.
const SIZING_REST: u32 = 10;
const LONGEST_SIZING_REST: Duration = Duration::from_secs(60);
/// Between two counts of hot and cold keys, in looks at the counters.
const KEYS_EVERY: u64 = 12;
/// The middle is looked for again once the size has changed by one part in so many ...
const MIDDLE_AGAIN: u64 = 8;
/// ... unless this share of the bytes is still before it. The search reads records, and overwrites change the size all the time.
const BALANCED: std::ops::RangeInclusive<f64> = 0.45..=0.55;
/// The middle of what is smaller is not looked for: no rule splits it for its size.
const LEAST_PARTED_BYTES: u64 = 512 << 10;

/// What a shard holds, and where it could be parted.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ShardSize {
    /// Bytes and records of this node's copy.
    pub size: RangeSize,
    /// Keys that would part it usefully.
    pub split_keys: Vec<SplitKey>,
    /// Those of them that divide keys which belong together, with the share of the requests that need both sides.
    #[doc(hidden)]
    pub divided_loads: BTreeMap<Bytes, f64>,
}

/// A key that a shard could be split at.
#[derive(Debug, Clone, PartialEq)]
pub struct SplitKey {
    /// The first key of the right part.
    pub key: Bytes,
    /// The share of the requests before it, 0 to 1.
    pub load_left: f64,
    /// The share of the bytes before it, 0 to 1.
    pub bytes_left: f64,
}

/// The figures of a node's shards.
#[derive(Debug, Default)]
pub struct Figures {
    /// Looked up for each request, changed for each shard.
    used: ArcSwap<BTreeMap<ShardId, Arc<Usage>>>,
    /// Keys of the write requests that were answered as leader, without the cluster's own records.
    client_writes: AtomicU64,
    spilled_reads: AtomicU64,
    sized: Mutex<BTreeMap<ReplicaId, Sized>>,
    hot_keys: Mutex<BTreeMap<ReplicaId, u64>>,
    cold_keys: Mutex<BTreeMap<ReplicaId, u64>>,
}

/// What was estimated, and of which keys: a split makes it worthless.
#[derive(Debug, Clone)]
struct Sized {
    range: KeyRange,
    found: ShardSize,
    /// The key that halves the bytes, and how many there were when it was looked for.
    middle: Option<(Bytes, u64)>,
    /// The bytes at the last search for the middle. A search that found none is not repeated while the shard is idle.
    searched_at: Option<u64>,
}

impl Figures {
    /// Counts a request from a zone that has read or written these keys of a shard.
    pub(crate) fn count_request<'a>(
        &self,
        shard: ShardId,
        writes: bool,
        keys: impl Iterator<Item = &'a [u8]>,
        zone: &[u8],
    ) {
        let count = match self.used.load().get(&shard) {
            Some(usage) => usage.note(keys, zone, writes),
            None => self.usage(shard).note(keys, zone, writes),
        };
        if writes && shard != ShardId::META {
            self.client_writes.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Keys that clients wrote or deleted in the shards that this node led, since the node started.
    pub fn client_writes(&self) -> u64 {
        self.client_writes.load(Ordering::Relaxed)
    }

    pub(crate) fn count_spilled_read(&self, shard: ShardId) {
        self.spilled_reads.fetch_add(1, Ordering::Relaxed);
        self.usage(shard).count_spilled_read();
    }

    /// A shard's spilled reads per second.
    #[doc(hidden)]
    pub fn spill_rate(&self, shard: ShardId) -> f64 {
        self.used.load().get(&shard).map(|usage| usage.spill_rate()).unwrap_or_default()
    }

    /// Records that other replicas have read for this node's leaders, since the node started.
    #[doc(hidden)]
    pub fn spilled_reads(&self) -> u64 {
        self.spilled_reads.load(Ordering::Relaxed)
    }

    /// Reads and writes a second that this node answered for a shard.
    pub fn rates(&self, shard: ShardId) -> (f64, f64) {
        self.used.load().get(&shard).map(|usage| usage.rates()).unwrap_or_default()
    }

    /// Of these, how many come from which zone, as far as clients say it.
    pub fn clients(&self, shard: ShardId) -> Vec<(String, f64)> {
        self.used.load().get(&shard).map(|usage| usage.clients()).unwrap_or_default()
    }

    /// What a replica here holds; nothing until that was estimated of the keys that it has now.
    pub fn size(&self, replica: ReplicaId, range: &KeyRange) -> ShardSize {
        let sized = self.sized.lock();
        sized.get(&replica).filter(|sized| sized.range == *range).map(|sized| sized.found.clone()).unwrap_or_default()
    }

    /// Keys of a replica here that are read so often that they belong to the fastest tier.
    pub fn hot_keys(&self, replica: ReplicaId) -> u64 {
        self.hot_keys.lock().get(&replica).copied().unwrap_or_default()
    }

    /// Keys of a replica here that belong to a slower tier, none of which takes them.
    pub fn cold_keys(&self, replica: ReplicaId) -> u64 {
        self.cold_keys.lock().get(&replica).copied().unwrap_or_default()
    }

    fn usage(&self, shard: ShardId) -> Arc<Usage> {
        if let Some(usage) = self.used.load().get(&shard) {
            return Arc::clone(usage);
        }
        let new = Arc::<Usage>::default();
        self.used.rcu(|used| {
            let mut used = BTreeMap::clone(used);
            used.entry(shard).or_insert_with(|| Arc::clone(&new));
            used
        });
        self.used.load().get(&shard).map_or(new, Arc::clone)
    }

    fn advance(&self, since: Duration) {
        self.used.load().values().for_each(|usage| usage.advance(since));
    }

    /// Forgets what is not here any more.
    fn retain(&self, residents: &[Arc<Resident<Engine>>]) {
        let shards: BTreeSet<ShardId> = residents.iter().map(|resident| resident.shard()).collect();
        let replicas: BTreeSet<ReplicaId> = residents.iter().map(|resident| resident.replica().id()).collect();
        if self.used.load().keys().any(|shard| !shards.contains(shard)) {
            self.used.rcu(|used| {
                let mut used = BTreeMap::clone(used);
                used.retain(|shard, _| shards.contains(shard));
                used
            });
        }
        self.sized.lock().retain(|replica, _| replicas.contains(replica));
    }

    /// Estimates what a replica holds; where it leads, also where it could be parted.
    fn look_at(&self, engine: &Engine, resident: &Resident<Engine>) -> Result<(), EngineError> {
        let Some(descriptor) = resident.descriptor() else { return Ok(()) };
        let (replica, range) = (resident.replica().id(), descriptor.range);
        let size = engine.range_size(&range)?;
        let bytes = size.bytes();
        let before = self.sized.lock().get(&replica).filter(|sized| sized.range == range).cloned();
        let (mut middle, mut searched_at) = before.map(|sized| (sized.middle, sized.searched_at)).unwrap_or_default();
        let (mut split_keys, mut divided_loads) = (Vec::new(), BTreeMap::new());
        if resident.replica().group().leads() {
            let share_before = |key: &[u8]| {
                let left = engine.range_size(&range.until_key(key))?.bytes();
                Ok::<_, EngineError>(left as f64 / bytes.max(left).max(1) as f64)
            };
            let stale = match &middle {
                Some((key, then)) => {
                    then.abs_diff(bytes) > then / MIDDLE_AGAIN && !BALANCED.contains(&share_before(key)?)
                }
                None => true,
            };
            if bytes >= LEAST_PARTED_BYTES && stale && searched_at != Some(bytes) {
                searched_at = Some(bytes);
                middle = match engine.middle_key(&range) {
                    // A shard with a lost range still has a size.
                    Err(EngineError::Corrupt { .. }) => middle,
                    found => found?.map(|key| align(key, &range, share_before)).transpose()?.map(|key| (key, bytes)),
                };
            }
            let usage = self.usage(resident.shard());
            let load_before = |key: &[u8]| usage.share_before(key, &range);
            let halves_load =
                usage.middle(&range).map(|key| align(key, &range, |key| Ok::<_, EngineError>(load_before(key))));
            let middles = middle.as_ref().map(|(key, _)| key.clone()).into_iter().chain(halves_load.transpose()?);
            let mut groups = usage.key_groups.lock();
            groups.update(resident.ledger().take_script_ranges(), usage.requests());
            for key in BTreeSet::from_iter(middles.flat_map(|key| groups.candidates(&key, &range))) {
                divided_loads.extend(groups.divided_load(&key).map(|load| (key.clone(), load)));
                split_keys.push(SplitKey { load_left: load_before(&key), bytes_left: share_before(&key)?, key });
            }
        }
        let found = ShardSize { size, split_keys, divided_loads };
        self.sized.lock().insert(replica, Sized { range, found, middle, searched_at });
        Ok(())
    }
}

/// Works the figures out until the token is cancelled.
pub async fn measure(host: Arc<NodeHost>, figures: Arc<Figures>, stop: CancellationToken) {
    let mut looked = Instant::now();
    let (mut rests_until, mut are_counts_due) = (looked, false);
    for round in 1_u64.. {
        if stop.run_until_cancelled(tokio::time::sleep(COUNTED_EVERY)).await.is_none() {
            return;
        }
        figures.advance(looked.elapsed());
        looked = Instant::now();
        are_counts_due |= round.is_multiple_of(KEYS_EVERY);
        if round.is_multiple_of(SIZED_EVERY) && looked >= rests_until {
            let (host, figures) = (Arc::clone(&host), Arc::clone(&figures));
            let counts = std::mem::take(&mut are_counts_due);
            if tokio::task::spawn_blocking(move || size_all(&host, &figures, counts)).await.is_err() {
                return;
            }
            rests_until = Instant::now() + (looked.elapsed() * SIZING_REST).min(LONGEST_SIZING_REST);
        }
    }
}

fn size_all(host: &NodeHost, figures: &Figures, counts: bool) {
    let mut residents = host.all();
    figures.retain(&residents);
    residents.retain(|resident| resident.replica().role() == Role::Data);
    if counts {
        let ranges =
            residents.iter().filter_map(|resident| Some((resident.replica().id(), resident.descriptor()?.range)));
        let (replicas, ranges): (Vec<ReplicaId>, Vec<KeyRange>) = ranges.unzip();
        *figures.hot_keys.lock() = replicas.iter().copied().zip(host.store().hot_keys(&ranges)).collect();
        match host.store().cold_keys(&ranges) {
            Ok(counts) => *figures.cold_keys.lock() = replicas.into_iter().zip(counts).collect(),
            Err(error) => tracing::debug!(error = chain(&error), "cold keys cannot be counted now"),
        }
    }
    for resident in &residents {
        if let Err(error) = figures.look_at(host.store(), resident) {
            tracing::debug!(
                shard = resident.shard().0,
                error = chain(&error),
                "what a shard holds cannot be estimated now"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_writes_count_keys_without_reads_and_without_the_meta_shard() {
        let figures = Figures::default();
        let keys = |count| std::iter::repeat_n(&b"key"[..], count);
        figures.used(ShardId(1), true, figures.name(keys(3), &Bytes::new()));
        figures.count_request(ShardId(2), true, keys(1), b"");
        figures.count_request(ShardId(1), false, keys(10), b"");
        figures.count_request(ShardId::META, true, keys(100), b"");
        assert_eq!(figures.client_writes(), 4);
    }
}
