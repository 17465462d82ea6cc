//! A Rust client, a plain gRPC client and a Redis client on every node. The last two set no deadline and never reconnect elsewhere.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;
use thermocline_client::{Authenticated, Client};
use thermocline_harness::Cluster;
use thermocline_proto::v1;
use thermocline_proto::v1::kv_client::KvClient;
use tokio::task::JoinSet;

use super::fixture::{SEEDS, SHARDS, seed};

const PAUSE: Duration = Duration::from_millis(400);

enum Connection {
    Rust(Client),
    Grpc(KvClient<Authenticated>),
    Redis(redis::Client, Option<MultiplexedConnection>),
}

impl Connection {
    async fn put(&mut self, key: &str, value: &str) -> Result<()> {
        let (key, value) = (key.to_owned(), value.to_owned());
        match self {
            Self::Rust(client) => drop(client.put(key, value).await?),
            Self::Grpc(kv) => {
                kv.put(v1::PutRequest { key: key.into(), value: value.into(), ..v1::PutRequest::default() }).await?;
            }
            Self::Redis(client, open) => query::<()>(client, open, redis::cmd("SET").arg(key).arg(value)).await?,
        }
        Ok(())
    }

    async fn get(&mut self, key: &str) -> Result<Option<Vec<u8>>> {
        let key = key.to_owned();
        Ok(match self {
            Self::Rust(client) => client.get(key).await?.map(|record| record.value.to_vec()),
            Self::Grpc(kv) => {
                let response = kv.get(v1::GetRequest { key: key.into(), ..v1::GetRequest::default() }).await?;
                response.into_inner().record.map(|record| record.value.to_vec())
            }
            Self::Redis(client, open) => query(client, open, redis::cmd("GET").arg(key)).await?,
        })
    }
}

/// After an error, the next command connects again to the same node.
async fn query<T: redis::FromRedisValue>(
    client: &redis::Client,
    open: &mut Option<MultiplexedConnection>,
    command: &redis::Cmd,
) -> Result<T> {
    let patient = AsyncConnectionConfig::new().set_response_timeout(None).set_connection_timeout(None);
    let mut connection = match open.take() {
        Some(connection) => connection,
        None => client.get_multiplexed_async_connection_with_config(&patient).await?,
    };
    let reply = command.query_async(&mut connection).await?;
    *open = Some(connection);
    Ok(reply)
}

/// What one client has seen.
#[derive(Debug, Default)]
struct History {
    name: String,
    /// The start of its latest round in which every request succeeded.
    served: Option<Instant>,
    error: Option<String>,
    acknowledged: Vec<String>,
    wrong: Vec<String>,
}

/// Each client writes and reads every shard in rounds, until this is dropped.
pub struct Clients {
    histories: Vec<Arc<Mutex<History>>>,
    connections: Vec<Connection>,
    tasks: JoinSet<()>,
}

impl Clients {
    /// Connects, and lets the Rust clients learn their routes. The seeded records stay unread, and so uncached.
    pub async fn connect(cluster: &Cluster) -> Result<Self> {
        let mut clients = Self { histories: Vec::new(), connections: Vec::new(), tasks: JoinSet::new() };
        for node in cluster.endpoints()?.nodes().iter().map(|node| node.name.as_str()) {
            let rust = cluster.client_of(cluster.kv(node)?).await?;
            for (prefix, _) in SHARDS {
                rust.put(format!("{prefix}/route"), "learned").await?;
            }
            let grpc = Connection::Grpc(KvClient::new(cluster.channel(cluster.kv(node)?)?));
            let redis = Connection::Redis(cluster.redis_client(node)?, None);
            for (kind, connection) in [("rust", Connection::Rust(rust)), ("grpc", grpc), ("redis", redis)] {
                let history = History { name: format!("{kind}-{node}"), ..History::default() };
                clients.histories.push(Arc::new(Mutex::new(history)));
                clients.connections.push(connection);
            }
        }
        Ok(clients)
    }

    pub fn start(&mut self) {
        for (mut connection, history) in self.connections.drain(..).zip(self.histories.clone()) {
            self.tasks.spawn(async move {
                for number in 0..=usize::MAX {
                    let began = Instant::now();
                    match round(&mut connection, &history, number).await {
                        Ok(()) => history.lock().served = Some(began),
                        Err(error) => history.lock().error = Some(format!("{error:#}")),
                    }
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
    }

    /// Checks that every client has completed a round that began after `moment`.
    pub fn are_served_since(&self, moment: Instant) -> Result<()> {
        for history in &self.histories {
            let history = history.lock();
            ensure!(
                history.served > Some(moment),
                "{} is not served; its last error: {:?}",
                history.name,
                history.error
            );
        }
        Ok(())
    }

    /// Returns the keys of the acknowledged writes. Each has its key as its value.
    pub async fn stop(mut self) -> Result<Vec<String>> {
        self.tasks.shutdown().await;
        let mut acknowledged = Vec::new();
        for history in &self.histories {
            let mut history = history.lock();
            ensure!(history.wrong.is_empty(), "{} read wrong values of {:?}", history.name, history.wrong);
            acknowledged.append(&mut history.acknowledged);
        }
        Ok(acknowledged)
    }
}

async fn round(connection: &mut Connection, history: &Mutex<History>, number: usize) -> Result<()> {
    let name = history.lock().name.clone();
    // From the slowest tier up, so that a fault of any tier meets a read.
    for (prefix, _) in SHARDS.into_iter().rev() {
        let key = format!("{prefix}/{name}/{number}");
        connection.put(&key, &key).await?;
        history.lock().acknowledged.push(key.clone());
        for (key, value) in [(key.clone(), key), seed(prefix, number % SEEDS)] {
            if connection.get(&key).await? != Some(value.into_bytes()) {
                history.lock().wrong.push(key);
            }
        }
    }
    Ok(())
}
