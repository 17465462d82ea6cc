//! A node whose disk hangs, fails or is full steps aside, says why, and heals when the disk does.

pub mod clients;
pub mod fixture;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use thermocline_client::Client;
use thermocline_harness::{NODES, eventually, until};
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change;
use thermocline_proto::v1::kv_client::KvClient;
use tonic::Code;

use self::clients::Clients;
use self::fixture::{Disk, Fault, Fixture, META, SHARDS, seed};

/// From a fault until every client is served again.
const PROMISED: Duration = Duration::from_secs(30);
/// A bound for hangs of a status call or a probe.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

fn is_ready(fixture: &Fixture, node: &str) -> Result<bool> {
    let mut connection = TcpStream::connect(fixture.cluster.http(node)?)?;
    connection.set_read_timeout(Some(CALL_TIMEOUT))?;
    connection.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response.split(' ').nth(1).context("no HTTP status")? == "200")
}

/// Waits until a node reports this as its worst cause, and returns the reason.
async fn until_unfit(fixture: &Fixture, node: &str, cause: &str) -> Result<String> {
    eventually("the node reports its fault", async || {
        let unfit = fixture.status(node).await?.unfit;
        let worst = unfit.first().filter(|worst| worst.cause == cause);
        Ok(worst.with_context(|| format!("{node} reports {unfit:?}"))?.reason.clone())
    })
    .await
}

async fn until_healed(fixture: &Fixture, node: &str) -> Result<()> {
    eventually("the node has healed", async || {
        let status = fixture.status(node).await?;
        ensure!(status.health() == v1::Health::Serving && status.unfit.is_empty(), "{}", status.health_reason);
        ensure!(is_ready(fixture, node)?, "it is not ready");
        Ok(())
    })
    .await
}

/// The sick node's status, metrics, readiness and StorageNode name the fault.
async fn check_reports(fixture: &Fixture, node: &str, disk: Disk, fault: Fault) -> Result<()> {
    let cause = match (fault, disk) {
        (Fault::Full, Disk::Warm | Disk::Cold) => "tier_full",
        (Fault::Full, _) => "disk_full",
        _ => "disk_failed",
    };
    eventually("the node reports its fault everywhere", async || {
        let status = fixture.status(node).await?;
        let names_disk = |why: &&v1::Unfitness| why.cause == cause && why.reason.contains(disk.name());
        let why = status.unfit.iter().find(names_disk).with_context(|| format!("it reports {:?}", status.unfit))?;
        ensure!(fixture.cluster.metric(node, &format!("thermocline_node_unfit{{cause=\"{}\"}}", why.cause))? == 1.0);
        // A write that meets a full device can stop the store, too.
        let has_failed = status.unfit[0].cause == "disk_failed";
        ensure!(is_ready(fixture, node)? != has_failed, "its readiness does not fit {:?}", status.unfit);
        let health = &fixture.cluster.run(&["get", "storagenode", node])?["status"]["health"];
        ensure!(health["unfit"][0]["cause"] == status.unfit[0].cause.as_str(), "its StorageNode says {health}");
        ensure!((health["state"] == "NotServing") == has_failed, "its StorageNode says {health}");
        Ok(())
    })
    .await
}

/// Writes more than the queue before the log's writer holds, so that appends block their threads. The outcomes do not matter.
async fn fill_log_queue(client: Client) {
    for _ in 0..32 {
        drop(client.put("g/large", vec![7; 1 << 20]).await);
    }
}

/// Breaks a disk of the node that leads most shards, and repairs it. Returns how long it took until every client was served again.
async fn survive(disk: Disk, fault: Fault) -> Result<Duration> {
    let fixture = Fixture::start().await?;
    let mut clients = Clients::connect(&fixture.cluster).await?;
    let victim = fixture.victim().await?;
    let (pid, id) = (fixture.cluster.pid(victim)?, fixture.status(victim).await?.node_id);
    let others: Vec<_> = NODES.into_iter().filter(|node| *node != victim).collect();

    let client = fixture.cluster.client().await?;

    fixture.set(victim, disk, fault, true)?;
    let broken = Instant::now();
    clients.start();
    if (disk, fault) == (Disk::RaftLog, Fault::Hang) {
        tokio::spawn(fill_log_queue(client.clone()));
    }
    let leaders = eventually("the other nodes lead every shard", async || {
        let leaders = fixture.leaders(&others).await?;
        ensure!(leaders.len() > SHARDS.len(), "they lead only {leaders:?}");
        Ok(leaders)
    })
    .await?;
    let failed_over = Instant::now();
    until("every client is served again", || clients.are_served_since(failed_over))?;
    let outage = broken.elapsed();
    println!("{disk:?} {fault:?}: failover after {:?}, all served after {outage:?}", failed_over - broken);

    check_reports(&fixture, victim, disk, fault).await?;
    let back = || Change::TransferLeader(v1::TransferLeader { node: id });
    let refusal = fixture.change(leaders[&META].1, META, back()).await.err();
    ensure!(refusal.is_some(), "the sick node got leadership back");
    fixture.split("x").await?;
    ensure!(fixture.status(victim).await?.shards.iter().all(|shard| !shard.leads), "the sick node leads");

    fixture.set(victim, disk, fault, false)?;
    until_healed(&fixture, victim).await?;
    let healed = Instant::now();
    until("every client is still served", || clients.are_served_since(healed))?;
    let acknowledged = clients.stop().await?;
    ensure!(fixture.cluster.pid(victim)? == pid, "the node's process was replaced");

    eventually("the healed node leads every shard", async || {
        let leaders = fixture.leaders(&NODES).await?;
        for (shard, (_, leader)) in leaders.iter().filter(|(_, (_, leader))| *leader != victim) {
            fixture.change(leader, *shard, back()).await?;
        }
        ensure!(fixture.leaders(&[victim]).await?.len() == SHARDS.len() + 2, "the leaders are {leaders:?}");
        Ok(())
    })
    .await?;
    for key in acknowledged {
        let record = client.get(key.clone()).await?;
        ensure!(record.is_some_and(|record| record.value == key), "the acknowledged write of {key} is lost");
    }
    fixture.cluster.finish()?;
    Ok(outage)
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_log_device_returns_errors_forwards_requests_and_restarts_itself_when_it_works() -> Result<()> {
    survive(Disk::Log, Fault::Eio).await.map(drop)
}

#[suite::long]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_slowest_tier_hangs_steps_aside_and_heals() -> Result<()> {
    survive(Disk::Cold, Fault::Hang).await.map(drop)
}

macro_rules! matrix {
    ($($name:ident: $disk:ident $fault:ident,)+) => {
        /// Every client is served again within [`PROMISED`].
        mod in_time {
            use super::*;

            $(
                #[suite::timed]
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() -> Result<()> {
                    let outage = survive(Disk::$disk, Fault::$fault).await?;
                    ensure!(outage <= PROMISED, "it took {outage:?}");
                    Ok(())
                }
            )+
        }
    };
}

matrix! {
    the_hot_tier_hangs: Hot Hang,
    the_warm_tier_hangs: Warm Hang,
    the_cold_tier_hangs: Cold Hang,
    the_raft_log_hangs: RaftLog Hang,
    both_logs_hang: Log Hang,
    the_hot_tier_fails: Hot Eio,
    the_warm_tier_fails: Warm Eio,
    the_cold_tier_fails: Cold Eio,
    the_raft_log_fails: RaftLog Eio,
    both_logs_fail: Log Eio,
    the_hot_tier_is_full: Hot Full,
    the_warm_tier_is_full: Warm Full,
    the_cold_tier_is_full: Cold Full,
    the_raft_log_is_full: RaftLog Full,
    both_logs_are_full: Log Full,
}

#[suite::long]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_healthier_replica_the_leaders_keep_serving_what_they_can() -> Result<()> {
    let fixture = Fixture::start().await?;
    let (key, value) = seed("a", 0);
    let get = || v1::GetRequest { key: key.clone().into(), ..v1::GetRequest::default() };
    let put = || v1::PutRequest { key: "a/new".into(), value: "value".into(), ..v1::PutRequest::default() };
    let cases = [(Disk::Hot, Fault::Full, "disk_full"), (Disk::Cold, Fault::Eio, "disk_failed")];
    for (disk, fault, cause) in cases {
        for node in NODES {
            fixture.set(node, disk, fault, true)?;
        }
        for node in NODES {
            until_unfit(&fixture, node, cause).await?;
        }
        for node in NODES {
            let mut kv = KvClient::new(fixture.cluster.channel(fixture.cluster.kv(node)?)?);
            let record = eventually("a read succeeds", async || Ok(kv.get(get()).await?.into_inner().record)).await?;
            ensure!(record.is_some_and(|record| record.value == value), "{node} read another value");
            eventually("a write has its outcome", async || {
                let code = kv.put(put()).await.map_or_else(|status| status.code(), |_| Code::Ok);
                ensure!(code == if fault == Fault::Full { Code::ResourceExhausted } else { Code::Ok }, "{code:?}");
                Ok(())
            })
            .await?;
        }
        eventually("the leaders stay", async || {
            let before = fixture.leaders(&NODES).await?;
            tokio::time::sleep(Duration::from_secs(2)).await;
            ensure!(before.len() > SHARDS.len() && fixture.leaders(&NODES).await? == before, "they were {before:?}");
            Ok(())
        })
        .await?;
        for node in NODES {
            fixture.set(node, disk, fault, false)?;
        }
    }
    for node in NODES {
        until_healed(&fixture, node).await?;
    }
    fixture.cluster.finish()
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saturated_disks_cause_no_failover() -> Result<()> {
    let fixture = Fixture::start().await?;
    let mut clients = Clients::connect(&fixture.cluster).await?;
    let victim = fixture.victim().await?;
    let leaders = fixture.leaders(&NODES).await?;
    let disks = [Disk::Hot, Disk::Warm, Disk::Cold, Disk::Log];
    disks.into_iter().try_for_each(|disk| fixture.set(victim, disk, Fault::Saturated, true))?;
    let slowed = Instant::now();
    clients.start();
    while slowed.elapsed() < PROMISED {
        let unfit = fixture.status(victim).await?.unfit;
        ensure!(unfit.is_empty() && is_ready(&fixture, victim)?, "it reports {unfit:?}");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    ensure!(fixture.leaders(&NODES).await? == leaders, "the leaders are no longer {leaders:?}");
    until("every client is served", || clients.are_served_since(slowed))?;
    disks.into_iter().try_for_each(|disk| fixture.set(victim, disk, Fault::Saturated, false))?;
    clients.stop().await?;
    fixture.cluster.finish()
}
