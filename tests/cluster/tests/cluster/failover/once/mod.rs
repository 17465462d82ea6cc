//! A write takes effect exactly once, and returns its original reply, while its client's node survives.

mod clients;

use anyhow::{Context, Result, ensure};
use thermocline_harness::{Cluster, NODES, Spec};
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::kv_client::KvClient;

use self::clients::{Clients, SIDES, put_if};
use super::order::Load;

/// A supervisor doubles its pause before each restart of a node, and a new one starts over.
const KILLS_PER_SUPERVISOR: usize = 8;

fn start(spec: Spec) -> Result<Cluster> {
    let cluster = Cluster::start(spec.redis())?;
    cluster.split("m")?;
    Ok(cluster)
}

/// Runs `faults` with the leader of a side, while clients write through the other nodes.
fn round(cluster: &Cluster, number: usize, faults: impl FnOnce(&str, &Clients) -> Result<()>) -> Result<()> {
    let leader = cluster.shard_of(SIDES[number % SIDES.len()])?.leader;
    let survivors: Vec<_> = NODES.into_iter().filter(|node| *node != leader).collect();
    Clients::run(cluster, &survivors, number, |clients| faults(&leader, clients))
        .with_context(|| format!("round {number}"))
}

/// Every `reshape_every` kills, a shard splits, moves or merges under the same load.
fn kill_leaders(cluster: &Cluster, kills: usize, reshape_every: usize) -> Result<()> {
    for kill in 0..kills {
        round(cluster, kill, |leader, clients| {
            cluster.kill(leader)?;
            if kill.is_multiple_of(reshape_every) {
                clients.progress()?;
                reshape(cluster, kill / reshape_every)?;
            }
            Ok(())
        })?;
        if kill % KILLS_PER_SUPERVISOR == KILLS_PER_SUPERVISOR - 1 {
            cluster.settled_shards()?;
            cluster.kill_supervisor()?;
            cluster.start_supervisor()?;
        }
    }
    Ok(())
}

fn reshape(cluster: &Cluster, number: usize) -> Result<()> {
    // Among the clients' keys.
    let boundary = format!("{}:R", SIDES[number / 3 % SIDES.len()]);
    match number % 3 {
        0 => cluster.split(&boundary),
        1 => cluster.move_shard(&boundary),
        _ => cluster.merge(&boundary),
    }
}

#[suite::slow]
#[test]
fn writes_take_effect_once_through_leader_kills_a_split_a_move_and_a_merge() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    kill_leaders(&cluster, 3, 1)?;
    cluster.finish()
}

#[suite::long]
#[test]
fn writes_take_effect_once_through_fifty_leader_kills() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    let impatient_clients = Load::start(&cluster, &NODES, &SIDES)?;
    kill_leaders(&cluster, 50, 5)?;
    ensure!(impatient_clients.finish()? > 0, "no write timed out, so the clients' order was not tested");
    cluster.finish()
}

/// Large writes take a stream of their own to the leader.
#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_large_write_takes_effect_once_through_a_leader_kill() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    let shard = cluster.shard_of("a")?;
    let mut kv = KvClient::new(cluster.channel(cluster.kv(shard.witness()?)?)?);
    let (written, mut writes) = tokio::sync::watch::channel(0);
    let writer = tokio::spawn(async move {
        let mut expected = Expected::Absent(true);
        while !written.is_closed() {
            expected = put_if(&mut kv, &["a"], 3 << 20, expected).await?;
            written.send_modify(|count| *count += 1);
        }
        anyhow::Ok(())
    });
    if writes.changed().await.is_ok() {
        cluster.kill(&shard.leader)?;
        let before = *writes.borrow();
        drop(writes.wait_for(|count| *count >= before + 2).await);
    }
    drop(writes);
    writer.await??;
    cluster.finish()
}

/// The leader wakes up with the attempts that were fenced meanwhile.
#[suite::slow]
#[test]
fn writes_take_effect_once_when_their_leader_hangs_and_returns() -> Result<()> {
    let cluster = start(Spec::default())?;
    round(&cluster, 0, |leader, clients| {
        cluster.pause(leader)?;
        clients.progress()?;
        cluster.resume(leader)?;
        cluster.settled_shards().map(drop)
    })?;
    cluster.finish()
}
