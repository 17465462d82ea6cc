//! What is not done: where it cannot be told what happened, nothing is moved, and why is said.

use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use thermocline_client::Client;
use thermocline_fleet::local::SupervisorRecord;
use thermocline_harness::{FIRST, eventually_within, stdout_of, until};

use super::migrations::{Frozen, apply, assert_filled, fill, has_copy, members, until_phase};
use super::quickstart::*;
use super::replicated::{all_whole, whole};

/// A node counts as lost after 30 s; this is well behind that.
const LOST: Duration = Duration::from_secs(45);

/// The moves that have begun.
fn moves(fleet: &Fleet) -> Vec<String> {
    let all = fleet.get(&["tcm"]);
    let has_begun = |one: &&Value| {
        !["Pending", "Proposed", "Approved", "Expired"].contains(&one["status"]["phase"].as_str().unwrap_or("Pending"))
    };
    let begun = all.as_array().unwrap().iter().filter(has_begun);
    begun.map(|one| one["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

async fn ready(fleet: &Fleet) -> Client {
    let client = fleet.client().await;
    all_whole(fleet).await;
    fill(&client).await;
    client
}

/// Waits until an object's events say something.
async fn until_told(fleet: &Fleet, object: &[&str], words: &str) {
    eventually_within(4 * LOST, words, async || fleet.ok(&[&["describe"], object].concat()).contains(words)).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_loses_its_quorum_is_not_repaired_and_why_is_told() {
    let fleet = Fleet::pinned().started(4);
    let client = ready(&fleet).await;
    let (before, _) = members(&client).await;
    let moved = moves(&fleet);
    let frozen = [Frozen::node(&fleet, &before[1]), Frozen::node(&fleet, &before[2])];
    until_told(&fleet, &["tcp", "main"], "2 nodes with replicas are unreachable").await;
    // The meta shard has other members, and may still have a quorum.
    let mut new = moves(&fleet);
    new.retain(|name| !moved.contains(name) && fleet.get(&["tcm", name])["spec"]["shard"] != 0);
    assert!(new.is_empty(), "{new:?}");
    drop(frozen);
    all_whole(&fleet).await;
    let mut after = members(&client).await.0;
    let mut before = before;
    before.sort();
    after.sort();
    assert_eq!(after, before);
    assert_filled(&client).await;
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_gone_and_back_change_nothing() {
    let fleet = Fleet::pinned().started(4);
    let client = ready(&fleet).await;
    let mut before = members(&client).await.0;
    let moved = moves(&fleet);
    let frozen: Vec<Frozen> = fleet.pids().iter().map(|(name, _)| Frozen::node(&fleet, name)).collect();
    tokio::time::sleep(LOST).await;
    drop(frozen);
    // And as processes that end, all at one moment.
    for (_, pid) in fleet.pids() {
        kill(pid);
    }
    all_whole(&fleet).await;
    let mut after = members(&client).await.0;
    before.sort();
    after.sort();
    assert_eq!((after, moves(&fleet)), (before, moved));
    assert_filled(&client).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_the_disks_of_another_cluster_does_not_serve_and_leaves_them_as_they_are() {
    let (fleet, other) = (Fleet::pinned().started(4), Fleet::pinned().started(4));
    let (client, elsewhere) = (ready(&fleet).await, ready(&other).await);
    let (with, _) = members(&client).await;
    let name = &with[1];
    let theirs = fleet.directory().join("theirs");
    other.down().unwrap();
    copy(&other.layout().nodes().join(name), &theirs);
    let mine = fleet.layout().nodes().join(name);
    let (_, pid) = fleet.pids().into_iter().find(|(of, _)| of == name).unwrap();
    std::fs::rename(&mine, fleet.directory().join("mine")).unwrap();
    copy(&theirs, &mine);
    kill(pid);
    until_told(&fleet, &["tcn", name], "belongs to cluster").await;
    // Its members are made anew on the node that is left, and nothing of the others' is touched.
    all_whole(&fleet).await;
    assert!(!members(&client).await.0.contains(name));
    assert_filled(&client).await;
    for disk in ["root", "tiers"] {
        stdout_of(Command::new("diff").arg("-rq").arg(theirs.join(disk)).arg(mine.join(disk))).unwrap();
    }
    drop(elsewhere);
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    stdout_of(Command::new("cp").arg("-a").arg(from).arg(to)).unwrap();
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_supervisor_that_is_killed_at_any_step_of_a_move_leaves_it_to_its_leader_and_the_next_one_follows_it() {
    let fleet = Fleet::pinned().started(4);
    let client = ready(&fleet).await;
    let manifests = fleet.directory().join("manifests");
    for round in 0..10_u64 {
        let (with, without) = members(&client).await;
        let (from, to) = (&with[usize::from(round % 2 == 0)], &without[0]);
        let name = format!("round-{round}");
        apply(&fleet, &name, &format!("kind: MoveReplica, shard: {FIRST}, from: {from}, to: {to}"));
        // From before it is looked at to behind its end.
        tokio::time::sleep(Duration::from_millis(round * 120)).await;
        kill(SupervisorRecord::alive(&fleet.layout()).unwrap().process.pid);
        fleet.ok(&["local", "up", "-f", manifests.to_str().unwrap()]);
        until_phase(&fleet, &name, "Completed").await;
        let (now, _) = members(&client).await;
        assert!(now.len() == 3 && now.contains(to) && !now.contains(from), "round {round}: {now:?}");
        assert!(!has_copy(&client, from).await, "round {round}: its copy is gone");
    }
    assert_filled(&client).await;
}

/// Supervisors that are killed one after the other, from before the first one has looked to where members are on their way; the last
/// one stays.
async fn supervisors_that_are_killed(fleet: &Fleet) {
    for pause in [0, 300, 1000, 2500] {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        kill(SupervisorRecord::alive(&fleet.layout()).unwrap().process.pid);
        supervise(fleet);
    }
}

/// Kills the supervisor as soon as some work is half done, which it must still be then, and starts another one.
fn supervisor_is_killed_midway(fleet: &Fleet, is_midway: impl Fn() -> bool) {
    let supervisor = SupervisorRecord::alive(&fleet.layout()).unwrap().process.pid;
    until("the work is half done", &is_midway);
    kill(supervisor);
    assert!(is_midway(), "it had ended the work: {}", fleet.log());
    supervise(fleet);
}

/// Not by `local up`, which waits until all is well again.
fn supervise(fleet: &Fleet) {
    let log = std::fs::File::options().append(true).open(fleet.layout().supervisor_log()).unwrap();
    let mut setsid = fleet.command_under("setsid", &["--fork"]);
    let begun = setsid.args(["--verbose", "local", "supervise"]).stdout(Stdio::null()).stderr(log).status();
    assert!(begun.unwrap().success());
    until("another one supervises", || SupervisorRecord::alive(&fleet.layout()));
}

/// Waits until another node is in the place of one that is gone, and every shard is whole.
async fn until_replaced(fleet: &Fleet, gone: &str) {
    let is_replaced = |nodes: &[(String, u32)]| nodes.len() == 3 && nodes.iter().all(|(name, _)| name != gone);
    eventually_within(4 * LOST, &format!("{gone} is replaced"), async || is_replaced(&fleet.pids())).await;
    all_whole(fleet).await;
    until("nothing of it is left", || !fleet.layout().node(gone).exists());
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_supervisor_that_is_killed_in_the_middle_of_a_drain_or_a_replacement_leaves_it_to_the_next_one() {
    let fleet = Fleet::pinned().started(3);
    let client = ready(&fleet).await;
    let drained = members(&client).await.0.remove(0);
    fleet.ok(&["drain", &drained, "--no-wait"]);
    supervisor_is_killed_midway(&fleet, || fleet.pids().len() == 4);
    supervisors_that_are_killed(&fleet).await;
    until_replaced(&fleet, &drained).await;

    // It finds the nodes that are there now.
    let client = fleet.client().await;
    let lost = members(&client).await.0.remove(1);
    let (_, pid) = fleet.pids().into_iter().find(|(of, _)| *of == lost).unwrap();
    // Away before it ends, so that it cannot start from it again.
    std::fs::rename(fleet.layout().node(&lost), fleet.directory().join("gone")).unwrap();
    kill(pid);
    supervisors_that_are_killed(&fleet).await;
    until_replaced(&fleet, &lost).await;
    assert_filled(&fleet.client().await).await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn supervisors_that_are_killed_while_a_cluster_begins_splits_merges_and_restarts_are_followed_by_one_that_ends_it()
 {
    let fleet = Fleet::pinned();
    let manifests = fleet.quickstart();
    // It gives up waiting at once, while the supervisor has hardly begun.
    let up = ["local", "up", "-f", manifests.to_str().unwrap(), "--address", &fleet.address, "--wait", "0s"];
    fleet.refused(&up, 5);
    until("one supervises", || SupervisorRecord::alive(&fleet.layout()));
    supervisors_that_are_killed(&fleet).await;
    all_whole(&fleet).await;
    let client = fleet.client().await;
    fill(&client).await;

    apply(&fleet, "split", &format!("kind: SplitShard, shard: {FIRST}, at: key100"));
    supervisors_that_are_killed(&fleet).await;
    until_phase(&fleet, "split", "Completed").await;
    whole(&fleet, FIRST).await;
    apply(&fleet, "merge", &format!("kind: MergeShards, shard: {FIRST}"));
    supervisors_that_are_killed(&fleet).await;
    until_phase(&fleet, "merge", "Completed").await;
    assert_filled(&client).await;

    let before = fleet.pids();
    fleet.ok(&["apply", "-f", &fleet.edited("tiers.yaml", "size: 1Gi", "size: 1Gi\n  profile: {openFiles: 900}")]);
    supervisor_is_killed_midway(&fleet, || {
        (1..before.len()).contains(&fleet.pids().iter().filter(|node| before.contains(node)).count())
    });
    supervisors_that_are_killed(&fleet).await;
    let restarted = || fleet.pids().iter().filter(|node| !before.contains(node)).count();
    eventually_within(4 * LOST, "every node has restarted", async || restarted() == before.len()).await;
    all_whole(&fleet).await;
    assert_filled(&client).await;
}
