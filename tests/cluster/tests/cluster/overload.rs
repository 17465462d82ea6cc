//! A slow tier keeps its goodput under open-loop overload, and refuses no patient client.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use parking_lot::Mutex;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use thermocline_client::Authenticated;
use thermocline_harness::{Cluster, NODES, Spec, eventually};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::hints::bytes_read;
use crate::sick_disk::fixture::{move_seeds, node_status};

const SHARDS: [&str; 3] = ["a", "g", "p"];
const KEYS: usize = 12_000;
const VALUE_BYTES: usize = 16_000;
const HOT_KEY: &str = "hot";
const HOT_READS: u32 = 30;
const TIMEOUT: Duration = Duration::from_secs(1);
/// Each phase counts its reads for `MEASURED`, after the queues have filled.
const WARM_UP: Duration = Duration::from_secs(3);
const MEASURED: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
enum Port {
    Grpc,
    Redis,
}

struct Node {
    kv: KvClient<Authenticated>,
    redis: SocketAddr,
    idle: Mutex<Vec<BufReader<TcpStream>>>,
}

impl Node {
    async fn connect(&self) -> Result<BufReader<TcpStream>> {
        Ok(BufReader::new(TcpStream::connect(self.redis).await?))
    }

    /// One attempt. Dropping it closes its Redis connection.
    async fn get(&self, port: Port, key: &str) -> Result<()> {
        if matches!(port, Port::Grpc) {
            let mut request = tonic::Request::new(v1::GetRequest { key: key.to_owned().into(), ..Default::default() });
            request.set_timeout(TIMEOUT);
            let response = self.kv.clone().get(request).await?.into_inner();
            return response.record.map(drop).context("the key is missing");
        }
        let idle = self.idle.lock().pop();
        let mut connection = if let Some(idle) = idle { idle } else { self.connect().await? };
        let outcome = redis_get(&mut connection, key).await;
        if outcome.as_ref().err().is_none_or(|error| error.to_string().starts_with("-TRYAGAIN")) {
            self.idle.lock().push(connection);
        }
        outcome
    }
}

fn get_command(key: &str) -> String {
    format!("*2\r\n$3\r\nGET\r\n${}\r\n{key}\r\n", key.len())
}

async fn redis_get(connection: &mut BufReader<TcpStream>, key: &str) -> Result<()> {
    connection.write_all(get_command(key).as_bytes()).await?;
    read_value(connection).await
}

async fn read_value(connection: &mut BufReader<TcpStream>) -> Result<()> {
    let (mut line, mut value) = (String::new(), vec![0; VALUE_BYTES + 2]);
    connection.read_line(&mut line).await?;
    ensure!(line == format!("${VALUE_BYTES}\r\n"), "{line}");
    connection.read_exact(&mut value).await?;
    Ok(())
}

struct Load {
    nodes: Vec<Node>,
    /// No key is requested twice, and each has a block of its own, so that caches and promotions add no capacity.
    unread: Mutex<VecDeque<String>>,
}

impl Load {
    /// Consecutive keys are in different shards, and each node gets keys of all.
    fn node(&self, number: usize) -> &Node {
        &self.nodes[number / SHARDS.len() % self.nodes.len()]
    }

    fn cold_key(&self) -> Result<String> {
        self.unread.lock().pop_front().context("all keys have been read, so the tier is not throttled")
    }

    /// The reads per second of 256 patient connections, none of which may fail.
    async fn capacity(&self) -> Result<f64> {
        let start = Instant::now() + WARM_UP;
        let clients = (0..256).map(|number| async move {
            let (mut connection, mut served) = (self.node(number).connect().await?, 0);
            while Instant::now() < start + MEASURED {
                redis_get(&mut connection, &self.cold_key()?).await?;
                served += u32::from((start..start + MEASURED).contains(&Instant::now()));
            }
            anyhow::Ok(served)
        });
        Ok(f64::from(try_join_all(clients).await?.iter().sum::<u32>()) / MEASURED.as_secs_f64())
    }

    async fn read_half_closed(&self, reads: usize) -> Result<()> {
        let pipeline = (0..reads).map(|_| Ok(get_command(&self.cold_key()?))).collect::<Result<String>>()?;
        let mut connection = self.node(0).connect().await?;
        connection.write_all(pipeline.as_bytes()).await?;
        connection.shutdown().await?;
        for _ in 0..reads {
            read_value(&mut connection).await?;
        }
        Ok(())
    }

    /// The reads per second that succeed in time, of `rate` offered.
    async fn goodput(self: &Arc<Self>, port: Port, rate: f64) -> Result<f64> {
        let (start, mut reads) = (Instant::now(), Vec::new());
        for number in 0..(rate * (WARM_UP + MEASURED).as_secs_f64()) as usize {
            sleep_until(start + Duration::from_secs_f64(number as f64 / rate)).await;
            let (load, key) = (Arc::clone(self), self.cold_key()?);
            reads.push(tokio::spawn(async move {
                let is_served = matches!(timeout(TIMEOUT, load.node(number).get(port, &key)).await, Ok(Ok(())));
                u32::from(is_served && (WARM_UP..WARM_UP + MEASURED).contains(&start.elapsed()))
            }));
        }
        Ok(f64::from(try_join_all(reads).await?.iter().sum::<u32>()) / MEASURED.as_secs_f64())
    }

    /// How many new connections read the hot key in time.
    async fn hot_reads(&self) -> u32 {
        let reads = (0..HOT_READS).map(|number| async move {
            sleep(WARM_UP + MEASURED * number / HOT_READS).await;
            let read = async { redis_get(&mut self.node(number as usize).connect().await?, HOT_KEY).await };
            u32::from(matches!(timeout(TIMEOUT, read).await, Ok(Ok(()))))
        });
        futures::future::join_all(reads).await.iter().sum()
    }
}

/// Fills the cold tier, throttles it, and returns its keys in an order without locality.
async fn seed(cluster: &Cluster) -> Result<Vec<String>> {
    SHARDS[1..].iter().try_for_each(|prefix| cluster.split(prefix))?;
    let key = |number: usize| format!("{}/seed/{:05}", SHARDS[number % SHARDS.len()], number * 7919 % KEYS);
    let (keys, client) = (Vec::from_iter((0..KEYS).map(key)), cluster.client().await?);
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut noise = vec![0_u8; 64 * VALUE_BYTES];
    random.fill_bytes(&mut noise);
    for batch in keys.chunks(64) {
        let values = noise.chunks(VALUE_BYTES);
        try_join_all(batch.iter().zip(values).map(|(key, value)| client.put(key.clone(), value.to_vec()))).await?;
    }
    for prefix in SHARDS {
        move_seeds(cluster, prefix, "cold").await?;
    }
    client.put(HOT_KEY.to_owned(), vec![0_u8; VALUE_BYTES]).await?;
    // Moves, compactions and record counts would take a part of the capacity.
    eventually("the nodes are idle", async || {
        let before = bytes_read(cluster)?;
        sleep(Duration::from_secs(10)).await;
        let read = bytes_read(cluster)? - before;
        ensure!(read < 4 << 20, "they read {read} bytes");
        Ok(())
    })
    .await?;
    cluster.apply("StorageTier", "cold", json!({"throttle": "512Ki"}))?;
    for node in NODES {
        eventually("the cold tier is throttled", async || {
            ensure!(node_status(cluster, node).await?.tiers.iter().any(|tier| tier.throttle_bytes_per_second > 0));
            Ok(())
        })
        .await?;
    }
    Ok(keys)
}

#[suite::timed]
#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_slow_tier_serves_most_of_its_capacity_in_time() -> Result<()> {
    let spec = Spec::default().object("StorageTier", "cold", json!({"profile": {"blockSize": "4Ki"}}));
    let cluster = Cluster::start(spec.redis())?;
    let (unread, mut nodes) = (Mutex::new(VecDeque::from(seed(&cluster).await?)), Vec::new());
    // Several channels for each node, so that no call waits in the client for a stream.
    for node in NODES.repeat(4) {
        let kv = KvClient::new(cluster.channel(cluster.kv(node)?)?);
        nodes.push(Node { kv, redis: cluster.redis(node)?, idle: Mutex::default() });
    }
    let load = Arc::new(Load { nodes, unread });
    let capacity = load.capacity().await.context("patient clients")?;
    println!("capacity: {capacity:.0} reads/s");
    ensure!(capacity > 0.0, "the tier serves no reads");
    load.read_half_closed(100).await.context("a half-closed pipeline")?;
    let mut failures = Vec::new();
    for (port, factor) in [(Port::Grpc, 2.0), (Port::Grpc, 5.0), (Port::Redis, 2.0), (Port::Redis, 5.0)] {
        let (goodput, hot) = tokio::join!(load.goodput(port, factor * capacity), load.hot_reads());
        let percent = 100.0 * goodput? / capacity;
        let figures =
            format!("{port:?} at {factor}x: {percent:.0} % of capacity in time, {hot} of {HOT_READS} hot reads");
        println!("{figures}");
        // Well over the capacity, reads have bypassed the device.
        if !(70.0..110.0).contains(&percent) || hot < HOT_READS {
            failures.push(figures);
        }
    }
    // Shedding ends first.
    sleep(Duration::from_secs(5)).await;
    let afterwards = load.capacity().await.context("patient clients after the overload")?;
    println!("capacity afterwards: {afterwards:.0} reads/s");
    ensure!(afterwards < 1.2 * capacity, "the capacity was underestimated");
    ensure!(failures.is_empty(), "{failures:#?}");
    drop(load);
    cluster.finish()
}
