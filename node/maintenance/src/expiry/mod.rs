//! The sweeper: each shard's leader deletes expired records, expired hash fields and orphaned collection elements, without client reads.
//!
//! Reads hide such records anyway, so a sweep only frees space. `schedule` picks a `segment`, the range reader surveys it, and the
//! deletes go through the shard's log, which checks each version and expiry again. While Redis keyspace notifications report
//! expiry, a segment is swept as soon as one of its records expires, and the sweep publishes the events.

pub(crate) mod fields;
mod passes;
mod schedule;
#[cfg(test)]
mod schedule_test;
mod segment;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prometheus::IntCounter;
use thermocline_cluster::Cluster;
use thermocline_engine::{Engine, KeyRange, WriteObserver, chain};
use thermocline_kv::range::Survey;
use thermocline_kv::{ErrorKind, KvError, Store};
use thermocline_redis::Frontend;
use thermocline_shard::host::Resident;
use tokio::time::sleep;

use self::passes::Passes;
use self::schedule::Schedule;
use self::segment::Segment;

const INTERVAL: Duration = Duration::from_secs(1);
/// The sweeper rests for this many times as long as it has read.
const REST: u32 = 4;
const SWEEPS_PER_TURN: u32 = 16;
/// A hash with more expired fields than fit into these batches waits for the next round.
const FIELD_BATCHES_PER_SWEEP: usize = 32;
const RETRY_MS: u64 = 10_000;

#[derive(Debug, thiserror::Error)]
enum SweepError {
    #[error("cannot read the records")]
    Read(#[source] KvError),
    #[error("cannot delete the records")]
    Reclaim(#[from] KvError),
}

#[derive(Debug, Clone)]
pub struct ExpiryMetrics {
    pub scanned: IntCounter,
    pub expired: IntCounter,
    pub expired_fields: IntCounter,
    pub orphaned: IntCounter,
    pub failures: IntCounter,
}

struct Sweeper {
    cluster: Arc<Cluster>,
    store: Arc<Store>,
    redis: Option<Arc<Frontend>>,
    schedule: Arc<Schedule>,
    metrics: ExpiryMetrics,
}

/// Sweeps the shards that this node leads, until the future is dropped.
#[inline(never)]
pub fn run(
    cluster: Arc<Cluster>,
    store: Arc<Store>,
    redis: Option<Arc<Frontend>>,
    metrics: ExpiryMetrics,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let schedule = Arc::new(Schedule::new());
        if let Err(error) = cluster.host.store().observe_writes(Arc::<Schedule>::clone(&schedule)) {
            tracing::error!(%error, "cannot start the expiry sweeper; expired records keep their space");
            return;
        }
        sweep_shards(Sweeper { cluster, store, redis, schedule, metrics }).await;
    })
}

async fn sweep_shards(sweeper: Sweeper) {
    let (mut clocks, mut passes) = (BTreeMap::new(), Passes::default());
    let started_ms = sweeper.cluster.host.now_millis();
    loop {
        if passes.is_empty() {
            sleep(INTERVAL).await;
        }
        let (earlier, mut visited) = (std::mem::take(&mut clocks), BTreeSet::new());
        let mut residents = sweeper.cluster.host.all();
        // Each start has another order, so that a node that restarts often still reaches every shard.
        residents.sort_by_key(|resident| resident.shard().0 ^ started_ms);
        for resident in residents {
            let (replica, clock_ms) = (resident.replica().id(), resident.ledger().clock_ms());
            // A shard without a clock has never had a record with attributes.
            if clock_ms != 0
                && let Some(descriptor) = resident.descriptor()
            {
                clocks.insert(replica, clock_ms);
                // After a reset, the shard's sweeps are still scheduled by its former clock.
                if earlier.get(&replica).is_some_and(|earlier_ms| *earlier_ms > clock_ms) {
                    sweeper.schedule.replaced(&descriptor.range);
                }
                Box::pin(sweeper.sweep_shard(&resident, &descriptor.range, &mut passes)).await;
                visited.insert(resident.shard());
            }
        }
        passes.retain(|shard| visited.contains(&shard));
    }
}

impl Sweeper {
    fn now_ms(&self, resident: &Resident<Engine>) -> u64 {
        self.cluster.host.now_millis().max(resident.ledger().clock_ms())
    }

    /// Gives a shard its turn in a round.
    async fn sweep_shard(&self, resident: &Arc<Resident<Engine>>, shard: &KeyRange, passes: &mut Passes) {
        self.schedule.split_at_bounds(shard);
        if !resident.replica().leads() {
            return passes.advance(resident.shard(), None);
        }
        let now_ms = self.now_ms(resident);
        // The setting is checked last, because an idle cluster should not read it.
        if self.schedule.has_expired(shard, now_ms) && self.redis.as_ref().is_some_and(Frontend::reports_expiry) {
            self.schedule.expedite(shard);
        }
        if let Some(rest) = passes.resume(resident.shard(), shard, self.schedule.is_urgent(shard, now_ms)) {
            passes.advance(resident.shard(), self.sweep_due(resident, shard, rest).await);
        }
    }

    /// Sweeps the first due segments of `rest`. Returns the range after them, or `None` at the end of the pass.
    async fn sweep_due(
        &self,
        resident: &Arc<Resident<Engine>>,
        shard: &KeyRange,
        mut rest: KeyRange,
    ) -> Option<KeyRange> {
        for _ in 0..SWEEPS_PER_TURN {
            let replica = resident.replica();
            if !replica.leads() || self.cluster.is_log_under_reserve() || replica.needs_full_follower() {
                return None;
            }
            let now_ms = self.now_ms(resident);
            let range = self.schedule.claim(&rest, now_ms)?;
            let (segment, unread) = match self.sweep(resident, shard, &range, now_ms).await {
                Ok(swept) => swept,
                Err(error) => {
                    self.report(resident, &error);
                    self.schedule.finish(shard, range.start(), None, Segment::due_at(now_ms.saturating_add(RETRY_MS)));
                    return None;
                }
            };
            self.schedule.finish(shard, range.start(), unread.as_deref(), segment);
            rest = shard.from_key(unread.as_deref().or_else(|| range.end()).filter(|next| shard.contains(next))?);
        }
        Some(rest)
    }

    /// Sweeps the start of a range. Returns the summary of that part, and the first key after it if the range has more.
    async fn sweep(
        &self,
        resident: &Arc<Resident<Engine>>,
        shard: &KeyRange,
        range: &KeyRange,
        now_ms: u64,
    ) -> Result<(Segment, Option<Bytes>), SweepError> {
        let survey =
            Box::pin(self.store.ranges().survey(resident, shard, range, now_ms)).await.map_err(SweepError::Read)?;
        sleep(survey.read_time * REST).await;
        self.metrics.scanned.inc_by(survey.records);
        survey.heads.iter().for_each(|head| self.schedule.watch(head));
        let mut segment = Segment::remaining(&survey, now_ms);
        if survey.is_incomplete {
            segment.sweep_by(now_ms.saturating_add(RETRY_MS));
        }
        let Survey { expired, orphans, trimmed, unread, emptied_hashes, due_hashes, .. } = survey;
        let (keys, orphaned): (Vec<_>, _) =
            (expired.iter().map(|(key, _)| key.clone()).collect(), orphans.len() + trimmed.len());
        Box::pin(self.store.reclaim(expired)).await?;
        self.metrics.expired.inc_by(keys.len() as u64);
        self.metrics.expired_fields.inc_by(emptied_hashes.values().sum());
        if let Some(redis) = self.redis.as_ref().filter(|_| !keys.is_empty()) {
            let (emptied, keys) = keys.into_iter().partition(|key| emptied_hashes.contains_key(key));
            Box::pin(redis.expired(keys)).await;
            Box::pin(redis.fields_expired(emptied)).await;
        }
        Box::pin(self.store.reclaim_orphans(orphans)).await?;
        Box::pin(self.store.reclaim(trimmed)).await?;
        self.metrics.orphaned.inc_by(orphaned as u64);
        if !Box::pin(self.reclaim_fields(&due_hashes)).await? {
            segment.sweep_by(now_ms);
        }
        Ok((segment, unread))
    }

    /// Returns whether these hashes have no expired field left.
    async fn reclaim_fields(&self, hashes: &[Bytes]) -> Result<bool, KvError> {
        let mut changed = BTreeSet::new();
        let count = |key: &Bytes, fields| {
            self.metrics.expired_fields.inc_by(fields);
            changed.insert(key.clone());
        };
        let result = fields::reclaim(&self.store, hashes, FIELD_BATCHES_PER_SWEEP, count).await;
        if let Some(redis) = &self.redis {
            redis.fields_expired(changed.into_iter().collect()).await;
        }
        result
    }

    fn report(&self, resident: &Resident<Engine>, error: &SweepError) {
        let (shard, cause) = (resident.shard(), chain(error));
        let is_expected = match error {
            SweepError::Read(error) => error.kind() == ErrorKind::Unavailable,
            SweepError::Reclaim(error) => error.kind() == ErrorKind::Restoring,
        };
        if is_expected {
            tracing::debug!(%shard, error = cause, "an expiry sweep was interrupted");
        } else {
            self.metrics.failures.inc();
            tracing::warn!(%shard, error = cause, "an expiry sweep failed and will be retried");
        }
    }
}
