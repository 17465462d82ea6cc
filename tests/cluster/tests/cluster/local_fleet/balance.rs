//! A fleet that balances itself, and then leaves things where they are.
//!
//! `BALANCE_QUIET_SECONDS` says for how long nothing may move under a steady load (`make balance`: 600).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use thermocline_client::{Batch, Client};
use thermocline_fleet::rebalance::disk_imbalance;
use thermocline_harness::{eventually_within, requests, setting};
use thermocline_proto::v1::NodeStatus;

use super::quickstart::*;
use super::replicated::statuses;

/// Splits and moves of some tens of MiB, on a machine that is busy.
const PATIENCE: Duration = Duration::from_secs(600);
/// Shorter than load is averaged over.
const SWING: Duration = Duration::from_secs(15);
const RECORDS: u64 = 12_000;
const VALUE_BYTES: usize = 4 << 10;
/// What the planner calls balanced, by bytes and by load.
const BALANCED_PERCENT: f64 = 20.0;

fn quiet() -> Duration {
    Duration::from_secs(setting("BALANCE_QUIET_SECONDS", 60))
}

/// The manifests of a fleet of three whose shards have one replica each, all of them on the first node at first; with `changes`,
/// each a text and what takes its place.
pub fn one_copy_each(fleet: &Fleet, changes: &[(&str, &str)]) -> String {
    let folder = fleet.directory().join("manifests");
    std::fs::create_dir_all(&folder).unwrap();
    for entry in std::fs::read_dir(small_shards()).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let text = text.replace("replication:\n", "replication:\n    data: 1\n");
        let text = changes.iter().fold(text, |text, (from, to)| text.replace(*from, to));
        std::fs::write(folder.join(path.file_name().unwrap()), text).unwrap();
    }
    folder.to_str().unwrap().to_owned()
}

/// Every byte another one, so that compression does not decide how much there is.
pub fn value(number: u64) -> Vec<u8> {
    requests::noise(number, VALUE_BYTES)
}

pub fn key(number: u64) -> String {
    format!("key{number:06}")
}

/// Writes these records; how many must be a multiple of eight.
pub async fn load(client: &Client, records: Range<u64>) {
    let mut number = records.start;
    while number < records.end {
        let batch = (number..number + 8).fold(Batch::new(), |batch, of| batch.put(key(of), value(of)));
        match client.write(batch).await {
            Ok(_) => {}
            // It was split within the batch meanwhile.
            Err(thermocline_client::Error::BatchSpansShards { .. }) => {
                for of in number..number + 8 {
                    client.put(key(of), value(of)).await.unwrap();
                }
            }
            Err(error) => panic!("{error}"),
        }
        number += 8;
    }
}

/// The moves of replicas that have begun, by shard: from where to where, in their order, and why.
pub fn moves(fleet: &Fleet) -> BTreeMap<u64, Vec<Moved>> {
    let all = fleet.get(&["tcm"]);
    let mut found: Vec<&Value> = all.as_array().unwrap().iter().collect();
    found.sort_by_key(|object| object["metadata"]["creationTimestamp"].as_str().unwrap_or_default().to_owned());
    let mut by_shard: BTreeMap<u64, Vec<_>> = BTreeMap::new();
    for object in found {
        let begun = ["Running", "Verifying", "Completed"].contains(&object["status"]["phase"].as_str().unwrap_or(""));
        if let (true, Some(shard), "MoveReplica") =
            (begun, object["spec"]["shard"].as_u64(), object["spec"]["kind"].as_str().unwrap_or(""))
        {
            let node = |field: &str| object["spec"][field].as_str().unwrap_or_default().to_owned();
            let why = format!("{}: {}", object["spec"]["reason"], object["status"]["forecast"]);
            by_shard.entry(shard).or_default().push(Moved { from: node("from"), to: node("to"), why });
        }
    }
    by_shard
}

/// A move of a replica.
#[derive(Debug)]
pub struct Moved {
    from: String,
    to: String,
    /// The trigger's name, and what was forecast.
    pub why: String,
}

/// The planner's score, the larger imbalance of bytes and of load; none until the fleet tells it.
fn score(fleet: &Fleet) -> Option<f64> {
    fleet.get(&["tc", "demo"])["status"]["imbalancePercent"].as_f64()
}

/// Waits until the score is one of a balanced fleet: processors have bursts that no move would take away.
async fn until_balanced(fleet: &Fleet) -> f64 {
    let balanced = async || score(fleet).filter(|score| *score <= BALANCED_PERCENT);
    eventually_within(PATIENCE, "the nodes are balanced", balanced).await
}

/// Keeps the status of each node in which its disks held the least.
fn keep_lowest(lowest: &mut [NodeStatus], now: Vec<NodeStatus>) {
    let used = |status: &NodeStatus| status.tiers.iter().map(|tier| tier.used_bytes).sum::<u64>();
    for status in now {
        if let Some(kept) = lowest.iter_mut().find(|kept| kept.node_id == status.node_id && used(kept) > used(&status))
        {
            *kept = status;
        }
    }
}

fn count(moves: &BTreeMap<u64, Vec<Moved>>) -> usize {
    moves.values().map(Vec::len).sum()
}

/// Moves that undo an earlier one of the same shard.
fn thrash(moves: &BTreeMap<u64, Vec<Moved>>) -> usize {
    let undone = |of: &Vec<Moved>| {
        let goes_back =
            |place: usize| of[..place].iter().any(|before| before.from == of[place].to && before.to == of[place].from);
        (0..of.len()).filter(|place| goes_back(*place)).count()
    };
    moves.values().map(undone).sum()
}

/// Reads and writes keys that `choose` gives until it is told to stop; how many were answered.
fn using(
    client: &Client,
    choose: impl Fn(u64) -> u64 + Send + 'static,
) -> (Arc<AtomicBool>, tokio::task::JoinHandle<u64>) {
    let (stop, client) = (Arc::new(AtomicBool::new(false)), client.clone());
    let told = Arc::clone(&stop);
    let used = tokio::spawn(async move {
        let mut number = 0;
        while !told.load(Ordering::SeqCst) {
            number += 1;
            let of = choose(number) % RECORDS;
            if number % 4 == 0 {
                client.put(key(of), value(of)).await.unwrap();
            } else {
                assert!(client.get(key(of)).await.unwrap().is_some(), "{of}");
            }
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        number
    });
    (stop, used)
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn what_is_all_on_one_node_is_spread_without_a_hand_and_then_stays_where_it_is() {
    let fleet = Fleet::new();
    let manifests = one_copy_each(&fleet, &[("size: 2Gi", "size: 256Mi")]);
    fleet.up_from(&manifests).unwrap();
    let client = fleet.client().await;
    load(&client, 0..RECORDS).await;
    // What is overwritten again and again takes room too, and counts.
    let (stop, used) = using(&client, |number| number.wrapping_mul(7919));
    let begun = Instant::now();
    let (mut still_since, mut before) = (Instant::now(), 0);
    // Balanced, and no split or move has come after it for a while.
    loop {
        let (now, imbalance) = (count(&moves(&fleet)), disk_imbalance(&statuses(&client).await));
        if now != before || imbalance > BALANCED_PERCENT {
            (still_since, before) = (Instant::now(), now);
        }
        let score = score(&fleet);
        let is_balanced = score.is_some_and(|score| score <= BALANCED_PERCENT);
        if before > 0 && is_balanced && still_since.elapsed() > Duration::from_secs(60) {
            break;
        }
        let table = || fleet.ok(&["get", "tcm"]);
        assert!(
            begun.elapsed() < PATIENCE,
            "imbalance {imbalance:.0} % by bytes, {score:?} % in all, after {before} moves: {}",
            table()
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    println!("balanced after {:?} and {before} moves", begun.elapsed());

    let quiet_since = Instant::now();
    let mut lowest = statuses(&client).await;
    while quiet_since.elapsed() < quiet() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = moves(&fleet);
        assert_eq!(count(&now), before, "nothing moves under a steady load: {now:?}");
        keep_lowest(&mut lowest, statuses(&client).await);
    }
    // Under the load: without it nodes are alike.
    let score = until_balanced(&fleet).await;
    stop.store(true, Ordering::SeqCst);
    assert!(used.await.unwrap() > 1000, "a load that is none shows nothing");
    // Overwritten records make each node's usage a sawtooth, whose trough is its live data.
    let imbalance = disk_imbalance(&lowest);
    println!("imbalance {score} % under the load, {imbalance:.0} % by bytes after compactions");
    assert!(imbalance <= BALANCED_PERCENT, "{imbalance}");

    // What is hot goes from one end of the keys to the other and back, faster than a move would pay.
    let phase = Arc::new(AtomicU64::new(0));
    let told = Arc::clone(&phase);
    let ends = move |number: u64| match told.load(Ordering::SeqCst) % 2 {
        0 => number % 500,
        _ => RECORDS - 1 - number % 500,
    };
    let clients: Vec<_> = (0..16).map(|_| using(&client, ends.clone())).collect();
    let mut worst = 0.0_f64;
    for _ in 0..quiet().as_secs() / SWING.as_secs() {
        tokio::time::sleep(SWING).await;
        worst = worst.max(self::score(&fleet).unwrap_or_default());
        phase.fetch_add(1, Ordering::SeqCst);
    }
    for (stop, used) in clients {
        stop.store(true, Ordering::SeqCst);
        used.await.unwrap();
    }
    println!("imbalance up to {worst} % under the oscillating load");
    assert!(worst > BALANCED_PERCENT, "a load that leaves the nodes even tempts nobody to move");
    let after = moves(&fleet);
    println!("{} moves more under an oscillating load, {} of all went back", count(&after) - before, thrash(&after));
    assert_eq!(thrash(&after), 0, "{after:?}");
    for (shard, of) in &after {
        assert!(of.len() <= 4, "shard {shard} has moved {} times: {of:?}", of.len());
    }
}
