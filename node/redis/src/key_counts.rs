//! The key counts of `INFO`. Counting scans all keys, and many clients send `INFO` whenever they connect. A node therefore runs one
//! count at a time in the background, and pauses after a long one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::keyspace::{PAGE_RECORDS, Walk};
use crate::{Failure, Frontend};

/// A count that takes longer than this is followed by a pause of [`PAUSE_FACTOR`] times its duration.
const SHORT_COUNT: Duration = Duration::from_millis(100);
const PAUSE_FACTOR: u32 = 20;

#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) keys: u64,
    pub(crate) expiring: u64,
    total_ttl_ms: u128,
}

impl Counts {
    pub(crate) fn average_ttl_ms(&self) -> u128 {
        self.total_ttl_ms / u128::from(self.expiring.max(1))
    }
}

/// The counts of the databases that have keys.
pub(crate) type Databases = BTreeMap<u8, Counts>;

#[derive(Default)]
pub(crate) struct KeyCounts {
    /// Requests from before this time get the latest result. The running count holds the lock.
    valid_until: Arc<tokio::sync::Mutex<Option<Instant>>>,
    latest: Mutex<Databases>,
}

impl Frontend {
    /// Current counts if they are ready within `wait`, and otherwise the latest ones.
    pub(crate) async fn key_counts(self: &Arc<Self>, wait: Duration) -> Databases {
        let _ = timeout(wait, Arc::clone(self).refresh_key_counts(Instant::now())).await;
        self.key_counts.latest.lock().clone()
    }

    async fn refresh_key_counts(self: Arc<Self>, requested: Instant) {
        let mut valid_until = Arc::clone(&self.key_counts.valid_until).lock_owned().await;
        if valid_until.is_some_and(|until| requested < until) {
            return;
        }
        let count = async move {
            let started = Instant::now();
            let counted = self.count_keys().await.map(|databases| *self.key_counts.latest.lock() = databases);
            let took = started.elapsed();
            *valid_until = Some(match counted {
                Ok(()) if took <= SHORT_COUNT => started,
                Ok(()) => Instant::now() + took * PAUSE_FACTOR,
                // Most of that time was probably a wait for an unavailable shard.
                Err(_) => Instant::now() + took,
            });
        };
        // A task of its own goes on when the client stops waiting.
        let _ = tokio::spawn(count).await;
    }

    async fn count_keys(&self) -> Result<Databases, Failure> {
        let (mut walk, mut databases) = (Walk::all_databases(), Databases::new());
        while let Some(page) = walk.page(&*self.storage, PAGE_RECORDS).await? {
            let now_ms = self.host.now_ms();
            for key in page {
                let counts = databases.entry(key.database).or_default();
                counts.keys += 1;
                counts.expiring += u64::from(key.expires_at_ms != 0);
                counts.total_ttl_ms += u128::from(key.expires_at_ms.saturating_sub(now_ms));
            }
        }
        Ok(databases)
    }
}
