//! Reads and writes of the same records through both ports of every node. Every read is checked.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use rand::RngExt;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;
use thermocline_client::{Batch, Client, Expiry};
use thermocline_proto::v1::GetRequest;
use thermocline_proto::v1::kv_client::KvClient;
use tokio::sync::Mutex;
use tonic::transport::{Channel, Endpoint};

use super::model::Expected;
use crate::closed_loop::{ClosedLoop, Measured};
use crate::records::BATCH_KEYS;
use crate::tiers::dataset::hash;

const SHARDS: u64 = 8;
/// As in `manifests/stress.yaml`.
const REDIS_PORT: u16 = 26_379;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The first character selects the shard.
fn key(record: u64) -> String {
    format!("{}:{:016x}", record % SHARDS, hash(record))
}

pub fn split_keys() -> Vec<Vec<u8>> {
    (1..SHARDS).map(|shard| shard.to_string().into_bytes()).collect()
}

enum Port {
    Grpc(Channel),
    Redis(MultiplexedConnection),
}

pub struct Traffic {
    client: Client,
    connections: Vec<(SocketAddr, Port)>,
    /// A request holds its record's lock, so a read has one correct value.
    records: Vec<Mutex<Expected>>,
    /// The reads of records with a TTL that found them, and that did not.
    ttl_reads: [AtomicU64; 2],
}

impl Traffic {
    /// Writes the records, and opens about `clients` connections to each kind of port.
    pub async fn load(client: &Client, records: u64, clients: usize) -> anyhow::Result<Arc<Self>> {
        let patient = client.with_timeout(Duration::from_secs(120));
        for shard in 0..SHARDS {
            let of_shard: Vec<u64> = (shard..records).step_by(SHARDS as usize).collect();
            for chunk in of_shard.chunks(BATCH_KEYS) {
                let mut batch = Batch::with_capacity(chunk.len());
                for &record in chunk {
                    batch.push_put(key(record), Expected::default().value(record));
                }
                patient.write(batch).await.context("load the records")?;
            }
        }
        let (nodes, mut connections) = (client.nodes(), Vec::new());
        let config =
            AsyncConnectionConfig::new().set_response_timeout(Some(TIMEOUT)).set_connection_timeout(Some(TIMEOUT));
        for node in nodes.iter().cycle().take(clients.next_multiple_of(nodes.len())) {
            let mut address: SocketAddr = node.kv.parse().context("parse a node's address")?;
            let endpoint = Endpoint::from_shared(format!("http://{address}"))?.timeout(TIMEOUT);
            let channel = endpoint.connect().await.with_context(|| format!("connect to {address}"))?;
            connections.push((address, Port::Grpc(channel)));
            address.set_port(REDIS_PORT);
            let redis = redis::Client::open(format!("redis://{address}"))?;
            let connection = redis.get_multiplexed_async_connection_with_config(&config).await;
            let connection = connection.with_context(|| format!("connect to the Redis port {address}"))?;
            connections.push((address, Port::Redis(connection)));
        }
        let records = (0..records).map(|_| Mutex::default()).collect();
        Ok(Arc::new(Self { client: client.with_timeout(TIMEOUT), connections, records, ttl_reads: Default::default() }))
    }

    /// 95 % of the requests go to 5 % of the records. A tenth of the writes set a TTL, and the others remove it.
    pub async fn run(self: &Arc<Self>, read_share: f64, load: ClosedLoop) -> anyhow::Result<Measured> {
        let traffic = Arc::clone(self);
        load.run("Thermocline", move |random| {
            let (traffic, records) = (Arc::clone(&traffic), traffic.records.len() as u64);
            let among = if random.random_bool(0.95) { records / 20 } else { records };
            let record: u64 = random.random_range(0..among);
            let connection: usize = random.random_range(0..traffic.connections.len());
            let ttl = random.random_bool(0.1).then(|| Duration::from_secs(random.random_range(1..=20)));
            let is_read = random.random_bool(read_share);
            async move {
                let (address, port) = &traffic.connections[connection];
                let outcome =
                    if is_read { traffic.read(port, record).await } else { traffic.write(port, record, ttl).await };
                outcome
                    .with_context(|| format!("{} {} at {address}", if is_read { "read" } else { "write" }, key(record)))
            }
        })
        .await
    }

    /// Reads every record once.
    pub async fn check_all(&self) -> anyhow::Result<()> {
        let reads = (0..self.records.len() as u64).map(|record| async move {
            let (address, port) = &self.connections[hash(record) as usize % self.connections.len()];
            self.read(port, record).await.with_context(|| format!("read {} at {address} after the load", key(record)))
        });
        stream::iter(reads).buffer_unordered(128).try_collect().await
    }

    /// The reads of records with a TTL before and after their expiry.
    pub fn ttl_reads(&self) -> [u64; 2] {
        self.ttl_reads.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    async fn read(&self, port: &Port, record: u64) -> anyhow::Result<()> {
        let expected = self.records[record as usize].lock().await;
        let sent = Instant::now();
        let found = Box::pin(Self::get(port, key(record))).await?;
        if expected.expiry.is_some() {
            self.ttl_reads[usize::from(found.is_none())].fetch_add(1, Ordering::Relaxed);
        }
        expected.check(record, found.as_deref(), sent..Instant::now())
    }

    async fn write(&self, port: &Port, record: u64, ttl: Option<Duration>) -> anyhow::Result<()> {
        let mut expected = self.records[record as usize].lock().await;
        expected.writes += 1;
        let sent = Instant::now();
        let outcome = Box::pin(self.put(port, key(record), expected.value(record), ttl)).await;
        expected.expiry = ttl.map(|ttl| sent + ttl..Instant::now() + ttl);
        expected.is_unknown |= outcome.is_err();
        outcome
    }

    async fn get(port: &Port, key: String) -> anyhow::Result<Option<Bytes>> {
        match port {
            Port::Grpc(channel) => {
                let request = GetRequest { key: key.into(), ..GetRequest::default() };
                let response = KvClient::new(channel.clone()).get(request).await?;
                Ok(response.into_inner().record.map(|record| record.value))
            }
            Port::Redis(connection) => {
                let found: Option<Vec<u8>> = redis::cmd("GET").arg(key).query_async(&mut connection.clone()).await?;
                Ok(found.map(Bytes::from))
            }
        }
    }

    /// A gRPC write uses the Rust client, which sends it to the shard's leader.
    async fn put(&self, port: &Port, key: String, value: Vec<u8>, ttl: Option<Duration>) -> anyhow::Result<()> {
        match (port, ttl) {
            (Port::Grpc(_), None) => self.client.put(key, value).await.map(drop)?,
            (Port::Grpc(_), Some(ttl)) => self.client.put_expiring(key, value, Expiry::After(ttl)).await.map(drop)?,
            (Port::Redis(connection), _) => {
                let mut command = redis::cmd("SET");
                command.arg(key).arg(value);
                if let Some(ttl) = ttl {
                    command.arg("EX").arg(ttl.as_secs());
                }
                command.exec_async(&mut connection.clone()).await?;
            }
        }
        Ok(())
    }
}
