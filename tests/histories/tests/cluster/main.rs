//! Clients of a cluster with shards while its nodes are killed, stopped, parted and slowed, their clocks jump and their devices are
//! full, and while its shards split, move, change tiers and are led by others, and nodes are emptied: what clients saw is
//! linearizable, what was begun ends, and everything comes back.
//!
//! `THERMOCLINE_SEED` repeats a schedule of faults, the calls and what is asked of shards; `HISTORY_SECONDS` lengthens each run.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bank;
mod copies;
mod hand;
mod media;
mod members;
mod resp;
mod stale;
mod stirring;
#[path = "../support/mod.rs"]
mod support;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hand::PATIENCE;
use members::{Members, NODES};
use stale::FromMemory;
use support::DEVICES;
use support::run::{Run, milliseconds, palette, seed};
use thermocline_faults::Palette;
use thermocline_harness::{FIRST, setting};
use thermocline_histories::{Counts, Minimums, Verdict};
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change;
use tokio::sync::Mutex;

const CLIENTS: usize = 10;
/// The length of a run unless `HISTORY_SECONDS` says otherwise: about one fault of each kind.
const SHORT_SECONDS: u64 = 45;
/// From this length on, a run must have had every kind of shard change.
const FULL_SECONDS: u64 = 150;
/// Shards are split between these.
const PREFIXES: [&str; 6] = ["history/a/", "history/b/", "history/c/", "history/d/", "history/e/", "history/f/"];
/// One cluster at a time: two would only take each other's processor.
static ALONE: Mutex<()> = Mutex::const_new(());

/// What may go wrong, one thing after the other; a fifth of the run and half a minute at most, as a rule a few seconds.
fn faults() -> Palette {
    let longest = Duration::from_secs(setting("HISTORY_SECONDS", SHORT_SECONDS).min(FULL_SECONDS) / 5);
    Palette {
        processes: NODES,
        devices: DEVICES.len(),
        lasting: (milliseconds(500), longest),
        quiet: (milliseconds(1000), milliseconds(3000)),
        ..palette()
    }
}

fn run(name: &'static str, seconds: u64, palette: Palette) -> Run {
    Run { prefixes: PREFIXES.map(str::to_owned).to_vec(), ..Run::new(name, seconds, palette) }
}

/// What a run of so many seconds must have had, beside an election for each leader that was killed.
///
/// The first six of a round's ten turns ask for each of these, and take less than the 150 s of the shortest run. So a round takes
/// less than 250 s, and half an hour has seven of them. What three bring is asked of it: others may be in vain, for members are away.
fn least(seconds: u64) -> Counts {
    if seconds < FULL_SECONDS {
        return Counts::of([("changes of shards", 1), ("changes of tier", 1)]);
    }
    let in_ten_minutes =
        [("moves", 3), ("splits", 1), ("merges", 1), ("changes of tier", 3), ("drains", 1), ("exchanges", 1)];
    Counts::of(in_ten_minutes.map(|(what, count)| (what, count * (seconds / 600).max(1))))
}

/// Runs clients, faults and changes of shards beside each other; all must have happened, and hold.
async fn must_hold(number: u8, run: Run) {
    let (name, seconds) = (run.name, setting("HISTORY_SECONDS", run.seconds));
    let (members, hosts) = Members::start(number).await;
    let hand = members.hand.clone();
    let clients = hand::clients(&hosts, CLIENTS).await;
    let stop = Arc::new(AtomicBool::new(false));
    let stirring = tokio::spawn(stirring::stir(hand.clone(), seed(), name, Arc::clone(&stop)));
    let media = tokio::spawn(media::change(hand.clone(), seed(), Arc::clone(&stop)));
    let (mut counts, silence, members) = run.must_be_linearizable(clients, members).await;
    stop.store(true, Ordering::SeqCst);
    let stirred = stirring.await.unwrap();
    counts.extend([("changes of shards", stirred.clone().into_iter().map(|(_, count)| count).sum())]);
    counts.extend(stirred);
    counts.extend(media.await.unwrap());
    let members = members.must_all_serve().await;
    let rest = hand.must_come_to_rest().await;
    copies::must_be_equal(&hand, &rest).await;
    counts.extend([("elections", hand.elections(&members.killed)), ("lease reads", members.lease_reads())]);
    println!("{name}: {counts}");
    drop(members);
    let mut least = least(seconds);
    least.extend([("elections", counts.get("kills").max(1)), ("lease reads", 100)]);
    Minimums(least).check(&counts).unwrap();
    assert!(silence < PATIENCE, "no client was answered for {silence:?}");
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_stays_linearizable_while_nodes_are_lost_and_parted_and_its_shards_change() {
    let _alone = ALONE.lock().await;
    let palette = Palette { kills: 2, pauses: 1, pairs: 2, islands: 2, ..faults() };
    must_hold(0, run("cluster-parted", SHORT_SECONDS, palette)).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_stays_linearizable_while_devices_and_clocks_fail_and_its_shards_change() {
    let _alone = ALONE.lock().await;
    let palette = Palette { full: 2, slow: 2, clocks: 1, kills: 1, pairs: 1, ..faults() };
    must_hold(1, run("cluster-devices", SHORT_SECONDS, palette)).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn transfers_across_shards_keep_the_total_under_kills_partitions_splits_and_moves() {
    let _alone = ALONE.lock().await;
    let (members, hosts) = Members::start(5).await;
    let (hand, stop) = (members.hand.clone(), Arc::new(AtomicBool::new(false)));
    let bank = bank::Bank::open(&hand, hand::clients(&hosts, 3).await, &stop).await;
    let stirring = tokio::spawn(stirring::stir(hand.clone(), seed(), "bank", Arc::clone(&stop)));
    // Plain writes take another path in a shard that has seen a transaction, so their history is checked here too.
    let run = run("bank", 30, Palette { kills: 2, pairs: 1, islands: 1, clocks: 1, ..faults() });
    let (mut counts, _, members) = run.must_be_linearizable(hand::clients(&hosts, CLIENTS).await, members).await;
    stop.store(true, Ordering::SeqCst);
    counts.extend(stirring.await.unwrap());
    let _members = members.must_all_serve().await;
    counts.extend(bank.close().await);
    copies::must_be_equal(&hand, &hand.must_come_to_rest().await).await;
    println!("bank: {counts}");
    Minimums(Counts::of([("transfers", 20)])).check(&counts).unwrap();
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn the_redis_port_stays_linearizable_under_kills_partitions_and_shard_changes() {
    let _alone = ALONE.lock().await;
    let (members, hosts) = Members::start(4).await;
    let (hand, stop) = (members.hand.clone(), Arc::new(AtomicBool::new(false)));
    assert!(hand.change(FIRST, Change::Split(v1::SplitShard { at: PREFIXES[3].into() })).await);
    let stirring = tokio::spawn(stirring::stir(hand.clone(), seed(), "redis", Arc::clone(&stop)));
    let run = run("redis", SHORT_SECONDS, Palette { kills: 2, pauses: 1, pairs: 1, islands: 2, clocks: 1, ..faults() });
    let (_, _, members) = run.must_be_linearizable(resp::clients(&hosts, 2 * CLIENTS), members).await;
    stop.store(true, Ordering::SeqCst);
    println!("redis: {}", stirring.await.unwrap());
    let _members = members.must_all_serve().await;
    copies::must_be_equal(&hand, &hand.must_come_to_rest().await).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_comes_to_a_full_node_is_there_when_the_node_has_space() {
    let _alone = ALONE.lock().await;
    let (members, hosts) = Members::start(3).await;
    let hand = members.hand.clone();
    let client = hand::clients(&hosts, 1).await.remove(0);
    for number in 0..100 {
        client.put(format!("history/a/{number}"), "1").await.unwrap();
    }
    let (full, node) = (3, hand.nodes.statuses().await[3].1.node_id);
    members.nodes[full].fill_up(1, true);
    let mover = hand.clone();
    let moving = tokio::spawn(async move {
        let add = |job| Change::AddReplica(v1::AddReplica { job, node, witness: false, bytes_per_second: 0 });
        mover.job(FIRST, add).await
    });
    tokio::time::sleep(milliseconds(8000)).await;
    members.nodes[full].fill_up(1, false);
    assert_eq!(moving.await.unwrap().as_deref(), Some("Done"));
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_a_cluster_that_reads_what_it_remembers_is_a_violation() {
    let _alone = ALONE.lock().await;
    let (members, hosts) = Members::start(2).await;
    let clients = hand::clients(&hosts, CLIENTS).await.into_iter().map(FromMemory::new).collect();
    let run = run("cluster-stale", 10, Palette::default());
    let verdict = tokio::time::timeout(Duration::from_secs(600), run.judged(clients, members)).await.unwrap().verdict;
    assert!(matches!(verdict, Verdict::Violation { .. }), "{verdict:?}");
}
