//! Reads many keys: memory in place, and the misses in parallel within a bound on their memory.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_engine::{Probe, Record};

use super::{ReadPlan, Reader, RunPlan, value_bytes};
use crate::Result;
use crate::in_flight::InFlight;

/// The keys that one page reads.
pub const PAGE_KEYS: usize = 1024;
/// A page ends once it has this much from memory, or this much from devices.
pub const PAGE_BYTES: usize = 256 << 10;
/// The device reads that a page has in flight. A value's size is unknown until it is in memory, so the window starts small and
/// grows by one with each small value.
pub(super) const FIRST_WINDOW: usize = 4;
pub(super) const MAX_WINDOW: usize = 16;
const RUN_KEYS: usize = 8;
const RUN_BYTES: usize = PAGE_BYTES / MAX_WINDOW;
/// Ends a run whose device has turned slow.
const RUN_TIME: Duration = Duration::from_millis(10);

/// Where a miss is read next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Run,
    Queue(usize),
}

impl Reader {
    /// Reads a page: the records of the first keys, at least one. Its misses reach their devices in parallel.
    pub async fn get_many(&self, plan: ReadPlan<'_>) -> Result<Vec<Option<Record>>> {
        let mut records = Vec::with_capacity(plan.keys.len().min(PAGE_KEYS));
        let (mut misses, mut bytes) = (BTreeMap::new(), 0);
        for (index, key) in plan.keys.iter().take(PAGE_KEYS).enumerate() {
            match self.get_in_place(key, plan.heats)? {
                Probe::Ready(record) => {
                    bytes += value_bytes(record.as_ref());
                    records.push(record);
                }
                Probe::Needs(tier) => {
                    misses.insert(index, self.route(tier));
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

    fn route(&self, tier: usize) -> Route {
        if self.suits_run(tier) { Route::Run } else { Route::Queue(tier) }
    }

    /// Fills in the misses, given by index. Cuts `records` off at the first one that does not fit the page.
    async fn fetch_misses(
        &self,
        plan: ReadPlan<'_>,
        mut misses: BTreeMap<usize, Route>,
        records: &mut Vec<Option<Record>>,
    ) -> Result<()> {
        let (mut running, mut bytes, mut last_read) = (InFlight::new(), 0, 0);
        let mut largest = self.pool.value_sizes().expected();
        let mut window = if largest > 0 { 1 } else { FIRST_WINDOW };
        // An idle node spreads the misses for latency. On a busy one, other requests keep the device occupied.
        let runs = MAX_WINDOW / (1 + 2 * self.pool.running_on_fastest());
        let run_keys = misses.len().div_ceil(runs.max(1)).min(RUN_KEYS);
        loop {
            // A full page still closes its gaps, or the records behind them would have been read in vain.
            while running.len() < window
                && let Some((&first, &route)) = misses.first_key_value()
                && (first == 0 || bytes < PAGE_BYTES || (first < last_read && bytes < 2 * PAGE_BYTES))
            {
                let is_run = route == Route::Run && bytes < PAGE_BYTES;
                let count = if is_run { (RUN_BYTES / largest.max(1)).clamp(1, run_keys) } else { 1 };
                let indexes = take_first(&mut misses, route, count);
                running.push(async move { (self.read_part(plan, route, &indexes).await, indexes) });
            }
            let Some((probes, indexes)) = running.next().await else { break };
            let mut probes = probes?.into_iter();
            for index in indexes {
                match probes.next().transpose()? {
                    Some(Probe::Ready(record)) => {
                        let size = value_bytes(record.as_ref());
                        (bytes, largest, last_read) = (bytes + size, largest.max(size), last_read.max(index));
                        records[index] = record;
                        window = MAX_WINDOW.min(window + 1);
                    }
                    Some(Probe::Needs(tier)) => {
                        misses.insert(index, Route::Queue(tier));
                    }
                    None => {
                        misses.insert(index, self.route(0));
                    }
                }
            }
        }
        records.truncate(misses.into_keys().next().unwrap_or(usize::MAX));
        Ok(())
    }

    /// Probes the first of these keys, at least one.
    async fn read_part(
        &self,
        plan: ReadPlan<'_>,
        route: Route,
        indexes: &[usize],
    ) -> Result<Vec<Result<Probe<Option<Record>>>>> {
        let ReadPlan { keys, heats, deadline } = plan;
        match route {
            Route::Run => {
                let keys = indexes.iter().map(|index| keys[*index].clone()).collect();
                let plan = RunPlan { max_time: RUN_TIME, max_bytes: RUN_BYTES, descends: true, heats, deadline };
                self.read_run(keys, plan).await
            }
            Route::Queue(tier) => {
                let record = Box::pin(self.fetch_queued(keys[indexes[0]].clone(), tier, heats, deadline)).await;
                Ok(vec![record.map(Probe::Ready)])
            }
        }
    }
}

/// Removes those of the first `count` misses that take this route.
fn take_first(misses: &mut BTreeMap<usize, Route>, route: Route, count: usize) -> Vec<usize> {
    let indexes: Vec<usize> = misses.iter().take(count).filter(|miss| *miss.1 == route).map(|miss| *miss.0).collect();
    for index in &indexes {
        misses.remove(index);
    }
    indexes
}
