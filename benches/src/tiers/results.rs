//! The results of the benchmark, as they are written to JSON.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::cases::Setup;
use super::dataset::Dataset;
use super::devices::PerDevice;
use super::plateau::Point;
use super::reference::Reference;
use super::store::System;
use super::workload::Phase;

/// The summary of one phase. Arrays are in the order fast, middle, slow.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Measurement {
    pub seconds: f64,
    /// Operations per second.
    pub throughput: f64,
    pub p99_micros: Option<f64>,
    pub hot_p99_micros: Option<f64>,
    /// Of the point reads that reached one of the engine's tiers.
    pub tier_read_shares: Option<PerDevice<f64>>,
    /// Of the devices' read I/Os, those of compactions included.
    pub device_read_shares: Option<PerDevice<f64>>,
    /// The share of the engine's reads that did not reach the slowest tier.
    pub hit_share: Option<f64>,
    /// Bytes written to the device per byte that clients wrote.
    pub write_amplification: Option<PerDevice<f64>>,
    pub device_read_bytes: PerDevice<u64>,
    pub device_written_bytes: PerDevice<u64>,
    pub refusals: u64,
    /// Bytes promoted per byte of point reads.
    pub promoted_share: Option<f64>,
    pub heat_bytes: Option<u64>,
    /// The peak of the allocated blocks in the device's directory.
    pub peak_bytes: PerDevice<u64>,
    /// The peak of the files' lengths, which leaves out preallocation.
    pub peak_file_bytes: PerDevice<u64>,
    pub series: Vec<Point>,
}

/// One phase of one system in one round.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Run {
    pub setup: Setup,
    pub dataset: Dataset,
    pub system: System,
    pub phase: Phase,
    #[serde(flatten)]
    pub measured: Measurement,
}

/// An interval of the load on the replicated cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClusterInterval {
    pub throughput: f64,
    pub p99_micros: Option<f64>,
    /// Of the reads that reached a tier.
    pub tier_read_shares: Option<PerDevice<f64>>,
}

/// One round on the replicated cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ClusterRun {
    pub dataset: Dataset,
    pub cold: ClusterInterval,
    pub warm: ClusterInterval,
    pub warm_up_seconds: f64,
    /// From the kill of the leader to the first answered read.
    pub failover_seconds: f64,
    /// The first seconds of the new leader.
    pub after_failover: ClusterInterval,
    pub series: Vec<Point>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Results {
    pub runs: Vec<Run>,
    pub cluster: Vec<ClusterRun>,
    /// Of the replayed trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reference: Option<Reference>,
    /// The jobs that did not finish.
    pub failures: Vec<String>,
}

impl Results {
    pub fn rounds(&self, setup: Setup, system: System, phase: Phase) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| (run.setup, run.system, run.phase) == (setup, system, phase))
    }

    /// The round with the median throughput; the slower one of two.
    pub fn median(&self, setup: Setup, system: System, phase: Phase) -> Option<&Run> {
        let mut rounds: Vec<&Run> = self.rounds(setup, system, phase).collect();
        rounds.sort_by(|a, b| a.measured.throughput.total_cmp(&b.measured.throughput));
        rounds.get(rounds.len().checked_sub(1)? / 2).copied()
    }

    /// The phases that some system has run, in order.
    pub fn phases(&self) -> BTreeSet<(Setup, Phase)> {
        self.runs.iter().map(|run| (run.setup, run.phase)).collect()
    }
}

/// Each count as a share of their sum, unless that is zero.
pub fn shares(counts: PerDevice<u64>) -> Option<PerDevice<f64>> {
    let sum: u64 = counts.iter().sum();
    (sum > 0).then(|| counts.map(|count| count as f64 / sum as f64))
}
