//! What tiering did for the load: throughput and the tiers' shares of the reads, before and after promotion. Pure.

use std::{collections::BTreeMap, time::Instant};

use serde::Serialize;
use thermocline_proto::v1::{CacheStatus, NodeStatus};

use super::residency::Residency;
use crate::output::{Printer, bytes, percent, rate};

/// The counters of the load and of the nodes at one moment.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    at: Instant,
    operations: u64,
    /// Reads since a node's start, by the tier's rank and name, and the node's id.
    reads: BTreeMap<(u32, String, u64), u64>,
    /// Row cache hits since a node's start, by its id.
    memory_reads: BTreeMap<u64, u64>,
}

/// A tier's part of the reads of a phase.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TierReads {
    tier: String,
    reads: u64,
    /// Of the reads that reached a tier, from 0 to 1.
    share: f64,
}

/// The load between two samples.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Phase {
    seconds: f64,
    pub(super) operations_per_second: f64,
    /// The row cache's share of all reads, from 0 to 1.
    memory_share: f64,
    /// Fastest first.
    tiers: Vec<TierReads>,
}

/// How the hot set compares with the nodes' memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Sizes {
    /// Keys and values, uncompressed, without replicas.
    data_bytes: u64,
    hot_records: u64,
    hot_bytes: u64,
    /// Row and block caches of all nodes together.
    cache_bytes: u64,
    /// The largest limit of a node.
    memory_limit_bytes: u64,
}

/// The phases of the load.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Tiering {
    pub(super) sizes: Sizes,
    pub(super) residency: Residency,
    /// The first seconds: the hot set lies where the import left it.
    pub(super) before: Phase,
    /// The last seconds before a node is lost.
    pub(super) after: Phase,
    /// The last seconds of the load, once the lost node is replaced.
    pub(super) last: Phase,
}

impl Sample {
    pub(super) fn of(statuses: &[NodeStatus], operations: u64, at: Instant) -> Self {
        let reads = statuses
            .iter()
            .flat_map(|node| node.tiers.iter().map(|tier| ((tier.rank, tier.name.clone(), node.node_id), tier.reads)));
        let hits = statuses.iter().map(|node| (node.node_id, node.row_cache.unwrap_or_default().hits));
        Self { at, operations, reads: reads.collect(), memory_reads: hits.collect() }
    }

    /// The phase from `earlier` to this sample. A node that only one of the two knows is left out.
    pub(super) fn since(&self, earlier: &Self) -> Phase {
        let mut by_tier: BTreeMap<(u32, &str), u64> = BTreeMap::new();
        for (place @ (rank, tier, _), reads) in &self.reads {
            let before = earlier.reads.get(place).unwrap_or(reads);
            *by_tier.entry((*rank, tier)).or_default() += reads.saturating_sub(*before);
        }
        let all = by_tier.values().sum::<u64>().max(1) as f64;
        let new_hits = |(node, hits): (&u64, &u64)| Some(hits.saturating_sub(*earlier.memory_reads.get(node)?));
        let hits = self.memory_reads.iter().filter_map(new_hits).sum::<u64>() as f64;
        let tiers = by_tier.into_iter().map(|((_, tier), reads)| TierReads {
            tier: tier.to_owned(),
            reads,
            share: reads as f64 / all,
        });
        let seconds = self.at.saturating_duration_since(earlier.at).as_secs_f64();
        let operations = self.operations.saturating_sub(earlier.operations);
        let operations_per_second = operations as f64 / seconds.max(0.001);
        Phase { seconds, operations_per_second, memory_share: hits / (hits + all), tiers: tiers.collect() }
    }
}

impl Phase {
    /// Memory and each tier, with its share of all reads.
    fn sources(&self) -> impl Iterator<Item = (&str, f64)> {
        let tiers = self.tiers.iter().map(|of| (of.tier.as_str(), of.share * (1.0 - self.memory_share)));
        [("memory", self.memory_share)].into_iter().chain(tiers)
    }

    /// The shares on one line.
    pub(super) fn shares(&self) -> String {
        let shares: Vec<String> =
            self.sources().map(|(name, share)| format!("{name} {:.0} %", share * 100.0)).collect();
        shares.join(", ")
    }
}

impl Sizes {
    /// `hot` yields the size of each hot record.
    pub(super) fn of(data_bytes: u64, hot: impl Iterator<Item = u64>, statuses: &[NodeStatus]) -> Self {
        let (hot_records, hot_bytes) = hot.fold((0, 0), |(records, sum), bytes| (records + 1, sum + bytes));
        let caches = statuses.iter().flat_map(|node| node.row_cache.iter().chain(&node.block_cache));
        let limits = statuses.iter().filter_map(|node| node.load).map(|load| load.memory_limit_bytes);
        Self {
            data_bytes,
            hot_records,
            hot_bytes,
            cache_bytes: caches.map(|cache: &CacheStatus| cache.capacity_bytes).sum(),
            memory_limit_bytes: limits.max().unwrap_or(0),
        }
    }

    pub(super) fn text(&self) -> String {
        format!(
            "{} of {}; the caches of all nodes can hold {}",
            bytes(self.hot_bytes),
            bytes(self.data_bytes),
            bytes(self.cache_bytes),
        )
    }
}

impl Tiering {
    pub(super) fn text(&self, printer: &Printer) -> String {
        let phases = [("cold start", &self.before), ("warmed up", &self.after), ("after the node loss", &self.last)];
        let tiers: Vec<String> = self.before.sources().map(|(name, _)| name.to_uppercase()).collect();
        let header: Vec<&str> =
            ["PHASE", "THROUGHPUT", "SPEEDUP"].into_iter().chain(tiers.iter().map(String::as_str)).collect();
        let rows = phases.map(|(name, phase)| {
            let speedup = phase.operations_per_second / self.before.operations_per_second.max(1.0);
            let first = [name.to_owned(), rate(phase.operations_per_second), format!("{speedup:.1} x")];
            first.into_iter().chain(phase.sources().map(|(_, share)| percent(share))).collect()
        });
        format!(
            "Throughput, and the share of reads that memory and each tier served:\n{}",
            printer.table(&header, rows.into())
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use thermocline_proto::v1::TierStatus;

    use super::*;

    fn node(node_id: u64, hot: u64, cold: u64) -> NodeStatus {
        let tier = |name: &str, rank, reads| TierStatus { name: name.into(), rank, reads, ..TierStatus::default() };
        let row_cache = Some(CacheStatus { hits: hot + cold, ..CacheStatus::default() });
        let tiers = vec![tier("hot", 0, hot), tier("cold", 20, cold)];
        NodeStatus { node_id, row_cache, tiers, ..NodeStatus::default() }
    }

    #[test]
    fn a_phase_counts_only_its_own_reads_on_nodes_that_were_there_throughout() {
        let start = Instant::now();
        let earlier = Sample::of(&[node(1, 10, 9000), node(2, 5, 5)], 100, start);
        let later = Sample::of(&[node(1, 100, 9010), node(3, 0, 700)], 500, start + Duration::from_secs(2));
        let phase = later.since(&earlier);
        assert_eq!((phase.shares().as_str(), phase.operations_per_second), ("memory 50 %, hot 45 %, cold 5 %", 200.0));
        assert_eq!(phase.tiers[0].share, 0.9, "in JSON, a share is of the tier reads");
    }
}
