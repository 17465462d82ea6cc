//! A request waits only for the device that holds its data, and the misses of a batch reach that device together.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, FromRedisValue};
use thermocline_client::{Authenticated, Batch};
use thermocline_harness::{Cluster, NODES, Spec};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::sick_disk::fixture::{Disk, Fault, Fixture, move_seeds};

/// The first keys of the shards. Each has hot and cold records.
const SHARDS: [&str; 3] = ["a", "g", "p"];
const MAX_RUNNING: u32 = 8;
/// The cold strings of a shard that are read. Each is in a block of its own.
const COLD_KEYS: usize = 36;
const RECORDS_PER_BLOCK: usize = 70;
/// The cold requests of each kind on each shard. Every kind alone exceeds [`MAX_RUNNING`].
const COLD_CLIENTS: usize = COLD_KEYS / 4;
/// After 15 s, a node would report its device as failed and step aside.
const MAX_HANG: Duration = Duration::from_secs(14);

fn cold_key(shard: &str, block: usize) -> String {
    format!("{shard}/seed/{:05}", block * RECORDS_PER_BLOCK)
}

fn cold_counter(shard: &str, number: usize) -> String {
    format!("{}/counter", cold_key(shard, number))
}

/// Only one request reads each of these, so none is in the row cache.
fn hot_keys(shard: &str, node: &str) -> [String; 4] {
    ["redis", "grpc", "hash", "counter"].map(|name| format!("{shard}/hot/{node}/{name}"))
}

fn value(key: &str) -> String {
    format!("{key:.<1000}")
}

/// A client with its own connections to one node.
struct Session {
    redis: MultiplexedConnection,
    kv: KvClient<Authenticated>,
}

impl Session {
    async fn open(cluster: &Cluster, node: &str) -> Result<Self> {
        let patient = Some(Duration::from_secs(60));
        let config = AsyncConnectionConfig::new().set_connection_timeout(patient).set_response_timeout(patient);
        let redis = cluster.redis_client(node)?;
        let redis = redis.get_multiplexed_async_connection_with_config(&config).await?;
        Ok(Self { redis, kv: KvClient::new(cluster.channel(cluster.kv(node)?)?) })
    }

    async fn call<T: FromRedisValue>(&mut self, command: &[&str]) -> Result<T> {
        redis::Cmd::new().arg(command).query_async(&mut self.redis).await.with_context(|| command[..2].join(" "))
    }

    async fn expect(&mut self, command: &[&str], expected: &str) -> Result<()> {
        let reply: String = self.call(command).await?;
        ensure!(reply == expected, "{command:?} returned {reply:.40}");
        Ok(())
    }

    async fn expect_over_grpc(&mut self, key: &str, expected: &str) -> Result<()> {
        let request = v1::GetRequest { key: key.to_owned().into(), ..v1::GetRequest::default() };
        let record = self.kv.get(request).await.with_context(|| format!("Get {key}"))?.into_inner().record;
        ensure!(record.is_some_and(|record| record.value == expected), "Get {key} returned a wrong value");
        Ok(())
    }

    async fn put_if_exists(&mut self, key: &str, value: &'static str) -> Result<()> {
        let key = Bytes::from(key.to_owned());
        let condition = v1::Condition { key: key.clone(), expected: Some(v1::condition::Expected::Exists(true)) };
        let put = v1::Mutation { kind: Some(v1::mutation::Kind::Put(v1::mutation::Put { key, value: value.into() })) };
        let request = v1::WriteRequest { conditions: vec![condition], mutations: vec![put], ..Default::default() };
        let response = self.kv.write(request).await.context("a conditional put")?.into_inner();
        ensure!(response.condition_failed.is_none(), "{response:?}");
        Ok(())
    }

    async fn hot_requests(mut self, [redis, grpc, hash, counter]: [String; 4]) -> Result<()> {
        self.expect(&["GET", &redis], &value(&redis)).await?;
        self.expect(&["HGET", &hash, "field"], &value(&hash)).await?;
        self.expect_over_grpc(&grpc, &value(&grpc)).await?;
        self.expect(&["INCR", &counter], "42").await?;
        self.expect(&["SET", &redis, "new"], "OK").await?;
        self.expect(&["GET", &redis], "new").await
    }

    async fn cold_request(mut self, kind: Cold, shard: &str, client: usize) -> Result<()> {
        let key = match kind {
            Cold::Incr => cold_counter(shard, client),
            _ => cold_key(shard, kind as usize * COLD_CLIENTS + client),
        };
        match kind {
            Cold::Get => return self.expect(&["GET", &key], &value(&key)).await,
            Cold::GrpcGet => return self.expect_over_grpc(&key, &value(&key)).await,
            Cold::GetSet => self.expect(&["GETSET", &key, "42"], &value(&key)).await?,
            Cold::ConditionalPut => self.put_if_exists(&key, "42").await?,
            Cold::Incr => self.expect(&["INCR", &key], "42").await?,
        }
        self.expect(&["GET", &key], "42").await
    }

    async fn cold_batch(mut self, command: &str, shard: &str) -> Result<()> {
        let keys: Vec<_> = (0..COLD_KEYS).map(|block| cold_key(shard, block)).collect();
        let found: Vec<Vec<u8>> = if command == "MGET" {
            redis::cmd(command).arg(&keys).query_async(&mut self.redis).await?
        } else {
            let request =
                v1::BatchGetRequest { keys: keys.iter().cloned().map(Bytes::from).collect(), ..Default::default() };
            let results = self.kv.batch_get(request).await?.into_inner().results;
            results.into_iter().filter_map(|result| Some(result.record?.value.into())).collect()
        };
        ensure!(
            found.into_iter().eq(keys.iter().map(|key| value(key).into_bytes())),
            "{command} returned wrong values"
        );
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
enum Cold {
    Get,
    GrpcGet,
    GetSet,
    ConditionalPut,
    Incr,
}

/// Writes the records, and then restarts the nodes, which empties their caches.
async fn start() -> Result<Fixture> {
    let cluster = Cluster::start(Spec::default().paused().redis())?;
    SHARDS[1..].iter().try_for_each(|at| cluster.split(at))?;
    let (client, mut session) = (cluster.client().await?, Session::open(&cluster, NODES[0]).await?);
    for shard in SHARDS {
        let mut batch = Batch::new();
        for key in (0..COLD_KEYS * RECORDS_PER_BLOCK).map(|number| format!("{shard}/seed/{number:05}")) {
            batch.push_put(key.clone(), value(&key));
        }
        (0..COLD_CLIENTS).for_each(|number| batch.push_put(cold_counter(shard, number), "41"));
        client.write(batch).await?;
        for [redis, grpc, hash, counter] in NODES.map(|node| hot_keys(shard, node)) {
            session.expect(&["MSET", &redis, &value(&redis), &grpc, &value(&grpc), &counter, "41"], "OK").await?;
            session.expect(&["HSET", &hash, "field", &value(&hash)], "1").await?;
        }
        move_seeds(&cluster, shard, "cold").await?;
    }
    Fixture::restart(cluster, &[("THERMOCLINE_MAX_RUNNING", &MAX_RUNNING.to_string())])
}

/// Runs `work` while every node's slowest device serves nothing.
async fn while_blocked(fixture: &Fixture, work: impl Future<Output = Result<()>>) -> Result<()> {
    let block = |is_on| NODES.iter().try_for_each(|node| fixture.set(node, Disk::Cold, Fault::Hang, is_on));
    block(true)?;
    let outcome = timeout(MAX_HANG, work).await;
    let pending = pending_reads(fixture)?;
    block(false)?;
    outcome.with_context(|| format!("the nodes have {pending:?} reads at their slow devices"))?
}

fn pending_reads(fixture: &Fixture) -> Result<Vec<u32>> {
    NODES.iter().map(|node| fixture.pending_reads(node, Disk::Cold)).collect()
}

/// Waits for a condition on the number of reads at the busiest slow device.
async fn until_pending(fixture: &Fixture, holds: impl Fn(u32) -> bool) -> Result<()> {
    while !pending_reads(fixture)?.into_iter().max().is_some_and(&holds) {
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn hot_requests_are_answered_while_the_slow_device_is_blocked() -> Result<()> {
    let fixture = start().await?;
    let cluster = &fixture.cluster;
    let (mut hot, mut updaters, mut readers) = (Vec::new(), Vec::new(), Vec::new());
    for shard in SHARDS {
        for node in NODES {
            hot.push(Session::open(cluster, node).await?.hot_requests(hot_keys(shard, node)));
        }
        for (client, node) in NODES.iter().cycle().take(COLD_CLIENTS).enumerate() {
            for kind in [Cold::GetSet, Cold::Incr, Cold::ConditionalPut] {
                updaters.push(Session::open(cluster, node).await?.cold_request(kind, shard, client));
            }
            for kind in [Cold::Get, Cold::GrpcGet] {
                readers.push(Session::open(cluster, node).await?.cold_request(kind, shard, client));
            }
        }
    }
    let mut cold = JoinSet::new();
    let beside_cold_requests = async {
        // The readers come first, so that they fill the queue even if an update stalls its shard.
        cold.extend(readers);
        until_pending(&fixture, |reads| reads >= MAX_RUNNING).await?;
        cold.extend(updaters);
        // Lets the updates arrive. A late one makes the test less strict, and cannot fail it.
        sleep(Duration::from_millis(500)).await;
        try_join_all(hot).await?;
        let early = cold.try_join_next();
        ensure!(early.is_none(), "a cold request ended without its device: {early:?}");
        Ok(())
    };
    while_blocked(&fixture, beside_cold_requests).await.context("hot requests beside cold ones")?;
    cold.join_all().await.into_iter().collect::<Result<()>>().context("cold requests after the release")?;
    fixture.cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn the_misses_of_a_batch_reach_the_device_together() -> Result<()> {
    let (fixture, mut serial) = (start().await?, Vec::new());
    // A batch has the keys of one shard, so that concurrent shards do not count as parallel reads.
    for (command, shard) in ["MGET", "BatchGet"].into_iter().zip(SHARDS) {
        let forwarder = Session::open(&fixture.cluster, fixture.cluster.shard_of(shard)?.witness()?).await?;
        until_pending(&fixture, |reads| reads == 0).await?;
        // The first poll blocks the device before the request is sent.
        let counted = while_blocked(&fixture, until_pending(&fixture, |reads| reads >= MAX_RUNNING / 2));
        let (counted, read) = tokio::join!(biased; counted, forwarder.cold_batch(command, shard));
        serial.extend(counted.and(read).err().map(|error| format!("{command}: {error:#}")));
    }
    ensure!(serial.is_empty(), "{serial:#?}");
    fixture.cluster.finish()
}
