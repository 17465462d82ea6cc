//! Reads ranges of this node's records. The crates above open no snapshot or iterator, and keep only their flow control (ADR 0048).
//!
//! | View | Records | For |
//! |---|---|---|
//! | `client` | Those that clients see | Scans, and collections in commands across shards |
//! | `typed` | Strings and whole collections | Exports |
//! | `stored` | As the engine has them | Backups, the feed, the archive and clock resets |
//! | `survey` | Expired records and orphaned elements | Expiry and restores |
//! | `candidates` | Whole keys with their sizes | Key eviction |
//!
//! All but the first are bulk reads: they add no heat, and yield a slow device to clients. [`counts`] reads a bounded sample on the
//! thread of its caller, which paces it.

mod candidates;
mod client;
pub mod counts;
mod stored;
mod survey;
mod typed;

use std::sync::Arc;

use thermocline_engine::{Engine, EngineError, KeyRange, chain};
use thermocline_shard::host::{Consistency, ReadError, Resident};
use tokio::time::{Duration, Instant};

pub use self::candidates::{Candidate, CandidatePage};
pub use self::client::{Chunk, ChunkEnd, Chunks, ClientScan, size_of_record};
pub use self::stored::StoredPages;
pub use self::survey::{SWEEP_WEIGHT, Survey};
pub use self::typed::{COLLECTION_TYPES, TYPED_PAGE_BYTES, TypedPage, TypedPages};
use crate::admission::{AdmissionPool, until};
use crate::{ErrorKind, Result};

/// A client waits for a count, so a step runs without its turn at a busy device after this long.
const COUNT_TURN_TIMEOUT: Duration = Duration::from_secs(2);

/// The engine's ranges behind the queues of its tiers. Cheap to clone.
#[derive(Clone)]
pub struct RangeReader {
    pub(crate) engine: Engine,
    pub(crate) pool: AdmissionPool,
}

impl RangeReader {
    /// A range read seeks in every tier, so it queues for this one.
    fn slowest_tier(&self) -> usize {
        self.engine.tier_count().saturating_sub(1)
    }

    /// Counts the first keys of a range exactly, as a step of a bulk read.
    pub(crate) async fn count(self, keys: KeyRange, now_ms: u64, deadline: Option<Instant>) -> Result<counts::Counted> {
        let (engine, start_by) = (self.engine.clone(), Some(Instant::now() + COUNT_TURN_TIMEOUT));
        let step = move || counts::count_step(&engine, &keys, now_ms);
        let counted = until(deadline, self.pool.run_bulk(self.slowest_tier(), start_by, step)).await;
        Ok(counted
            .ok_or_else(|| ErrorKind::DeadlineExceeded.error("the keys were not counted before the deadline"))???)
    }

    /// Runs one bounded step of a bulk read.
    async fn bulk<T: Send + 'static>(
        &self,
        step: impl FnOnce(&Engine) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T> {
        let engine = self.engine.clone();
        Ok(self.pool.run_bulk(self.slowest_tier(), None, move || step(&engine)).await??)
    }
}

/// Runs `read` with the shard's range and clock, once the replica is recent enough and no transaction locks `keys`. It is
/// `Unavailable` if the replica cannot serve them, or has changed by the end.
async fn confirmed<T, F: Future<Output = Result<T>>>(
    resident: &Arc<Resident<Engine>>,
    keys: &KeyRange,
    consistency: Consistency,
    read: impl FnOnce(KeyRange, u64) -> F,
) -> Result<T> {
    let unavailable = |error: ReadError| ErrorKind::Unavailable.error(chain(&error));
    let changed = || ErrorKind::Unavailable.error("the shard was split or merged during the read");
    let reading = resident.begin_read(keys, consistency).await.map_err(unavailable)?;
    let shard = resident.descriptor().filter(|shard| shard.range.covers(keys)).ok_or_else(changed)?;
    let found = read(shard.range, reading.clock_ms()).await;
    reading.confirm().map_err(unavailable)?;
    // The confirmation does not cover a part that has split off, and may have left this node.
    if resident.descriptor().is_some_and(|now| now.epoch == shard.epoch) { found } else { Err(changed()) }
}
