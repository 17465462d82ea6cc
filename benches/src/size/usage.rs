//! The time, CPU and memory that a step takes.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context, Result};
use procfs_core::FromRead;
use procfs_core::process::{Stat, Status};

use crate::fleet::Fleet;

/// The unit of CPU time in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// The counters at the start of a step.
pub struct Stopwatch {
    nodes: BTreeMap<u32, u64>,
    own: Stat,
    start: Instant,
}

impl Stopwatch {
    pub fn start(fleet: &Fleet) -> Result<Self> {
        Ok(Self { nodes: node_ticks(fleet)?, own: Stat::from_file("/proc/self/stat")?, start: Instant::now() })
    }

    /// Prints the CPU times, and returns the elapsed seconds.
    pub fn stop(self, fleet: &Fleet, step: &str) -> Result<f64> {
        let (elapsed, own) = (self.start.elapsed().as_secs_f64(), Stat::from_file("/proc/self/stat")?);
        let commands = (own.cutime + own.cstime - self.own.cutime - self.own.cstime) as f64 / TICKS_PER_SECOND;
        let benchmark = (own.utime + own.stime - self.own.utime - self.own.stime) as f64 / TICKS_PER_SECOND;
        let used = |(pid, ticks): (u32, u64)| ticks.saturating_sub(self.nodes.get(&pid).copied().unwrap_or(0));
        let nodes: Vec<f64> = node_ticks(fleet)?.into_iter().map(|node| used(node) as f64 / TICKS_PER_SECOND).collect();
        eprintln!(
            "{step}: {elapsed:.1} s; CPU seconds: thermoctl {commands:.1}, nodes {nodes:.1?}, benchmark {benchmark:.1}"
        );
        Ok(elapsed)
    }
}

/// By process id. A lost node may be exiting, and is left out.
fn node_ticks(fleet: &Fleet) -> Result<BTreeMap<u32, u64>> {
    let ticks = |pid: u32| Stat::from_file(format!("/proc/{pid}/stat")).ok().map(|stat| (pid, stat.utime + stat.stime));
    Ok(fleet.processes()?.into_values().filter_map(ticks).collect())
}

/// The largest peak RSS of a running node.
pub fn peak_rss_mib(fleet: &Fleet) -> Result<u64> {
    let peak_kib = |pid: u32| Status::from_file(format!("/proc/{pid}/status")).ok()?.vmhwm;
    Ok(fleet.processes()?.into_values().filter_map(peak_kib).max().context("no node runs")?.div_ceil(1024))
}
