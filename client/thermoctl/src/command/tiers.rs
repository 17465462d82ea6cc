//! `tiers`: what each tier holds and serves, and the reads from memory, per node and in total.

use serde::Serialize;
use thermocline_client::NodeEndpoint;
use thermocline_proto::v1::{NodeStatus, TierStatus};

use super::Ended;
use crate::{
    answers::{Answers, Coverage},
    context::Context,
    output::{bytes, count, estimate, nanos, percent},
};

const HEADER: [&str; 13] =
    ["NODE", "TIER", "MEDIUM", "USED", "CAPACITY", "FILL", "KEYS", "READS", "SHARE", "OF ALL", "P50", "P99", "NOTE"];

/// A tier of one node, or of all.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct TierView {
    /// The node; `total` for all.
    node: String,
    tier: String,
    rank: u32,
    medium: String,
    used_bytes: u64,
    capacity_bytes: u64,
    logical_bytes: u64,
    keys: u64,
    reads: u64,
    /// Of the reads that reached a tier.
    read_share: f64,
    /// Of the reads that memory or a tier served.
    client_read_share: f64,
    /// Of the total: of the slowest node.
    read_p50_nanos: u64,
    read_p99_nanos: u64,
    under_reserve: bool,
    #[serde(skip_serializing_if = "is_zero")]
    throttle_bytes_per_second: u64,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // The signature that serde asks for.
const fn is_zero(figure: &u64) -> bool {
    *figure == 0
}

/// The row cache of one node, or of all.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemoryView {
    node: String,
    reads: u64,
    client_read_share: f64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct TiersView {
    tiers: Vec<TierView>,
    total: Vec<TierView>,
    memory: Vec<MemoryView>,
    total_memory: MemoryView,
    #[serde(flatten)]
    coverage: Coverage,
}

pub(super) async fn run(context: &Context) -> Ended {
    let Answers { told, coverage } = context.nodes().await?.statuses().await?;
    let view = view(&told, coverage);
    context.printer.print(&view, |view| context.printer.table(&HEADER, rows(view)))?;
    Ok(view.coverage.conclude(&context.printer))
}

fn view(told: &[(NodeEndpoint, NodeStatus)], coverage: Coverage) -> TiersView {
    let (mut tiers, mut memory) = (Vec::new(), Vec::new());
    let (mut total_hits, mut total_reads) = (0, 0);
    for (node, status) in told.iter().filter(|(_, status)| !status.tiers.is_empty()) {
        let hits = status.row_cache.unwrap_or_default().hits;
        let client_reads = hits + status.tiers.iter().map(|tier| tier.reads).sum::<u64>();
        tiers.extend(status.tiers.iter().map(|tier| TierView::of(&node.name, tier, client_reads)));
        memory.push(MemoryView::of(&node.name, hits, client_reads));
        total_hits += hits;
        total_reads += client_reads;
    }
    let total = total(&tiers, total_reads);
    TiersView { tiers, total, memory, total_memory: MemoryView::of("total", total_hits, total_reads), coverage }
}

fn share(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

impl MemoryView {
    fn of(node: &str, reads: u64, client_reads: u64) -> Self {
        Self { node: node.to_owned(), reads, client_read_share: share(reads, client_reads) }
    }
}

impl TierView {
    fn of(node: &str, tier: &TierStatus, client_reads: u64) -> Self {
        Self {
            node: node.to_owned(),
            tier: tier.name.clone(),
            rank: tier.rank,
            medium: tier.medium.clone(),
            used_bytes: tier.used_bytes,
            capacity_bytes: tier.capacity_bytes,
            logical_bytes: tier.logical_bytes,
            keys: tier.keys,
            reads: tier.reads,
            read_share: tier.read_share,
            client_read_share: share(tier.reads, client_reads),
            read_p50_nanos: tier.read_p50_nanos,
            read_p99_nanos: tier.read_p99_nanos,
            under_reserve: tier.under_reserve,
            throttle_bytes_per_second: tier.throttle_bytes_per_second,
        }
    }

    fn fill(&self) -> f64 {
        share(self.used_bytes, self.capacity_bytes)
    }
}

/// One line per tier name; shares are of all reads of all nodes.
fn total(tiers: &[TierView], client_reads: u64) -> Vec<TierView> {
    let mut totals: Vec<TierView> = Vec::new();
    for tier in tiers {
        if let Some(sum) = totals.iter_mut().find(|sum| sum.tier == tier.tier) {
            sum.used_bytes += tier.used_bytes;
            sum.capacity_bytes += tier.capacity_bytes;
            sum.logical_bytes += tier.logical_bytes;
            sum.keys += tier.keys;
            sum.reads += tier.reads;
            sum.read_p50_nanos = sum.read_p50_nanos.max(tier.read_p50_nanos);
            sum.read_p99_nanos = sum.read_p99_nanos.max(tier.read_p99_nanos);
            sum.under_reserve |= tier.under_reserve;
            sum.throttle_bytes_per_second += tier.throttle_bytes_per_second;
        } else {
            totals.push(TierView { node: "total".to_owned(), ..tier.clone() });
        }
    }
    let reads: u64 = totals.iter().map(|sum| sum.reads).sum();
    for sum in &mut totals {
        sum.read_share = share(sum.reads, reads);
        sum.client_read_share = share(sum.reads, client_reads);
    }
    totals.sort_by_key(|sum| sum.rank);
    totals
}

/// No read was timed where it is zero.
fn latency(value: u64) -> String {
    if value == 0 { "-".to_owned() } else { nanos(value) }
}

fn rows(view: &TiersView) -> Vec<Vec<String>> {
    let mut rows = Vec::new();
    for memory in &view.memory {
        rows.push(memory_row(&memory.node, memory));
        rows.extend(view.tiers.iter().filter(|tier| tier.node == memory.node).map(|tier| row(&tier.node, tier)));
    }
    rows.push(memory_row(view.coverage.total_label(), &view.total_memory));
    rows.extend(view.total.iter().map(|tier| row(view.coverage.total_label(), tier)));
    rows
}

fn memory_row(label: &str, memory: &MemoryView) -> Vec<String> {
    let (reads, of_all) = (count(memory.reads), percent(memory.client_read_share));
    // The parentheses distinguish it from a tier of that name.
    let cells =
        [label, "(memory)", "-", "-", "-", "-", "-", reads.as_str(), "-", of_all.as_str(), "-", "-", "row cache"];
    cells.into_iter().map(str::to_owned).collect()
}

fn row(label: &str, tier: &TierView) -> Vec<String> {
    let mut notes = Vec::new();
    if tier.under_reserve {
        notes.push("under reserve: accepts no more data".to_owned());
    }
    if tier.throttle_bytes_per_second > 0 {
        notes.push(format!("emulated, {}/s", bytes(tier.throttle_bytes_per_second)));
    }
    vec![
        label.to_owned(),
        tier.tier.clone(),
        tier.medium.clone(),
        bytes(tier.used_bytes),
        bytes(tier.capacity_bytes),
        percent(tier.fill()),
        estimate(tier.keys),
        count(tier.reads),
        percent(tier.read_share),
        percent(tier.client_read_share),
        latency(tier.read_p50_nanos),
        latency(tier.read_p99_nanos),
        notes.join("; "),
    ]
}

#[cfg(test)]
mod tests {
    use thermocline_proto::v1::CacheStatus;

    use super::*;

    fn node(name: &str) -> NodeEndpoint {
        NodeEndpoint { name: name.to_owned(), kv: String::new(), admin: String::new(), http: None }
    }

    fn status(tiers: &[(&str, u32, u64, u64)]) -> NodeStatus {
        NodeStatus {
            tiers: tiers
                .iter()
                .map(|(name, rank, used, reads)| TierStatus {
                    name: (*name).to_owned(),
                    rank: *rank,
                    used_bytes: *used,
                    capacity_bytes: 100,
                    reads: *reads,
                    read_share: 0.5,
                    read_p99_nanos: *used,
                    ..TierStatus::default()
                })
                .collect(),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn shares_of_client_reads_include_memory() {
        let row_cache = Some(CacheStatus { hits: 80, ..CacheStatus::default() });
        let cached = NodeStatus { row_cache, ..status(&[("hot", 0, 10, 20)]) };
        let view = view(&[(node("a"), cached), (node("b"), status(&[("hot", 0, 10, 100)]))], Coverage::default());
        let table = rows(&view);
        assert!(table.iter().all(|cells| cells.len() == HEADER.len()));
        let of_all: Vec<&str> = table.iter().map(|cells| cells[9].as_str()).collect();
        assert_eq!(of_all, ["80.0 %", "20.0 %", "0.0 %", "100.0 %", "40.0 %", "60.0 %"]);
        assert_eq!(table[5][8], "100.0 %", "SHARE excludes memory");
    }

    #[test]
    fn totals_add_up_by_tier_and_their_shares_are_of_all_reads() {
        let view = view(
            &[
                (node("a"), status(&[("hot", 0, 10, 60), ("cold", 20, 5, 10)])),
                (node("b"), status(&[("hot", 0, 30, 30)])),
            ],
            Coverage::default(),
        );
        assert_eq!(view.tiers.len(), 3);
        let [hot, cold] = &view.total[..] else { unreachable!("two tiers") };
        assert_eq!((hot.tier.as_str(), hot.used_bytes, hot.capacity_bytes), ("hot", 40, 200));
        assert_eq!((hot.read_share, cold.read_share), (0.9, 0.1));
        assert_eq!(hot.read_p99_nanos, 30, "of the slowest node");
        assert_eq!(hot.fill(), 0.2);
    }
}
