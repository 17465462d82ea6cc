//! A request lives no longer than its caller, so it cannot overwrite that caller's later writes.

mod load;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use redis::Commands;
use serde_json::json;
use thermocline_harness::{Cluster, NODES, Spec, eventually, until};
use thermocline_proto::v1::kv_client::KvClient;
use tokio::time::timeout;

pub(super) use self::load::Load;
use self::load::puts;

const SECOND: Duration = Duration::from_secs(1);

/// The keys `a` and `z` are in two shards.
fn start(spec: Spec) -> Result<Cluster> {
    let cluster = Cluster::start(spec.redis())?;
    cluster.split("m")?;
    Ok(cluster)
}

/// Sends commands as `nc -N` does. Returns all replies, with spaces for line ends.
fn half_close(cluster: &Cluster, node: &str, commands: &str) -> Result<String> {
    let (mut stream, mut replies) = (TcpStream::connect(cluster.redis(node)?)?, String::new());
    stream.set_read_timeout(Some(120 * SECOND))?;
    stream.write_all(format!("{}\r\n", commands.replace("; ", "\r\n")).as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    stream.read_to_string(&mut replies)?;
    Ok(replies.trim_end().replace("\r\n", " "))
}

#[suite::slow]
#[test]
fn a_write_that_timed_out_never_overwrites_a_later_one() -> Result<()> {
    let cluster = start(Spec::default())?;
    let load = Load::start(&cluster, &NODES, &["a", "z"])?;
    for key in ["a", "z"] {
        sleep(SECOND);
        cluster.kill(&cluster.shard_of(key)?.leader)?;
        sleep(3 * SECOND);
    }
    assert!(load.finish()? > 0, "no write timed out");

    // A frozen leader still holds the calls of its peers when it wakes.
    let leader = cluster.shard_of("z")?.leader;
    let others: Vec<_> = NODES.into_iter().filter(|node| *node != leader).collect();
    let load = Load::start(&cluster, &others, &["b", "y"])?;
    sleep(SECOND);
    cluster.pause(&leader)?;
    sleep(6 * SECOND);
    cluster.resume(&leader)?;
    cluster.settled_shards()?;
    sleep(SECOND);
    assert!(load.finish()? > 0, "no write timed out");
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_half_closed_connection_runs_its_commands_until_one_lacks_a_leader() -> Result<()> {
    const COMMANDS: &str = "SET a 1; GET a; MSET a 2 z 3; MULTI; INCR a; INCR z; EXEC; RENAME a y; MGET y z";
    const REPLIES: &str = "+OK $1 1 +OK +OK +QUEUED +QUEUED *2 :3 :4 +OK *2 $1 3 $1 4";
    // One node has no replica, and its cached route is outdated in the second round.
    let cluster = start(Spec::default().paused().pool(json!({"replicas": 4})))?;
    for _ in 0..2 {
        cluster.move_leader("a")?;
        for node in NODES.into_iter().chain(["main-3"]) {
            assert_eq!(half_close(&cluster, node, COMMANDS)?, REPLIES, "{node}");
        }
    }

    let shard = cluster.shard_of("a")?;
    let (leader, follower, witness) = (shard.leader.as_str(), shard.follower()?, shard.witness()?);
    for (node, frozen) in [(leader, [follower, witness]), (witness, [leader, follower])] {
        frozen.iter().try_for_each(|node| cluster.pause(node))?;
        let replies = half_close(&cluster, node, "PING; SET a 1; PING; SET later 1")?;
        assert!(replies.starts_with("+PONG -ERR the input ended") && replies.ends_with("dropped"), "{replies}");
        frozen.iter().try_for_each(|node| cluster.resume(node))?;
        cluster.settled_shards()?;
        assert!(!until("the shard serves", || Ok(cluster.connect(node)?.exists::<_, bool>("later")?))?);
    }
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_call_that_waits_for_a_latch_is_never_applied() -> Result<()> {
    let cluster = start(Spec::default().paused())?;
    let (shard, client) = (cluster.shard_of("a")?, cluster.client().await?);
    let kv = KvClient::new(cluster.channel(cluster.kv(shard.witness()?)?)?);
    let mut round = 0;
    let keys = eventually("the calls are cancelled while a script holds their latches", async || {
        round += 1;
        let keys = ["by-client", "forwarded", "in-transaction", "other-shard"].map(|key| format!("{key}{round}"));
        let (mut redis, mut script) = (cluster.connect(&shard.leader)?, redis::cmd("EVAL"));
        script.arg("while true do end").arg(3).arg(&keys[..3]);
        let script = std::thread::spawn(move || script.exec(&mut redis));
        tokio::time::sleep(SECOND / 2).await;
        let write = async |keys| timeout(SECOND / 2, kv.clone().write(puts(keys, "late"))).await.is_err();
        let put = async { timeout(SECOND / 2, client.put(keys[0].clone(), "late")).await.is_err() };
        let cancelled = tokio::join!(put, write(&keys[1..2]), write(&keys[2..]));
        tokio::time::sleep(SECOND).await;
        let applied: usize = cluster.connect(&shard.leader)?.exists(&keys)?;
        let were_latched = cancelled == (true, true, true) && applied == 0 && !script.is_finished();
        ensure!(script.join().unwrap().is_err() && were_latched, "the script began too late or ended too soon");
        Ok(keys)
    })
    .await?;
    sleep(SECOND);
    let values: Vec<Option<String>> = cluster.connect(&shard.leader)?.mget(&keys)?;
    assert_eq!(values, [None, None, None, None], "{keys:?}");
    cluster.finish()
}
