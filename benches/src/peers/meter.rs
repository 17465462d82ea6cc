//! What a system's servers use during an interval, and where their reads are served.

use std::time::{Duration, Instant};

use super::system::System;
use crate::tiers::devices::{PerDevice, Traffic};

/// The order of [`Usage::read_percents`].
pub const READ_SOURCES: [&str; 3] = ["memory", "the fast tier", "the slow tier"];

pub struct Usage {
    pub elapsed: Duration,
    pub cpu: Duration,
    pub traffic: PerDevice<Traffic>,
    /// `None` for Kvrocks, without reads, or if a node did not report.
    pub read_percents: Option<[f64; 3]>,
}

/// A system's counters at the start of an interval.
pub struct Meter<'a> {
    system: &'a System,
    start: Instant,
    cpu: Duration,
    traffic: PerDevice<Traffic>,
    reads: Option<[u64; 3]>,
}

impl<'a> Meter<'a> {
    pub async fn start(system: &'a System) -> anyhow::Result<Self> {
        let reads = reads_by_source(system).await;
        Ok(Self { system, start: Instant::now(), cpu: system.cpu_time()?, traffic: system.traffic()?, reads })
    }

    pub async fn stop(self) -> anyhow::Result<Usage> {
        let (elapsed, cpu) = (self.start.elapsed(), self.system.cpu_time()?.saturating_sub(self.cpu));
        let mut traffic = self.system.traffic()?;
        for (device, before) in traffic.iter_mut().zip(self.traffic) {
            device.reads -= before.reads;
            device.read_bytes -= before.read_bytes;
            device.written_bytes -= before.written_bytes;
        }
        let reads = self.reads.zip(reads_by_source(self.system).await);
        Ok(Usage { elapsed, cpu, traffic, read_percents: reads.and_then(|(before, after)| percents(before, after)) })
    }
}

/// The totals of all nodes, for each of [`READ_SOURCES`].
async fn reads_by_source(system: &System) -> Option<[u64; 3]> {
    let statuses = system.nodes().ok()?.cluster.statuses().await;
    if statuses.len() != system.redis.len() {
        eprintln!("a node did not report its status, so this round has no read shares");
        return None;
    }
    let mut totals = [0u64; 3];
    for (_, status) in &statuses {
        totals[0] += status.row_cache.as_ref()?.hits;
        totals[1] += status.tiers.first()?.reads;
        totals[2] += status.tiers.last()?.reads;
    }
    Some(totals)
}

fn percents(before: [u64; 3], after: [u64; 3]) -> Option<[f64; 3]> {
    let reads: [u64; 3] = std::array::from_fn(|source| after[source].saturating_sub(before[source]));
    let total: u64 = reads.iter().sum();
    (total > 0).then(|| reads.map(|count| 100.0 * count as f64 / total as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_count_only_the_reads_of_the_interval() {
        assert_eq!(percents([0, 10, 900], [140, 60, 910]), Some([70.0, 25.0, 5.0]));
        assert_eq!(percents([1, 2, 3], [1, 2, 3]), None);
    }
}
