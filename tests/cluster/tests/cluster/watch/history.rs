//! Compares what watches deliver with the writes that were acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use thermocline_client::{Change, Client, Watch, WatchBatch, WatchOptions};
use thermocline_harness::{Cluster, NODES, Spec};
use tokio_util::sync::CancellationToken;

use super::catch_up;
use super::writers::{History, Writers, crash, reshape, rounds};

fn options() -> WatchOptions {
    WatchOptions::default().progress_interval(Duration::from_millis(100))
}

async fn follow(mut watch: Watch, stop: CancellationToken) -> Result<Vec<WatchBatch>> {
    let mut batches = Vec::new();
    while let Some(batch) = stop.run_until_cancelled(watch.next_batch()).await {
        batches.push(batch?);
    }
    batches.extend(catch_up(&mut watch).await?);
    Ok(batches)
}

/// Resumes on the next node whenever it has caught up.
async fn hop(nodes: Vec<Client>, mut token: Bytes, stop: CancellationToken) -> Result<Vec<WatchBatch>> {
    let mut batches = Vec::new();
    for node in nodes.iter().cycle() {
        let is_last = stop.is_cancelled();
        batches.extend(catch_up(&mut node.watch(options().resume(token))?).await?);
        token = batches.last().unwrap().resume_token.clone();
        if is_last {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(batches)
}

fn parts(change: &Change) -> (&Bytes, u64, Option<&Bytes>) {
    match change {
        Change::Put { record, .. } => (&record.key, record.version, Some(&record.value)),
        Change::Delete { key, version } => (key, *version, None),
        other => panic!("{other:?}"),
    }
}

/// Each change must be the next one of its key, and no progress mark may pass a change that has not arrived.
fn check(history: &History, batches: &[WatchBatch]) {
    let mut pending: BTreeMap<_, _> = history.iter().map(|(key, writes)| (key, writes.as_slice())).collect();
    for batch in batches {
        for (key, version, value) in batch.changes.iter().map(parts) {
            let next = pending.get_mut(key).unwrap().split_off_first();
            assert_eq!(next.map(|next| (next.version, next.value.as_ref())), Some((version, value)), "{key:?}");
        }
        let oldest = pending.values().filter_map(|writes| writes.first()).map(|write| write.acknowledged).min();
        assert!(oldest.is_none() || oldest >= batch.complete_at, "a progress mark came before a change that it covers");
    }
    assert!(pending.values().all(|writes| writes.is_empty()), "changes are missing");
}

/// The history from where a watch with a snapshot joined it. A key outside the snapshot must have been absent.
fn since_snapshot(history: &History, batches: &[WatchBatch]) -> History {
    let changes = || {
        batches.iter().flat_map(|batch| batch.changes.iter().map(|change| (parts(change), batch.snapshot.is_some())))
    };
    let mut rest = history.clone();
    for (key, writes) in &mut rest {
        let first = changes().find(|((changed, ..), _)| *changed == key);
        let (version, is_in_snapshot) = first.map_or((u64::MAX, false), |((_, version, _), page)| (version, page));
        let before = writes.drain(..writes.partition_point(|write| write.version < version)).next_back();
        assert!(is_in_snapshot || before.is_none_or(|write| write.value.is_none()), "the snapshot lacks {key:?}");
    }
    rest
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn no_change_is_missed_or_reordered_across_splits_merges_moves_and_leader_kills() -> Result<()> {
    let (cluster, stop) = (Cluster::start(Spec::default().paused())?, CancellationToken::new());
    let (client, mut nodes) = (cluster.client().await?, Vec::new());
    for node in NODES {
        nodes.push(cluster.client_of(cluster.kv(node)?).await?);
    }
    let mut watch = client.watch(options())?;
    let start = watch.next_batch().await?.resume_token;
    let steady = tokio::spawn(follow(watch, stop.clone()));
    let hopping = tokio::spawn(hop(nodes, start.clone(), stop.clone()));
    let writers = Writers::start(&client);
    reshape(&cluster)?;

    // The new replica has none of the history that this watch reads.
    cluster.move_leader("k")?;
    let mut watch = client.watch(options().resume(start))?;
    let backlog = catch_up(&mut watch).await?;
    let late = tokio::spawn(follow(watch, stop.clone()));
    let joined = tokio::spawn(follow(client.watch(options().snapshot(true))?, stop.clone()));
    for round in 0..rounds() {
        if round > 0 {
            reshape(&cluster)?;
        }
        crash(&cluster, &[&cluster.shard_of("k")?.leader])?;
    }

    let history = writers.finish().await?;
    stop.cancel();
    let changes = history.values().flatten().count();
    assert!(changes >= 50, "only {changes} changes were written");
    check(&history, &steady.await??);
    check(&history, &hopping.await??);
    check(&history, &[backlog, late.await??].concat());
    let joined = joined.await??;
    check(&since_snapshot(&history, &joined), &joined);
    println!("four watches matched {changes} changes");
    cluster.finish()
}
