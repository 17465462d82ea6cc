//! The key counts of `INFO`: exact for small databases, and from the shards' own counts for large ones.
//!
//! Many clients send `INFO` whenever they connect, so it lists at most one short page unless it names the section. A node runs one count
//! of each kind at a time in the background, and pauses after a slow one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::keyspace::{PAGE_RECORDS, Walk};
use crate::{Failure, Frontend, KeyCount};

/// A count that takes longer than this is followed by a pause of [`PAUSE_FACTOR`] times its duration.
const SHORT_COUNT: Duration = Duration::from_millis(250);
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The limits of one count.
struct Effort {
    /// The smallest databases are listed, as long as that is expected to read at most this much in all.
    records: u64,
    bytes: u64,
    /// Ends the listing of a database that has outgrown its estimate.
    pages: usize,
    /// The time for which a client waits for the result.
    wait: Duration,
}

/// By whether the client has named the section.
const EFFORTS: [Effort; 2] = [
    Effort { records: 256, bytes: 256 << 10, pages: 1, wait: Duration::from_millis(250) },
    Effort { records: 25_000, bytes: 32 << 20, pages: 32, wait: Duration::from_secs(1) },
];

impl KeyCount {
    pub(crate) fn average_ttl_ms(&self, now_ms: u64) -> u128 {
        (self.total_expiry_ms / u128::from(self.expiring.max(1))).saturating_sub(now_ms.into())
    }

    /// The records and bytes that a listing reads. It skips a collection's elements after a page of them.
    fn listing_cost(&self) -> (u64, u64) {
        let records = self.records.min(self.keys.saturating_mul(PAGE_RECORDS as u64));
        (records, self.bytes / self.records.max(1) * records)
    }
}

/// The counts of the databases that have keys.
pub(crate) type Databases = BTreeMap<u8, KeyCount>;

#[derive(Default)]
pub(crate) struct KeyCounts {
    /// For each effort: requests from before this time get the latest result. The running count holds the lock.
    valid_until: [Arc<tokio::sync::Mutex<Option<Instant>>>; EFFORTS.len()],
    latest: [Mutex<Databases>; EFFORTS.len()],
}

impl Frontend {
    /// Current counts if they are ready soon, and otherwise the latest ones.
    pub(crate) async fn key_counts(self: &Arc<Self>, is_thorough: bool) -> Databases {
        let kind = usize::from(is_thorough);
        let _ = timeout(EFFORTS[kind].wait, Arc::clone(self).refresh_key_counts(kind, Instant::now())).await;
        self.key_counts.latest[kind].lock().clone()
    }

    async fn refresh_key_counts(self: Arc<Self>, kind: usize, requested: Instant) {
        let mut valid_until = Arc::clone(&self.key_counts.valid_until[kind]).lock_owned().await;
        if valid_until.is_some_and(|until| requested < until) {
            return;
        }
        let count = async move {
            let started = Instant::now();
            let counted = self.count_keys(&EFFORTS[kind], &self.key_counts.latest[kind]).await;
            let took = started.elapsed();
            *valid_until = Some(match counted {
                Ok(()) if took <= SHORT_COUNT => started,
                Ok(()) => Instant::now() + (took * PAUSE_FACTOR).min(MAX_PAUSE),
                // Most of that time was probably a wait for an unavailable shard.
                Err(_) => Instant::now() + took,
            });
        };
        // A task of its own goes on when the client stops waiting.
        let _ = tokio::spawn(count).await;
    }

    async fn count_keys(&self, effort: &Effort, latest: &Mutex<Databases>) -> Result<(), Failure> {
        let mut estimates = self.peers.key_estimates().await;
        estimates.retain(|_, estimate| estimate.keys > 0);
        let mut databases = too_large_to_list(&estimates, effort);
        // These need not wait for a slow shard.
        latest.lock().extend(&databases);
        let mut walk = Walk::of_databases(|database| !databases.contains_key(&database));
        for _ in 0..effort.pages {
            let page = walk.page(&*self.storage, PAGE_RECORDS.min(effort.records as usize)).await;
            let Some(page) = page.inspect_err(|_| latest.lock().extend(&estimates))? else { break };
            for key in page {
                let count = databases.entry(key.database).or_default();
                count.keys += 1;
                count.expiring += u64::from(key.expires_at_ms != 0);
                count.total_expiry_ms += u128::from(key.expires_at_ms);
            }
        }
        if walk.position().is_some() {
            for (database, estimate) in estimates {
                if estimate.keys > databases.get(&database).map_or(0, |listed| listed.keys) {
                    databases.insert(database, estimate);
                }
            }
        }
        *latest.lock() = databases;
        Ok(())
    }
}

fn too_large_to_list(estimates: &Databases, effort: &Effort) -> Databases {
    let mut databases: Vec<_> = estimates.clone().into_iter().collect();
    databases.sort_by_key(|(_, estimate)| estimate.listing_cost());
    let (mut records_left, mut bytes_left, mut large) = (effort.records, effort.bytes, Databases::new());
    for (database, estimate) in databases {
        let (records, bytes) = estimate.listing_cost();
        if records <= records_left && bytes <= bytes_left {
            (records_left, bytes_left) = (records_left - records, bytes_left - bytes);
        } else {
            large.insert(database, estimate);
        }
    }
    large
}
