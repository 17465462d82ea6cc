//! A node on which the wipe of a removed replica takes long, as the compaction of a hard disk does.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use thermocline_harness::eventually;
use thermocline_proto::replica::v1::ShardRecovery;
use thermocline_shard::command::{Command, Split};
use thermocline_shard::host::{ForceError, HostError};
use thermocline_shard::{NodeId, ReplicaId, Role, ShardId};
use tokio::task::JoinHandle;

use super::hosts::{ALONE, Disks, FIRST, Running, SECOND, key, shard};
use super::stopping::{Left, Wiping};
use crate::hosts::fleet::{Wires, range};

const THIRD: ReplicaId = ReplicaId(3);

/// Holds the wipe until it is dropped.
struct HeldWipe(Arc<Wiping>);

impl Drop for HeldWipe {
    fn drop(&mut self) {
        self.0.held.store(false, Ordering::SeqCst);
    }
}

/// Splits the first shard, and waits until the new one runs.
async fn split(running: &Running, at: u64, new: ReplicaId) {
    let parent = running.host.resident(FIRST).unwrap();
    let epoch = parent.descriptor().unwrap().epoch;
    let split = Split { at: key(at), epoch, right: ShardId(new.0), replicas: vec![(FIRST, new)] };
    parent.replica().propose(&Command::Split(split)).await.unwrap();
    eventually("the new shard starts", async || running.host.resident(new)).await;
}

/// A node that is wiping the keys from `key100` on.
async fn wiping(disks: &Disks) -> (Running, HeldWipe, JoinHandle<Result<(), HostError>>) {
    let running = disks.run(NodeId(1), &Wires::default(), &Left::all()).await.unwrap();
    running.host.begin(FIRST, shard()).await.unwrap();
    running.must_put(0).await;
    split(&running, 100, SECOND).await;
    let (host, wipe) = (Arc::clone(&running.host), HeldWipe(Arc::clone(&running.host.store().wiping)));
    wipe.0.held.store(true, Ordering::SeqCst);
    let removal = tokio::spawn(async move { host.remove(SECOND).await });
    eventually("the wipe begins", async || wipe.0.begun.load(Ordering::SeqCst).then_some(())).await;
    (running, wipe, removal)
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_replicas_start_during_a_wipe() {
    let disks = Disks::new(ALONE);
    let (running, wipe, removal) = wiping(&disks).await;
    let other_keys = range("", "key100");
    let create = running.host.create(ReplicaId(4), ShardId(1), Role::Witness, Some(&other_keys));
    tokio::time::timeout(Duration::from_secs(30), create).await.expect("the creation waits for the wipe").unwrap();
    split(&running, 50, THIRD).await;
    running.must_put(60).await;
    drop(wipe);
    removal.await.unwrap().unwrap();
    running.host.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_with_the_keys_or_the_id_of_a_removed_one_waits_for_the_wipe() {
    let disks = Disks::new(ALONE);
    let (running, wipe, removal) = wiping(&disks).await;
    let (host, wiped_keys, other_keys) = (&running.host, range("key200", "key300"), range("", "key100"));
    let mut same_keys = Box::pin(host.create(THIRD, ShardId(2), Role::Data, Some(&wiped_keys)));
    let mut same_id = Box::pin(host.create(SECOND, ShardId(1), Role::Witness, Some(&other_keys)));
    assert!((&mut same_keys).now_or_never().is_none());
    assert!((&mut same_id).now_or_never().is_none());
    drop(wipe);
    let (removal, same_keys, same_id) = tokio::join!(removal, same_keys, same_id);
    removal.unwrap().unwrap();
    same_keys.unwrap();
    assert!(matches!(same_id, Err(HostError::Removed { .. })), "{same_id:?}");
    host.stop().await;
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_recovery_does_not_overtake_a_queued_removal() {
    let disks = Disks::new(ALONE);
    let (running, wipe, removal) = wiping(&disks).await;
    let mut queued = Box::pin(running.host.remove(FIRST));
    let mut recovery = Box::pin(running.host.force_quorum(FIRST, ShardRecovery::default()));
    assert!((&mut queued).now_or_never().is_none());
    assert!((&mut recovery).now_or_never().is_none());
    drop(wipe);
    let (removal, queued, recovery) = tokio::join!(removal, queued, recovery);
    removal.unwrap().unwrap();
    queued.unwrap();
    assert!(matches!(recovery, Err(ForceError::NoData(FIRST))), "{recovery:?}");
    running.host.stop().await;
}
