//! Reads this node's engine so that a request waits only for the device that holds its data.
//!
//! Every read starts in place, with only memory in *reach*. A point read then goes through the quick devices in one of the [`runs`].
//! Any other read of a device runs on a thread of that tier's queue. A slow or blocked device therefore fills only its own queue.

mod in_place;
mod overflow;
mod page;
mod prefetch;
mod runs;
#[cfg(test)]
mod tests;
mod view;

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, Probe, Record};
use thermocline_shard::waits;
use tokio::time::Instant;

pub(crate) use self::overflow::{Miss, Spill};
use self::overflow::{Overflow, Ticket};
pub use self::page::{PAGE_BYTES, PAGE_KEYS};
pub(crate) use self::runs::RunPlan;
use self::view::ReadSet;
pub use self::view::View;
use crate::admission::AdmissionPool;
use crate::{RangeReader, Result, cold};

/// The single misses that one [`Reader::run`] spills. It starts over after each.
const MAX_SPILLS: usize = 4;
/// The misses of a command on one key that are read as point reads: a collection's head, and one element.
const MAX_POINT_READS: usize = 2;

/// How [`Reader::run`] reads.
#[derive(Debug, Clone, Copy)]
pub struct ReadPlan<'a> {
    /// The keys that it is likely to need. After the first miss below the fastest tier, they are read in parallel.
    pub keys: &'a [Bytes],
    /// Whether the reads count towards promotion.
    pub heats: bool,
    pub deadline: Option<Instant>,
}

/// What a read computes. Scripts may run for seconds, so they never hold all that commands need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    Commands,
    Scripts,
}

/// The engine behind the queues of its tiers. Cheap to clone.
#[derive(Clone)]
pub struct Reader {
    engine: Engine,
    pool: AdmissionPool,
    overflow: Option<Arc<Overflow>>,
}

impl Reader {
    pub const fn new(engine: Engine, pool: AdmissionPool) -> Self {
        Self { engine, pool, overflow: None }
    }

    pub const fn engine(&self) -> &Engine {
        &self.engine
    }

    pub const fn pool(&self) -> &AdmissionPool {
        &self.pool
    }

    pub fn ranges(&self) -> RangeReader {
        RangeReader { engine: self.engine.clone(), pool: self.pool.clone() }
    }

    /// Reads a stored record, expired or not.
    pub async fn get(&self, key: &Bytes, deadline: Option<Instant>) -> Result<Option<Record>> {
        match self.get_in_place(key, true)? {
            Probe::Ready(record) => Ok(record),
            Probe::Needs(tier) => Box::pin(self.fetch(key.clone(), tier, true, deadline)).await,
        }
    }

    /// Reads a record that needs the device of `tier`, or of a slower one.
    pub async fn fetch(
        &self,
        key: Bytes,
        mut tier: usize,
        heats: bool,
        deadline: Option<Instant>,
    ) -> Result<Option<Record>> {
        if self.suits_run(tier) {
            // A run reports its tier only when it ends, and the caller may give up before. The fastest tier can be a guess.
            if tier > 0 {
                waits::note_tier(tier);
            }
            match self.read_single(key.clone(), heats, deadline).await? {
                Probe::Ready(record) => return Ok(record),
                Probe::Needs(slower) => tier = slower,
            }
        }
        Box::pin(self.fetch_queued(key, tier, heats, deadline)).await
    }

    /// Reads a record on the queue of `tier`, and then on those of the slower tiers that it needs, unless it spills.
    async fn fetch_queued(
        &self,
        key: Bytes,
        mut tier: usize,
        heats: bool,
        deadline: Option<Instant>,
    ) -> Result<Option<Record>> {
        loop {
            cold::note(tier > 0);
            waits::note_tier(tier);
            if tier > 0
                && self.join_prefetch(&key, deadline).await
                && let Probe::Ready(record) = probe(&self.engine, &key, 0, heats)?
            {
                return Ok(record);
            }
            if let Some(record) = self.try_spill(Miss { key: &key, tier, deadline }, heats).await {
                return Ok(record);
            }
            let (engine, bytes, key, ticket) = (self.engine.clone(), key.len(), key.clone(), self.ticket(tier));
            let read = move || {
                let start = Instant::now();
                (ticket.measure(|| probe(&engine, &key, tier + 1, heats)), start.elapsed())
            };
            let (probed, read_time) = self.pool.run_on(tier, bytes, deadline, read).await?;
            match probed? {
                Probe::Ready(record) => {
                    note_cold(record.as_ref());
                    self.pool.speed(tier).observe(read_time);
                    self.note_local_read(tier, value_bytes(record.as_ref()));
                    return Ok(record);
                }
                Probe::Needs(slower) => tier = slower,
            }
        }
    }

    /// Runs `read` on one consistent state of the engine. It may run several times, so it must be pure and pass errors on.
    pub async fn run<T, F>(&self, plan: ReadPlan<'_>, read: F) -> Result<T>
    where
        T: Send + 'static,
        F: Fn(&View<'_>) -> Result<T, EngineError> + Send + 'static,
    {
        let point_reads = if plan.keys.len() > 1 { 0 } else { MAX_POINT_READS };
        self.run_with(ReadSet::new(&self.engine, plan.heats, Workload::Commands, point_reads), plan, read).await
    }

    /// As [`run`](Self::run), within the limits of a workload. It always tries the memtables in place, because writes repeat keys.
    pub(crate) async fn run_as<T, F>(&self, workload: Workload, plan: ReadPlan<'_>, read: F) -> Result<T>
    where
        T: Send + 'static,
        F: Fn(&View<'_>) -> Result<T, EngineError> + Send + 'static,
    {
        self.run_with(ReadSet::new(&self.engine, plan.heats, workload, 0), plan, read).await
    }

    async fn run_with<T, F>(&self, mut reads: ReadSet, plan: ReadPlan<'_>, read: F) -> Result<T>
    where
        T: Send + 'static,
        F: Fn(&View<'_>) -> Result<T, EngineError> + Send + 'static,
    {
        match reads.attempt(self, 0, &read)? {
            Probe::Ready(result) => Ok(result),
            Probe::Needs(tier) => Box::pin(self.run_queued(plan, tier, reads, read)).await,
        }
    }

    async fn run_queued<T, F>(
        &self,
        mut plan: ReadPlan<'_>,
        mut tier: usize,
        mut reads: ReadSet,
        mut read: F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Fn(&View<'_>) -> Result<T, EngineError> + Send + 'static,
    {
        let (mut spills, mut has_joined) = (0, false);
        loop {
            cold::note(tier > 0);
            waits::note_tier(tier);
            let missed = reads.take_missed();
            let has_fetched = if reads.point_reads > 0
                && self.suits_run(tier)
                && let Some(key) = &missed
            {
                reads.point_reads -= 1;
                let record = self.fetch(key.clone(), tier, plan.heats, plan.deadline).await?;
                reads.extend(std::slice::from_ref(key), vec![record]);
                true
            } else if plan.keys.len() > 1 && (tier > 0 || self.backlog(tier).is_some()) {
                let keys = reads.unread(std::mem::take(&mut plan.keys));
                // A record that cannot be read fails `read` only if it needs that record.
                reads.extend(&keys, self.get_many(ReadPlan { keys: &keys, ..plan }).await.unwrap_or_default());
                true
            } else if tier > 0
                && !has_joined
                && let Some(key) = &missed
                && self.join_prefetch(key, plan.deadline).await
            {
                has_joined = true;
                true
            } else if spills < MAX_SPILLS
                && let Some(key) = &missed
                && let Some(record) = self.try_spill(Miss { key, tier, deadline: plan.deadline }, plan.heats).await
            {
                reads.extend(std::slice::from_ref(key), vec![record]);
                spills += 1;
                true
            } else {
                false
            };
            let probed;
            if has_fetched {
                probed = reads.attempt(self, 0, &read);
            } else {
                let turn = match reads.workload {
                    Workload::Commands => None,
                    Workload::Scripts => Some(self.pool.script_turn(tier).await?),
                };
                // The time of a range read, a large read or a script says little about the device.
                let ticket = if missed.is_some() && turn.is_none() { self.ticket(tier) } else { Ticket::default() };
                let (reader, bytes) = (self.clone(), reads.bytes());
                let attempt = move || {
                    let _turn = turn;
                    (ticket.measure(|| reads.attempt(&reader, tier + 1, &read)), reads, read)
                };
                (probed, reads, read) = self.pool.run_on(tier, bytes, plan.deadline, attempt).await?;
                if missed.is_some() && matches!(probed, Ok(Probe::Ready(_))) {
                    self.note_local_read(tier, reads.bytes());
                }
            }
            match probed? {
                Probe::Ready(result) => return Ok(result),
                Probe::Needs(slower) => tier = slower,
            }
        }
    }
}

fn probe(engine: &Engine, key: &[u8], reach: usize, heats: bool) -> Result<Probe<Option<Record>>, EngineError> {
    let probed = if heats { engine.probe(key, reach) } else { engine.probe_unheated(key, reach) };
    cold::note(matches!(&probed, Ok(Probe::Ready(Some(record))) if record.value.is_cold()));
    probed
}

fn note_cold(record: Option<&Record>) {
    cold::note(record.is_some_and(|record| record.value.is_cold()));
}

fn value_bytes(record: Option<&Record>) -> usize {
    record.map_or(0, |record| record.value.len())
}
