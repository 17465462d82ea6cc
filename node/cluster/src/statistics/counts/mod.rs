//! The live records of each data replica: the one count behind a shard's status, the planner, tier placement and `INFO`.
//!
//! A background task counts the replicas that [`schedule`] selects. [`LiveRecords`] reads a small one whole, and a large one by
//! sampling. Reading a count causes no work. Counts are only in memory.

mod schedule;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_engine::{Engine, EngineError, KeyRange, chain};
use thermocline_kv::range::counts::{self, LiveRecords};
use thermocline_proto::replica::v1::{RecordCount, ShardCount, Span};
use thermocline_shard::host::Resident;
use thermocline_shard::operation::span_of;
use thermocline_shard::{ReplicaId, Role, ShardId};
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::schedule::{Need, Observation, Pacer};
use super::figures::Figures;
use crate::replication::NodeHost;

const INTERVAL: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The latest counts of a node's data replicas, except that of the meta shard.
#[derive(Debug, Default)]
pub struct Counts(Mutex<BTreeMap<ReplicaId, ShardCount>>);

impl Counts {
    /// `None` if the replica has no count for this range yet.
    pub fn records(&self, replica: ReplicaId, range: &KeyRange) -> Option<u64> {
        let (counts, span) = (self.0.lock(), span_of(range));
        let count = counts.get(&replica).filter(|count| count.start == span.start && count.end == span.end)?;
        Some(count.sections.iter().map(|section| section.records).sum::<f64>().round() as u64)
    }

    pub fn all(&self) -> Vec<ShardCount> {
        self.0.lock().values().cloned().collect()
    }
}

/// Keeps the counts current until the token is cancelled.
pub(crate) async fn run(host: Arc<NodeHost>, figures: Arc<Figures>, counts: Arc<Counts>, stop: CancellationToken) {
    let mut counter = Counter {
        host,
        figures,
        counts,
        stop: stop.clone(),
        replicas: BTreeMap::new(),
        pacer: Pacer::new(Instant::now()),
    };
    let counting = async move {
        loop {
            sleep(INTERVAL).await;
            let round = tokio::task::spawn_blocking(move || {
                counter.round();
                counter
            });
            counter = match round.await.map_err(JoinError::try_into_panic) {
                Ok(counter) => counter,
                // The node reports a task that panics, and restarts it.
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                Err(Err(_shutdown)) => return,
            };
        }
    };
    stop.run_until_cancelled(counting).await;
}

struct Counter {
    host: Arc<NodeHost>,
    figures: Arc<Figures>,
    counts: Arc<Counts>,
    stop: CancellationToken,
    replicas: BTreeMap<ReplicaId, Tracked>,
    pacer: Pacer,
}

/// A replica with one range. A split or a merge starts another.
struct Tracked {
    resident: Arc<Resident<Engine>>,
    range: KeyRange,
    sections: Vec<RecordCount>,
    /// The applied index in the previous round.
    applied: u64,
    attempted_at: Option<Instant>,
    /// The state just before the last attempt, if that succeeded.
    counted: Option<Observation>,
}

impl Counter {
    fn round(&mut self) {
        self.track_replicas();
        let (host, figures) = (&*self.host, &*self.figures);
        let mut due: Vec<_> = self.replicas.values_mut().filter_map(|one| Some((one.need(figures)?, one))).collect();
        due.sort_by_cached_key(|(need, one)| (*need, one.attempted_at, !one.resident.replica().leads()));
        for (need, replica) in due {
            let started = Instant::now();
            if !self.pacer.allows(need, started) {
                continue;
            }
            replica.attempted_at = Some(started);
            if let Err(error) = replica.count(host, &self.stop) {
                tracing::debug!(shard = %replica.resident.shard(), error = chain(&error), "cannot count the records");
            }
            self.pacer.charge(need, started.elapsed(), Instant::now());
        }
        let counts = self.replicas.iter().map(|(id, replica)| (*id, replica.message())).collect();
        *self.counts.0.lock() = counts;
        host.store().set_live_records(self.served_records());
    }

    /// The records that a uniform load spreads over here: those of leaders, and of followers that serve a comparable load.
    fn served_records(&self) -> u64 {
        let rate = |replica: &Tracked| self.figures.rates(replica.resident.shard()).0;
        let busiest = self.replicas.values().map(rate).fold(0.0, f64::max);
        let served = self.replicas.values().filter(|one| one.resident.replica().leads() || rate(one) > busiest / 4.0);
        served.flat_map(|replica| &replica.sections).map(|section| section.records).sum::<f64>().round() as u64
    }

    /// Until its turn comes, a new range has the estimate of its metadata.
    fn track_replicas(&mut self) {
        let mut earlier = std::mem::take(&mut self.replicas);
        for resident in self.host.all() {
            let has_data = resident.replica().role() == Role::Data && resident.shard() != ShardId::META;
            let Some(descriptor) = resident.descriptor().filter(|_| has_data) else { continue };
            let (id, range) = (resident.replica().id(), descriptor.range);
            let tracked = if let Some(known) = earlier.remove(&id).filter(|known| known.range == range) {
                Tracked { resident, ..known }
            } else {
                let sections = counts::from_metadata(self.host.store(), &range).unwrap_or_default();
                Tracked { resident, range, sections, applied: 0, attempted_at: None, counted: None }
            };
            self.replicas.insert(id, tracked);
        }
    }
}

impl Tracked {
    fn need(&mut self, figures: &Figures) -> Option<Need> {
        let replica = self.resident.replica();
        let now =
            Observation { applied: replica.applied().unwrap_or(0), size: figures.size(replica.id(), &self.range).size };
        let is_quiet = std::mem::replace(&mut self.applied, now.applied) == now.applied;
        match (self.attempted_at, &self.counted) {
            (None, _) => Some(Need::First),
            (Some(failed_at), None) => (failed_at.elapsed() >= RETRY_AFTER).then_some(Need::Routine),
            (Some(_), Some(counted)) => Need::since(counted, &now, is_quiet),
        }
    }

    /// A failure leaves the previous numbers.
    fn count(&mut self, host: &NodeHost, stop: &CancellationToken) -> Result<(), EngineError> {
        self.counted = None;
        let engine: &Engine = host.store();
        let before = Observation { applied: self.applied, size: engine.range_size(&self.range)? };
        let now_ms = host.now_millis().max(self.resident.ledger().clock_ms());
        self.sections = LiveRecords { engine, now_ms, stop }.estimate(&self.range)?;
        self.counted = Some(before);
        Ok(())
    }

    fn message(&self) -> ShardCount {
        let Span { start, end } = span_of(&self.range);
        ShardCount { start, end, leads: self.resident.replica().leads(), sections: self.sections.clone() }
    }
}
