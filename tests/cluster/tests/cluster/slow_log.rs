//! The slow log names the stage in which a request waited, through any node.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use redis::{Connection, FromRedisValue};
use thermocline_client::Batch;
use thermocline_harness::{Cluster, NODES, Spec, until};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;
use tokio::runtime::Runtime;

use crate::sick_disk::fixture::{Disk, Fault, Fixture, move_seeds};

/// Below the election timeout.
const DELAY: Duration = Duration::from_millis(400);
const BLOCKS: usize = 47;
const RECORDS_PER_BLOCK: usize = 70;
/// On a busy host, another stage can outlast the delay.
const ATTEMPTS: usize = 3;

/// The id, the time, the microseconds, the arguments, and the client's address and name.
type Entry = (u64, u64, u64, Vec<String>, String, String);

fn call<T: FromRedisValue>(connection: &mut Connection, command: &str) -> Result<T> {
    let words: Vec<&str> = command.split(' ').collect();
    redis::Cmd::new().arg(words).query(connection).with_context(|| command.to_owned())
}

fn run(connection: &mut Connection, commands: &str) -> Result<()> {
    commands.split("; ").try_for_each(|command| call::<()>(connection, command))
}

fn entries(connection: &mut Connection) -> Result<Vec<Entry>> {
    let entries: Vec<redis::Value> = call(connection, "SLOWLOG GET -1")?;
    entries.into_iter().map(|entry| Ok(redis::from_redis_value(entry)?)).collect()
}

struct Scene {
    fixture: Fixture,
    runtime: Runtime,
    requests: usize,
}

impl Scene {
    /// Two shards, the first with cold records. The restart empties the caches.
    fn start() -> Result<Self> {
        let (cluster, runtime) = (Cluster::start(Spec::default().paused().redis())?, Runtime::new()?);
        cluster.split("p")?;
        let mut batch = Batch::new();
        for number in 0..BLOCKS * RECORDS_PER_BLOCK {
            batch.push_put(format!("a/seed/{number:05}"), format!("{number:.<1000}"));
        }
        runtime.block_on(async {
            cluster.client().await?.write(batch).await?;
            move_seeds(&cluster, "a", "cold").await
        })?;
        let fixture = Fixture::restart(cluster, &[])?;
        fixture.cluster.until_features_are_enabled()?;
        Ok(Self { fixture, runtime, requests: 0 })
    }

    fn send(&self, node: &str, command: &str, key: &str) -> Result<()> {
        let cluster = &self.fixture.cluster;
        if !command.starts_with("Kv/") {
            return run(&mut cluster.connect(node)?, &command.replace("KEY", key));
        }
        self.runtime.block_on(async {
            let mut kv = KvClient::new(cluster.channel(cluster.kv(node)?)?);
            let key = bytes::Bytes::from(key.to_owned());
            if command == "Kv/Get" {
                kv.get(v1::GetRequest { key, ..Default::default() }).await?;
            } else {
                kv.put(v1::PutRequest { key, ..Default::default() }).await?;
            }
            anyhow::Ok(())
        })
    }

    /// Sends a request while the cause of a stage lasts for [`DELAY`].
    fn send_delayed(&self, node: &str, stage: &str, command: &str, key: &str) -> Result<()> {
        let cluster = &self.fixture.cluster;
        if stage == "forward" && cluster.shard_of(key)?.leader == node {
            cluster.move_leader(key)?;
        }
        until("both shards take writes", || run(&mut cluster.connect(node)?, "INCR a/ready; INCR z/ready"))?;
        let leader = cluster.shard_of(key)?.leader;
        let hang = |disk: Disk, is_on: bool| {
            NODES.iter().try_for_each(|node| self.fixture.set(node, disk, Fault::Hang, is_on))
        };
        let delay = |is_on: bool| match stage {
            "forward" if is_on => cluster.pause(&leader),
            "forward" => cluster.resume(&leader),
            "device" => hang(Disk::Cold, is_on),
            _ => hang(Disk::RaftLog, is_on),
        };
        let mut rival = cluster.connect(&leader)?;
        delay(true)?;
        if stage == "latch" {
            rival.send_packed_command(&redis::cmd("SET").arg(key).arg(1).get_packed_command())?;
            thread::sleep(DELAY / 4);
        }
        thread::scope(|scope| {
            let request = scope.spawn(|| self.send(node, command, key));
            thread::sleep(DELAY);
            delay(false)?;
            request.join().unwrap()
        })
    }

    fn check(&mut self, node: &str, stage: &str, command: &str) -> Result<()> {
        self.requests += 1;
        let key = match stage {
            // Each in a block of its own, and out of order, so that none is prefetched.
            "device" => format!("a/seed/{:05}", self.requests * 19 % BLOCKS * RECORDS_PER_BLOCK),
            _ => format!("a/hot/{}", self.requests),
        };
        self.send_delayed(node, stage, command, &key)?;
        let (cluster, name) = (&self.fixture.cluster, command.split(' ').next().unwrap());

        let listed = cluster.run(&["slow", "--limit", "1000"])?;
        let mut requests = listed["requests"].as_array().into_iter().flatten();
        let found =
            requests.find(|one| one["node"] == node && one["command"] == name && one["keys"][0] == key.as_str());
        let found = found.with_context(|| format!("{key} is not in {listed}"))?;
        let waited = found["stageMicros"][stage].as_u64().map(Duration::from_micros);
        ensure!(found["cause"] == stage && waited >= Some(DELAY / 2), "{found}");
        ensure!(stage != "device" || found["tier"] == "cold", "{found}");

        let logged = entries(&mut cluster.connect(node)?)?;
        let entry = logged.iter().find(|entry| found["id"] == entry.0).context("SLOWLOG lacks the entry")?;
        let expected = format!("(cause={stage} {}", if stage == "device" { "tier=cold " } else { "" });
        ensure!(entry.3[1] == key && entry.3.last().unwrap().starts_with(&expected), "{entry:?}");
        Ok(())
    }
}

#[suite::long]
#[test]
fn an_entry_names_the_delayed_stage_through_every_node() -> Result<()> {
    let mut scene = Scene::start()?;
    for (stage, commands) in [
        ("device", "GET KEY; Kv/Get; APPEND KEY x"),
        ("commit", "SET KEY 1; Kv/Put; MSET KEY 1 z 1"),
        ("latch", "INCR KEY"),
        ("forward", "GET KEY; Kv/Put"),
    ] {
        for node in NODES {
            for command in commands.split("; ") {
                let failures: Vec<_> = (0..ATTEMPTS).map_while(|_| scene.check(node, stage, command).err()).collect();
                ensure!(failures.len() < ATTEMPTS, "{command} through {node} should name {stage}: {failures:?}");
            }
        }
    }
    Ok(())
}

#[test]
fn entries_have_keys_but_no_values_passwords_or_blocked_time() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let client = &mut cluster.connect(NODES[0])?;
    until("the shard takes writes", || run(client, "SET a 1"))?;
    cluster.run(&["slow", "--threshold", "0s", "--reset"])?;
    run(
        client,
        "CLIENT SETNAME app; AUTH user secret; MULTI; SET a secret; HSET b secret secret; EXEC; DEL a b c d e",
    )?;
    let logged = entries(client)?;
    let commands: Vec<_> = logged.iter().map(|entry| entry.3[..entry.3.len() - 1].join(" ")).collect();
    assert_eq!(commands, ["DEL a b c d ...", "EXEC a b", "MULTI", "AUTH", "CLIENT"]);
    assert!(logged.iter().all(|entry| entry.4.contains(':') && entry.5 == "app"), "{logged:?}");
    assert!(!format!("{logged:?}").contains("secret"), "{logged:?}");

    run(client, "CONFIG SET slowlog-max-len 2")?;
    assert_eq!(call::<u64>(client, "SLOWLOG LEN")?, 2);
    for invalid in ["SLOWLOG GET -2", "SLOWLOG LEN 1", "CONFIG SET slowlog-log-slower-than 7 slowlog-max-len 1025"] {
        assert!(run(client, invalid).is_err(), "{invalid}");
    }
    let settings: Vec<String> = call(client, "CONFIG GET slowlog*")?;
    assert_eq!(settings, ["slowlog-log-slower-than", "0", "slowlog-max-len", "2"]);

    run(client, "CONFIG SET slowlog-log-slower-than 3000000; SLOWLOG RESET; BLPOP none 3")?;
    assert_eq!(call::<u64>(client, "SLOWLOG LEN")?, 0);
    cluster.finish()
}
