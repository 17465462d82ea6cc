//! Backups while the cluster changes, and while its parts fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::Signal;
use thermocline_client::Batch;
use thermocline_fleet::local::{SupervisorRecord, process};

use super::*;

/// More than the buffers between a node and the repository hold, so an export is still open when the first chunks are stored.
const RECORDS: u64 = 6000;

fn start_slow_backup(fleet: &Fleet, s3: &S3, name: &str, rate: &str) {
    apply(
        fleet,
        &[s3.secret(), object("Backup", name, json!({"destination": s3.destination(), "bytesPerSecond": rate}))],
    );
    until_backup(fleet, name, is_uploading);
}

/// Writes `live/N`, and `N` to a key at each end of the filled records in one batch. `count` has the acknowledged rounds.
async fn write_forever(client: Client, count: Arc<AtomicU64>) {
    loop {
        let number = count.load(Ordering::SeqCst).to_string();
        let pair = Batch::new().put("a", number.clone()).put("e", number.clone());
        // A split between the pair's keys makes the batch invalid.
        let _ = client.write(pair).await;
        if client.put(format!("live/{number:0>8}"), number).await.is_ok() {
            count.fetch_add(1, Ordering::SeqCst);
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_splits_moves_and_an_s3_outage_restores_every_acknowledged_write() {
    let source = cluster(4, json!({}), &[]);
    let (s3, client, count) = (S3::start().unwrap(), source.client().await, Arc::new(AtomicU64::new(0)));
    fill(&client, 0..RECORDS, 0).await;
    client.delete(key(7)).await.unwrap();
    migrate(&source, "first", "kind: SplitShard, shard: 1, at: f").await;
    let load = tokio::spawn(write_forever(client.clone(), Arc::clone(&count)));
    let acknowledged =
        until("writes are acknowledged", || Some(count.load(Ordering::SeqCst)).filter(|count| *count > 50));
    start_slow_backup(&source, &s3, "busy", "2Mi");

    // The outage holds the backup in its first shard while that shard and the next one change.
    s3.set_outage(true);
    until_backup(&source, "busy", |status| status["conditions"].to_string().contains("retrying"));
    assert_fails(&s3, &source, &["backup", "--retry-for", "1s"], "cannot read s3://backups/test/backups/");
    let next = client.route(b"live/").await.unwrap().unwrap().shard;
    migrate(&source, "ahead", &format!("kind: SplitShard, shard: {next}, at: live/00000025")).await;
    migrate(&source, "within", &format!("kind: SplitShard, shard: 1, at: {}", key(RECORDS - 100))).await;
    let (with, without) = migrations::members(&client).await;
    migrate(&source, "away", &format!("kind: MoveReplica, shard: 1, from: {}, to: {}", with[0], without[0])).await;
    s3.set_outage(false);
    until_backup(&source, "busy", is_completed);
    load.abort();
    assert_eq!(listed(&s3, &source), ["busy"]);
    let expected = contents(&client, "data/").await;
    drop(source);

    // `local up` returns once the cluster is Ready.
    let target = cluster(3, json!({"restoreFrom": s3.destination()}), &[s3.secret()]);
    let client = target.client().await;
    let live = contents(&client, "live/").await;
    assert!(
        live.len() as u64 >= acknowledged
            && live.values().zip(0..).all(|(value, number)| *value == format!("{number}"))
    );
    assert!(contents(&client, "data/").await == expected);
    let (first, last) = (client.get("a").await.unwrap().unwrap(), client.get("e").await.unwrap().unwrap());
    assert_eq!(first.value, last.value, "a shard is one snapshot");
    assert_eq!(condition(&target.get(&["tc", "demo"]), "Restored")["status"], "True");
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_resumes_after_its_controller_and_its_node_are_killed_and_is_not_listed_before() {
    let fleet = cluster(3, json!({}), &[]);
    let (s3, client) = (S3::start().unwrap(), fleet.client().await);
    fill(&client, 0..RECORDS, 0).await;
    start_slow_backup(&fleet, &s3, "shaken", "1Mi");
    let supervisor = || SupervisorRecord::alive(&fleet.layout()).unwrap().process;
    kill(supervisor().pid);
    assert!(listed(&s3, &fleet).is_empty());
    assert_eq!(try_on_repository(&s3, &fleet, &["restore", "--name", "shaken"]).status.code(), Some(3));

    let (stale, leader) =
        (fleet.get(&["tcb", "shaken"])["status"].take(), migrations::members(&client).await.0.remove(0));
    assert!(up(&fleet, 3, json!({}), &[]).status.success());
    until_backup(&fleet, "shaken", |status| is_uploading(status) && *status != stale);
    process::signal(&supervisor(), Signal::STOP).unwrap();
    kill(fleet.pids().into_iter().find(|(name, _)| *name == leader).unwrap().1);
    let listed = listed(&s3, &fleet);
    process::signal(&supervisor(), Signal::CONT).unwrap();
    assert!(listed.is_empty());

    let status = until_backup(&fleet, "shaken", is_completed);
    assert!(fleet.log().contains("exporting the shard again"), "{}", fleet.log());
    assert!(status["uploadedBytes"].as_u64().unwrap() < RECORDS * 4096, "earlier uploads are reused: {status}");
    assert_eq!(status["records"], RECORDS);
    let target = cluster(1, json!({}), &[]);
    on_repository(&s3, &target, &["restore"]);
    assert!(contents(&target.client().await, "").await == contents(&client, "").await);
}
