//! Reads this node's engine so that a request waits only for the device that holds its data.
//!
//! Every read starts in place, with only memory in *reach*. If the engine needs a tier's device, the read runs again on a thread of
//! that tier's queue. A slow or blocked device therefore fills only its own queue.

mod overflow;
mod prefetch;
#[cfg(test)]
mod tests;
mod view;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use thermocline_engine::{Engine, EngineError, Probe, Record};
use tokio::time::Instant;

pub(crate) use self::overflow::{Miss, Spill};
use self::overflow::{Overflow, Ticket};
use self::view::ReadSet;
pub use self::view::View;
use crate::admission::AdmissionPool;
use crate::{KvError, Result, cold};

/// The keys that one page reads.
pub const PAGE_KEYS: usize = 1024;
/// A page ends once it has this much from memory, or this much from devices.
pub const PAGE_BYTES: usize = 256 << 10;
/// The device reads that a page has in flight. A value's size is unknown until it is in memory, so the window starts small and
/// grows by one with each small value.
const FIRST_WINDOW: usize = 4;
const MAX_WINDOW: usize = 16;
/// The single misses that one [`Reader::run`] spills. It starts over after each.
const MAX_SPILLS: usize = 4;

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

    /// Reads a stored record, expired or not.
    pub async fn get(&self, key: &Bytes, deadline: Option<Instant>) -> Result<Option<Record>> {
        match self.get_in_place(key)? {
            Probe::Ready(record) => Ok(record),
            Probe::Needs(tier) => Box::pin(self.fetch(key.clone(), tier, true, deadline)).await,
        }
    }

    /// The first half of [`get`](Self::get): the record if memory has it, or else the tier to [`fetch`](Self::fetch) it from.
    pub(crate) fn get_in_place(&self, key: &[u8]) -> Result<Probe<Option<Record>>> {
        Ok(probe(&self.engine, key, 0, true)?)
    }

    /// Reads a page: the records of the first keys, at least one. Its misses reach their devices in parallel.
    pub async fn get_many(&self, plan: ReadPlan<'_>) -> Result<Vec<Option<Record>>> {
        let (mut records, mut misses, mut bytes) = (Vec::with_capacity(plan.keys.len().min(PAGE_KEYS)), Vec::new(), 0);
        for (index, key) in plan.keys.iter().take(PAGE_KEYS).enumerate() {
            match probe(&self.engine, key, 0, plan.heats)? {
                Probe::Ready(record) => {
                    bytes += value_bytes(record.as_ref());
                    records.push(record);
                }
                Probe::Needs(tier) => {
                    misses.push((index, tier));
                    records.push(None);
                }
            }
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        if !misses.is_empty() {
            Box::pin(self.fetch_misses(plan, misses, &mut records)).await?;
        }
        Ok(records)
    }

    /// Fills in the misses, given by index and tier. Cuts `records` off at the first one that does not fit the page.
    async fn fetch_misses(
        &self,
        plan: ReadPlan<'_>,
        misses: Vec<(usize, usize)>,
        records: &mut Vec<Option<Record>>,
    ) -> Result<()> {
        let (mut misses, mut running, mut bytes) = (misses.into_iter(), FuturesUnordered::new(), 0);
        let mut window = if self.pool.value_sizes().expected() > 0 { 1 } else { FIRST_WINDOW };
        loop {
            while running.len() < window
                && bytes < PAGE_BYTES
                && let Some((index, tier)) = misses.next()
            {
                let fetch = self.fetch(plan.keys[index].clone(), tier, plan.heats, plan.deadline);
                running.push(async move { (index, fetch.await) });
            }
            let Some((index, record)) = running.next().await else { break };
            records[index] = record?;
            bytes += value_bytes(records[index].as_ref());
            window = MAX_WINDOW.min(window + 1);
        }
        records.truncate(misses.next().map_or(usize::MAX, |(index, _)| index));
        Ok(())
    }

    /// Probes the first keys in turn, on one thread that reads only the fastest tier's device. Stops after `budget` or at the size
    /// of a page, but not before the first key.
    pub(crate) async fn probe_fastest(
        &self,
        keys: Vec<Bytes>,
        budget: Duration,
        deadline: Option<Instant>,
    ) -> Result<Vec<Result<Probe<Option<Record>>>>> {
        let (engine, key_bytes) = (self.engine.clone(), keys.iter().map(Bytes::len).sum::<usize>());
        let mut ticket = self.ticket(0);
        let run = move || {
            let (start, mut probes, mut bytes) = (Instant::now(), Vec::with_capacity(keys.len()), 0);
            for key in keys {
                // The first key stands for the run.
                let probed = std::mem::take(&mut ticket).measure(|| engine.probe(&key, 1)).map_err(KvError::from);
                if let Ok(Probe::Ready(record)) = &probed {
                    bytes += value_bytes(record.as_ref());
                }
                probes.push(probed);
                if bytes >= PAGE_BYTES || start.elapsed() >= budget {
                    break;
                }
            }
            probes
        };
        Ok(self.pool.run_on(0, key_bytes, deadline, run).await?)
    }

    /// Reads a record on the queue of `tier`, and then on those of the slower tiers that it needs, unless it spills.
    pub async fn fetch(
        &self,
        key: Bytes,
        mut tier: usize,
        heats: bool,
        deadline: Option<Instant>,
    ) -> Result<Option<Record>> {
        loop {
            cold::note(tier > 0);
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
            let read = move || ticket.measure(|| probe(&engine, &key, tier + 1, heats));
            match self.pool.run_on(tier, bytes, deadline, read).await?? {
                Probe::Ready(record) => {
                    cold::note(record.as_ref().is_some_and(|record| record.value.is_cold()));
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
        self.run_as(Workload::Commands, plan, read).await
    }

    /// As [`run`](Self::run), within the limits of a workload.
    pub(crate) async fn run_as<T, F>(&self, workload: Workload, plan: ReadPlan<'_>, read: F) -> Result<T>
    where
        T: Send + 'static,
        F: Fn(&View<'_>) -> Result<T, EngineError> + Send + 'static,
    {
        let mut reads = ReadSet::new(&self.engine, plan.heats, workload);
        match reads.attempt(&self.engine, 0, &read)? {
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
            let missed = reads.take_missed();
            let has_fetched = if plan.keys.len() > 1 && (tier > 0 || self.backlog(tier).is_some()) {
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
                probed = reads.attempt(&self.engine, 0, &read);
            } else {
                let turn = match reads.workload {
                    Workload::Commands => None,
                    Workload::Scripts => Some(self.pool.script_turn(tier).await?),
                };
                // The time of a range read, a large read or a script says little about the device.
                let ticket = if missed.is_some() && turn.is_none() { self.ticket(tier) } else { Ticket::default() };
                let (engine, bytes) = (self.engine.clone(), reads.bytes());
                let attempt = move || {
                    let _turn = turn;
                    (ticket.measure(|| reads.attempt(&engine, tier + 1, &read)), reads, read)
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

fn value_bytes(record: Option<&Record>) -> usize {
    record.map_or(0, |record| record.value.len())
}
