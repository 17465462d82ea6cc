//! A node whose shard splits, absorbs what split off, or leaves, killed before each of its writes meanwhile.

use std::time::Duration;

use futures::future::join_all;
use thermocline_engine::KeyRange;
use thermocline_harness::eventually;
use thermocline_shard::command::{Command, Split};
use thermocline_shard::host::{HostError, Resident};
use thermocline_shard::job::JobKind;
use thermocline_shard::machine::ShardStore;
use thermocline_shard::{Epoch, NodeId, Role, ShardId};

use super::hosts::{ALONE, Disks, FIRST, Running, SECOND, begin, key, shard};
use super::stopping::{Left, Stopping};
use crate::hosts::fleet::Wires;

const NODE: NodeId = NodeId(1);
const RIGHT: ShardId = ShardId(2);
/// The first key of what splits off.
const MIDDLE: u64 = 100;
/// So many nodes are killed at the same time: each waits most of the time.
const AT_ONCE: i64 = 8;

/// Kills a node before its first write, its second one and so on, until there are no more.
async fn before_each_write<F: Future<Output = bool>>(is_killed: impl Fn(i64) -> F) -> i64 {
    for first in (0..).step_by(AT_ONCE as usize) {
        let killed = join_all((first..first + AT_ONCE).map(&is_killed)).await;
        if let Some(writes) = killed.iter().position(|killed| !killed) {
            return first + writes as i64;
        }
    }
    unreachable!("writes end")
}

/// What came of it shows in the shard, where the node lives.
async fn say(shard: &Resident<Stopping>, command: &Command) {
    let _ = tokio::time::timeout(Duration::from_secs(5), shard.replica().propose(command)).await;
}

/// Has the shard split and become one again, from wherever it is, while keys are written; ends early where the node is killed.
async fn split_and_merge(running: &Running, left: &Left, acknowledged: &mut Vec<u64>) {
    let (mut next, mut job) = (acknowledged.len() as u64, acknowledged.len() as u64);
    eventually("the shard has split and is one again", async || {
        for number in [next, MIDDLE + next] {
            if left.is_over() {
                return Some(());
            }
            if running.put(number).await {
                acknowledged.push(number);
            }
        }
        next += 1;
        let (whole, part) = (running.host.resident(FIRST)?, running.host.of_shard(RIGHT));
        let descriptor = whole.descriptor()?;
        if descriptor.epoch == Epoch(1) {
            let replicas = vec![(FIRST, SECOND)];
            let split = Split { at: key(MIDDLE), epoch: Epoch(1), right: RIGHT, replicas };
            say(&whole, &Command::Split(split)).await;
            return None;
        }
        if descriptor.range == KeyRange::all() {
            return part.is_none().then_some(());
        }
        let right_epoch = part?.descriptor()?.epoch;
        if whole.view().jobs.running().is_none() {
            job += 1;
            let kind = JobKind::Merge { right: RIGHT, left_epoch: descriptor.epoch, right_epoch };
            say(&whole, &begin(job, kind)).await;
        }
        None
    })
    .await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_killed_before_any_write_of_a_split_or_a_merge_loses_nothing_and_comes_to_the_end_of_it() {
    let writes = before_each_write(async |count| {
        let (disks, wires, left) = (Disks::new(ALONE), Wires::default(), Left::all());
        let running = disks.run(NODE, &wires, &left).await.unwrap();
        running.host.begin(FIRST, shard()).await.unwrap();
        running.must_put(0).await;
        let mut acknowledged = vec![0];
        left.set(count);
        split_and_merge(&running, &left, &mut acknowledged).await;
        let killed = left.is_over();
        running.kill(&wires).await;
        let again = disks.run(NODE, &wires, &Left::all()).await.unwrap();
        split_and_merge(&again, &Left::all(), &mut acknowledged).await;
        let lost = |number: &&u64| disks.store.get(&key(**number)).unwrap().is_none();
        let lost: Vec<_> = acknowledged.iter().filter(lost).collect();
        assert_eq!(lost, Vec::<&u64>::new(), "killed before write {count}");
        again.kill(&wires).await;
        killed
    });
    let writes = writes.await;
    println!("{writes} writes");
    assert!(writes > 20, "{writes} writes are not all of them");
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_whose_node_is_killed_before_any_write_of_its_removal_is_there_wholly_or_leaves_nothing() {
    let writes = before_each_write(async |count| {
        let (disks, wires, left) = (Disks::new(ALONE), Wires::default(), Left::all());
        let running = disks.run(NODE, &wires, &left).await.unwrap();
        running.host.begin(FIRST, shard()).await.unwrap();
        running.must_put(0).await;
        left.set(count);
        let removed = running.host.remove(FIRST).await;
        let killed = left.is_over();
        assert!(killed || removed.is_ok(), "{removed:?}");
        running.kill(&wires).await;
        let again = disks.run(NODE, &wires, &Left::all()).await.unwrap();
        if again.host.resident(FIRST).is_some() {
            assert!(killed);
            again.must_put(1).await;
            assert!(disks.store.get(&key(0)).unwrap().is_some(), "killed before write {count}");
        } else {
            assert_eq!(disks.store.logical_hash(&KeyRange::all()).unwrap().records, 0, "killed before write {count}");
            let created = again.host.create(FIRST, ShardId(1), Role::Data, None).await;
            assert!(matches!(created, Err(HostError::Removed { .. })), "killed before write {count}: {created:?}");
        }
        again.kill(&wires).await;
        killed
    });
    let writes = writes.await;
    println!("{writes} writes");
    assert!(writes > 4, "{writes} writes are not all of them");
}
