//! A backup is one consistent cut, and fails no client request.

mod caller;

use std::hash::{DefaultHasher, Hasher};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use jiff::Timestamp;
use redis::AsyncConnectionConfig;
use thermocline_client::{Batch, Client, Options};
use thermocline_harness::{Bank, Cluster, NODES, S3, Spec, eventually, scrape, until};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::caller::{Caller, Checker};

/// Incompressible records of 1 KiB.
pub(super) fn records(prefix: &str, count: usize) -> Batch {
    let (mut batch, mut hasher) = (Batch::new(), DefaultHasher::new());
    hasher.write(prefix.as_bytes());
    for number in 0..count {
        let value = (0..128).flat_map(|word| {
            hasher.write_u8(word);
            hasher.finish().to_le_bytes()
        });
        batch.push_put(format!("{prefix}/{number}"), value.collect::<Vec<u8>>());
    }
    batch
}

/// Half of the ballast is on either side of the accounts, so that transfers commit after each of their snapshots.
async fn start(ballast_mib: usize) -> Result<(S3, Cluster)> {
    let s3 = S3::start()?;
    let cluster = Cluster::start(s3.configure(Spec::default().paused()))?;
    let client = cluster.client().await?;
    for number in 0..ballast_mib {
        client.write(records(&format!("{}/{number}", ["a", "z"][number % 2]), 1024)).await?;
    }
    Ok((s3, cluster))
}

/// Returns the time of its cut.
fn back_up(cluster: &Cluster, number: usize) -> Result<Timestamp> {
    let summary = cluster.run(&["backup", S3::URL, "--name", &format!("b{number}")])?;
    Ok(summary["consistentAt"].as_str().with_context(|| format!("no cut in {summary}"))?.parse()?)
}

async fn stop(bank: Bank) -> Result<()> {
    let report = bank.stop().await;
    println!("{report:?}");
    ensure!(report.transfers > 0 && report.failures.is_empty(), "{report:#?}");
    Ok(())
}

async fn check_backups(cluster: Cluster, bank: Bank, backups: usize) -> Result<()> {
    stop(bank).await?;
    for node in NODES {
        let metrics = scrape(cluster.http(node)?)?;
        for line in metrics.lines().filter(|line| line.starts_with("thermocline_cut_pause_seconds")) {
            println!("{node}: {line}");
        }
    }
    let (client, mut totals) = (cluster.client().await?, Vec::new());
    for number in 0..backups {
        let (name, prefix) = (format!("b{number}"), format!("restored/{number}/"));
        cluster.run(&["restore", S3::URL, "--name", &name, "--prefix", Bank::PREFIX, "--as", &prefix])?;
        totals.push(Bank::total(&client, &prefix).await?);
    }
    ensure!(totals.iter().all(|total| *total == Bank::TOTAL), "the backups have the totals {totals:?}");
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn backups_under_transfers_restore_the_exact_total() -> Result<()> {
    let (_s3, cluster) = start(4).await?;
    let (bank, checker) = Checker::start(&cluster).await?;
    (0..4).try_for_each(|number| back_up(&cluster, number).map(drop))?;
    checker.stop().await?;
    check_backups(cluster, bank, 4).await
}

type Fault = fn(&Cluster, &str) -> Result<()>;

/// Each returns once it has happened. The kill does not wait for an election.
const FAULTS: [(&str, Fault); 5] = [
    ("split", |cluster, key| cluster.split(key)),
    ("move", Cluster::move_shard),
    ("leader kill", |cluster, key| cluster.kill(&cluster.shard_of(key)?.leader)),
    ("leader transfer", Cluster::move_leader),
    ("merge", |cluster, key| cluster.merge(key)),
];

/// S3 stalls each backup for one fault, which thus falls between its first snapshot and its cut. The checker's cuts race the faults.
#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn twenty_backups_under_splits_moves_and_leader_kills_restore_the_exact_total() -> Result<()> {
    let (s3, cluster) = start(96).await?;
    let (bank, checker) = Checker::start(&cluster).await?;
    for (number, (name, fault)) in FAULTS.into_iter().cycle().take(20).enumerate() {
        // The export stalls in the first shard after 0 objects, and in the last one after 36.
        let (account, objects) = [(5, 36), (15, 0), (5, 0), (15, 36)][number / FAULTS.len()];
        let (key, transfers) = (Bank::key(account), bank.transfers());
        s3.stall_objects_after(Some(objects));
        let (fault_at, cut_at) = std::thread::scope(|scope| {
            let backup = scope.spawn(|| back_up(&cluster, number));
            let stalled = until("the backup stalls under transfers", || {
                ensure!(backup.is_finished() || (s3.has_stalled() && bank.transfers() > transfers));
                Ok(())
            });
            let fault_at = stalled.and_then(|()| fault(&cluster, &key)).map(|()| Timestamp::now());
            s3.stall_objects_after(None);
            (fault_at, backup.join().unwrap())
        });
        let step = format!("backup {number}, with a {name} at {key}");
        let (cut_at, fault_at) = (cut_at.context(step.clone())?, fault_at.context(step.clone())?);
        println!("{step}: fault at {fault_at:.3}, cut at {cut_at:.3}, {} transfers", bank.transfers() - transfers);
        ensure!(fault_at < cut_at, "the fault came after the backup");
    }
    checker.stop().await?;
    check_backups(cluster, bank, 20).await
}

async fn overwrite(client: Client, prefix: String, done: CancellationToken) -> Result<()> {
    let batch = records(&prefix, 32);
    while !done.is_cancelled() {
        client.write(batch.clone()).await?;
    }
    Ok(())
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_completes_under_saturating_writes() -> Result<()> {
    let (_s3, cluster) = start(16).await?;
    let bank = Bank::start(&cluster).await?;
    let (done, mut writers) = (CancellationToken::new(), JoinSet::new());
    for (number, shard) in ["a", "z"].into_iter().cycle().take(16).enumerate() {
        let client = Client::connect(cluster.endpoints()?, Options::default()).await?;
        writers.spawn(overwrite(client, format!("{shard}/load/{number}"), done.clone()));
    }
    (0..2).try_for_each(|number| back_up(&cluster, number).map(drop))?;
    let caller = Caller::connect(&cluster, NODES[0]).await?;
    for _ in 0..10 {
        println!("a pause of {} us", caller.cut().await?.pause_us);
    }
    done.cancel();
    writers.join_all().await.into_iter().collect::<Result<()>>()?;
    check_backups(cluster, bank, 2).await
}

/// As when a coordinator dies after its second round. More writes arrive than the shard's queue takes.
#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn the_longest_hold_fails_no_request() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused().redis())?;
    let bank = Bank::start(&cluster).await?;
    let (mut clients, mut connections, mut writes) = (Vec::new(), Vec::new(), JoinSet::<Result<()>>::new());
    let patient = AsyncConnectionConfig::new().set_response_timeout(None).set_connection_timeout(None);
    for node in NODES.into_iter().cycle().take(12) {
        clients.push(Client::connect(cluster.endpoints()?, Options::default()).await?);
        let redis = cluster.redis_client(node)?;
        connections.push(redis.get_multiplexed_async_connection_with_config(&patient).await?);
    }
    let caller = Caller::connect(&cluster, NODES[0]).await?;
    eventually("the leader holds", async || caller.hold(&cluster, &cluster.shard_of("a")?.leader).await).await?;
    for (number, client) in clients.into_iter().cycle().take(6000).enumerate() {
        writes.spawn(async move { Ok(client.put(format!("a/{number}"), "value").await.map(drop)?) });
    }
    let commands = ["SET a 1", "INCR a/count", "MSET a/left 1 z/right 1", "RPOPLPUSH a/list z/list"];
    for (mut connection, command) in connections.into_iter().zip(commands.into_iter().cycle()) {
        let (mut pipeline, words) = (redis::pipe(), command.split(' ').collect::<Vec<_>>());
        for _ in 0..20 {
            pipeline.cmd(words[0]).arg(&words[1..]);
        }
        writes.spawn(async move { pipeline.exec_async(&mut connection).await.context(command) });
    }
    writes.join_all().await.into_iter().collect::<Result<()>>()?;
    stop(bank).await?;
    cluster.finish()
}

/// Takes cuts at one node. Each must include the write that was acknowledged before it, and not the one after it.
async fn take_cuts(cluster: &Cluster, node: &str, count: usize) -> Result<()> {
    let (client, caller) = (cluster.client_of(cluster.kv(node)?).await?, Caller::connect(cluster, node).await?);
    for _ in 0..count {
        let before = client.put("a", "before").await?;
        let cut = caller.cut().await?;
        let after = client.put("a", "after").await?;
        println!("{node}: a pause of {} us, and {} pending changes", cut.pause_us, cut.pending.len());
        let positions = cut.positions.context("the cut has no positions")?.positions;
        assert!(positions.len() == 3 && !positions.contains(&0), "{positions:?}");
        assert!((before..after).contains(&positions[0]), "{positions:?} between {before} and {after}");
    }
    Ok(())
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn cuts_are_taken_by_concurrent_callers_and_while_a_node_hangs() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    // This shard is never written.
    cluster.split("x")?;
    let bank = Bank::start(&cluster).await?;
    cluster.move_leader(&Bank::key(10))?;
    try_join_all(NODES.map(|node| take_cuts(&cluster, node, 5))).await?;
    stop(bank).await?;

    let caller = Caller::connect(&cluster, NODES[0]).await?;
    eventually("a cut of an idle cluster logs nothing", async || {
        let (first, second) = (caller.cut().await?, caller.cut().await?);
        ensure!(first.positions == second.positions);
        Ok(())
    })
    .await?;

    let shard = cluster.shard_of("x")?;
    cluster.pause(&shard.leader)?;
    let survivor = shard.follower()?;
    eventually("the other nodes take a cut", async || take_cuts(&cluster, survivor, 1).await).await?;
    cluster.finish()
}
