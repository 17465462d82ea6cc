//! What the planner does for a node that has too much, as the nodes themselves measure it.
//!
//! Its policy lets nothing leave a node until that has what it is to be relieved of: the planner would otherwise spread, as
//! Rebalance, what has only begun to gather. What leaves then, and where it goes, nobody says.

mod links;
mod network;
mod surge;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use thermocline_client::{Client, ScanOptions};
use thermocline_fleet::rebalance::LoadAverage;
use thermocline_harness::stdout_of;
use thermocline_proto::v1;

use super::balance::{key, load, moves, one_copy_each, value};
use super::quickstart::*;
use super::replicated::statuses;

/// Data goes down to slower tiers, shards are split and moved, and a node that took part is left alone for a minute after each move
/// of load.
const PATIENCE: Duration = Duration::from_secs(900);
/// Splits are not held up by it.
const HELD: (&str, &str) = ("mode: Auto", "mode: Paused");
/// Rebalance would spread the new shards, and hide the effect of the trigger under test.
const NO_REBALANCE: (&str, &str) = ("  budget:", "  triggers: {disabled: [Rebalance]}\n  budget:");

/// Well over the 85 % from which on the planner relieves a tier: a compaction must not take it under them meanwhile.
const FULL_PERCENT: f64 = 88.0;
/// Records that are written before it is looked again how full the node is: 2 MiB.
const PORTION: u64 = 512;

/// Over the 80 % of its processors from which on the planner relieves a node.
const OVERLOADED_PERCENT: f64 = 82.0;
/// For so long the load has lasted when it is measured: what was before counts for a fiftieth of the average then.
const SETTLED: Duration = Duration::from_secs(120);
/// What must be left of the load at most.
const LEFT: f64 = 0.6;
const RECORDS: u64 = 12_000;
const READERS: u64 = 8;
/// Records of one scan.
const SCANNED: u64 = 1_000;

/// Lets the planner do what it finds right.
fn let_go(fleet: &Fleet, manifests: &str) {
    let policy = Path::new(manifests).join("policy.yaml");
    let (auto, paused) = HELD;
    let text = std::fs::read_to_string(&policy).unwrap();
    assert!(text.contains(paused), "{text}");
    std::fs::write(&policy, text.replace(paused, auto)).unwrap();
    fleet.ok(&["apply", "-f", policy.to_str().unwrap()]);
}

/// Moves between nodes that have begun for a reason.
fn moved_for(fleet: &Fleet, reason: &str) -> usize {
    moves(fleet).values().flatten().filter(|moved| moved.why.contains(reason)).count()
}

fn used_bytes(status: &v1::NodeStatus) -> u64 {
    status.tiers.iter().map(|tier| tier.used_bytes).sum()
}

/// Tiers are told fastest first. What is too much for the others goes down to this one; what is too much for this one has to leave
/// the node.
fn slowest(status: &v1::NodeStatus) -> &v1::TierStatus {
    status.tiers.last().unwrap()
}

fn disk_percent(status: &v1::NodeStatus) -> f64 {
    slowest(status).used_bytes as f64 / slowest(status).capacity_bytes as f64 * 100.0
}

/// Writes until the slowest tier of a node is nearly full: what the node says then, and how many records there are.
async fn filled_up(client: &Client) -> (v1::NodeStatus, u64) {
    let (begun, mut written) = (Instant::now(), 0);
    loop {
        let told = statuses(client).await;
        let fullest = told.into_iter().max_by_key(used_bytes).unwrap();
        if disk_percent(&fullest) > FULL_PERCENT {
            return (fullest, written);
        }
        assert!(begun.elapsed() < PATIENCE, "{written} records do not fill a node: {:?}", fullest.tiers);
        // What was written last is still on its way down, and must find room there.
        if used_bytes(&fullest) < slowest(&fullest).capacity_bytes / 100 * 97 {
            load(client, written..written + PORTION).await;
            written += PORTION;
        } else {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_is_nearly_full_falls_under_its_low_watermark_and_nothing_is_lost() {
    let fleet = Fleet::new();
    let manifests = one_copy_each(&fleet, &[HELD, NO_REBALANCE, ("size: 2Gi", "size: 128Mi")]);
    fleet.up_from(&manifests).unwrap();
    let client = fleet.client().await;
    let (full, written) = filled_up(&client).await;
    let (before, low) = (disk_percent(&full), slowest(&full).low_watermark * 100.0);

    let_go(&fleet, &manifests);
    let begun = Instant::now();
    let after = loop {
        let told = statuses(&client).await;
        let now = told.iter().find(|status| status.node_id == full.node_id).map(disk_percent);
        if let Some(now) = now.filter(|now| *now < low) {
            break now;
        }
        let table = || fleet.ok(&["get", "tcm"]);
        assert!(begun.elapsed() < PATIENCE, "{before:.0} % before, {now:?} now: {}", table());
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    let moved = moved_for(&fleet, "DiskFull");
    println!(
        "{}: {before:.1} % of its disk before, {after:.1} % after {:?} (low watermark {low:.0} %), {moved} moves",
        full.node,
        begun.elapsed()
    );
    assert!(moved > 0, "something else emptied it: {:?}", moves(&fleet));

    let numbers: Vec<u64> = (0..written).collect();
    for some in numbers.chunks(64) {
        let keys: Vec<_> = some.iter().map(|of| key(*of).into()).collect();
        let found = client.batch_get(&keys).await.unwrap();
        for (of, record) in some.iter().zip(found) {
            assert!(record.is_some_and(|record| record.value == value(*of)), "record {of} of {written}");
        }
    }
}

/// Starts the fleet with one processor for all of its nodes.
///
/// A node counts as overloaded over 80 % of the processors that it may use, which no manifest can change, and its devices are those
/// of all nodes here. Clients on the same machine would need too much of all processors for one node to get there; of one it does.
/// The others may use the same one, and hardly do: as far as anybody measures, they have room.
fn up_on_one_processor(fleet: &Fleet, manifests: &str) {
    let processors = std::thread::available_parallelism().unwrap().get();
    assert!(processors > 1, "clients need a processor of their own");
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap().trim();
    let first = allowed.split(['-', ',']).next().unwrap();
    let mut taskset = fleet.command_under("taskset", &["--cpu-list", first]);
    stdout_of(taskset.args(["local", "up", "-f", manifests, "--address", &fleet.address])).unwrap();
}

/// Scans all records again and again, a part at a time, until it is told to stop; how many parts that were. Only keys are sent: a
/// node has much more to do for them than its client.
async fn reading(client: Client, first: u64, stop: Arc<AtomicBool>) -> u64 {
    let mut part = first;
    while !stop.load(Ordering::SeqCst) {
        let start = part * SCANNED % RECORDS;
        let (start, end) = (key(start).into(), key(start + SCANNED).into());
        let mut scan = client.scan(ScanOptions { start, end, keys_only: true, ..ScanOptions::default() });
        let mut found = 0;
        while let Some(records) = scan.next_chunk().await.unwrap() {
            found += records.len() as u64;
        }
        assert_eq!(found, SCANNED, "records of part {part}");
        part += 1;
    }
    part - first
}

/// What a node bears, in percent.
#[derive(Debug, Clone, Copy)]
struct Burden {
    /// Of its processors' time, averaged as the planner does it.
    cpu: f64,
    /// Of the requests that all nodes answer.
    requests: f64,
}

fn requests(status: &v1::NodeStatus) -> f64 {
    status.shards.iter().map(|shard| shard.reads_per_second + shard.writes_per_second).sum()
}

/// Waits until a node bears as much as asked; `cpu` is what the average begins with.
async fn until_it_bears(fleet: &Fleet, client: &Client, node: u64, cpu: f64, so: impl Fn(Burden) -> bool) -> Burden {
    let mut average = LoadAverage::beginning(&v1::DeviceLoad { cpu_percent: cpu, ..v1::DeviceLoad::default() });
    let begun = Instant::now();
    let mut looked = begun;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let told = statuses(client).await;
        let status = told.iter().find(|status| status.node_id == node);
        let mut load = status.and_then(|status| status.load).unwrap_or_default();
        if status.is_some() {
            average = average.and(&load, looked.elapsed());
            looked = Instant::now();
        }
        average.tell(&mut load);
        let all: f64 = told.iter().map(requests).sum();
        let burden = Burden { cpu: load.cpu_percent, requests: status.map_or(f64::NAN, requests) / all * 100.0 };
        if so(burden) {
            return burden;
        }
        let table = || fleet.ok(&["get", "tcm"]);
        assert!(begun.elapsed() < PATIENCE, "it still bears {burden:?}: {}", table());
    }
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_node_loses_two_fifths_of_its_load_or_more_to_nodes_with_room() {
    let fleet = Fleet::new();
    // All stays in the fastest tier, which is never nearly full: no slow medium holds up the load, and no other trigger comes
    // first. A few shards bear it all.
    let changes = [
        HELD,
        NO_REBALANCE,
        ("tiering: Auto", "tiering: Paused"),
        ("size: 48Mi", "size: 256Mi"),
        ("shardSize: 4Mi", "shardSize: 8Mi"),
    ];
    let manifests = one_copy_each(&fleet, &changes);
    up_on_one_processor(&fleet, &manifests);
    let client = fleet.client().await;
    load(&client, 0..RECORDS).await;
    let overloaded = statuses(&client).await.into_iter().max_by_key(used_bytes).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> =
        (0..READERS).map(|first| tokio::spawn(reading(client.clone(), first, Arc::clone(&stop)))).collect();
    let loaded = Instant::now();
    let is_overloaded =
        |burden: Burden| loaded.elapsed() > SETTLED && burden.cpu > OVERLOADED_PERCENT && burden.requests > 90.0;
    let before = until_it_bears(&fleet, &client, overloaded.node_id, 0.0, is_overloaded).await;

    let_go(&fleet, &manifests);
    let begun = Instant::now();
    let is_relieved = |burden: Burden| burden.cpu <= before.cpu * LEFT && burden.requests <= before.requests * LEFT;
    let after = until_it_bears(&fleet, &client, overloaded.node_id, before.cpu, is_relieved).await;
    let moved = moved_for(&fleet, "NodeOverload");
    println!(
        "{}: {:.0} % of its processor, {:.0} % of all requests before, {:.0} % and {:.0} % after {:?}, {moved} moves",
        overloaded.node,
        before.cpu,
        before.requests,
        after.cpu,
        after.requests,
        begun.elapsed()
    );
    stop.store(true, Ordering::SeqCst);
    for reader in readers {
        assert!(reader.await.unwrap() > 0, "each has read all the while");
    }
    assert!(moved > 0, "something else relieved it: {:?}", moves(&fleet));
}
