//! Clients whose timeouts are shorter than a failover, and a check of each client's own order.
//!
//! A client writes `pending` to new keys until that is acknowledged, and then `paid`. No key may go back to `pending`. A
//! linearizability check allows that, because a call that has timed out never returns.

use std::net::SocketAddr;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use redis::Commands;
use thermocline_harness::{Cluster, until};
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::v1::{Mutation, WriteRequest, mutation};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::{Channel, Endpoint};

const CLIENTS_PER_METHOD: usize = 6;
const TIMEOUT: Duration = Duration::from_millis(200);
/// The timeout doubles after this many attempts, so that a slow host makes progress.
const ATTEMPTS_PER_DOUBLING: u32 = 6;
const ATTEMPTS: u32 = 48;
const PAUSE: Duration = Duration::from_millis(400);

/// Each takes another path through a node.
#[derive(Clone, Copy, Debug)]
enum Method {
    Set,
    Pipeline,
    Mset,
    Script,
    Put,
    Batch,
}

const METHODS: [Method; 6] = [Method::Set, Method::Pipeline, Method::Mset, Method::Script, Method::Put, Method::Batch];

/// Running clients, on a thread of their own.
pub(in crate::failover) struct Load {
    clients: JoinHandle<Result<Vec<Orders>>>,
    stop: DropGuard,
    redis: SocketAddr,
}

#[derive(Default)]
struct Orders {
    paid: Vec<String>,
    timeouts: usize,
}

impl Load {
    /// The clients use `nodes`. A write of several keys has one under each prefix.
    pub(in crate::failover) fn start(cluster: &Cluster, nodes: &[&str], prefixes: &[&str]) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, mut clients) = (CancellationToken::new(), Vec::new());
        for (number, node) in nodes.iter().cycle().take(CLIENTS_PER_METHOD).enumerate() {
            let (redis, endpoint) =
                (cluster.redis(node)?, Endpoint::from_shared(format!("http://{}", cluster.kv(node)?))?);
            let _entered = runtime.enter();
            for method in METHODS {
                let prefixes = prefixes.iter().map(|prefix| format!("{prefix}order:{method:?}:{number}:")).collect();
                let client = Client { method, redis, connection: None, kv: KvClient::new(endpoint.connect_lazy()) };
                clients.push(client.run(prefixes, stop.clone()));
            }
        }
        let clients = std::thread::spawn(move || runtime.block_on(try_join_all(clients)));
        Ok(Self { clients, stop: stop.drop_guard(), redis: cluster.redis(nodes[0])? })
    }

    /// Stops the clients and checks their keys. Returns the number of writes that timed out.
    pub(in crate::failover) fn finish(self) -> Result<usize> {
        drop(self.stop);
        let orders = self.clients.join().unwrap()?;
        let keys: Vec<_> = orders.iter().flat_map(|orders| &orders.paid).collect();
        let (redis, mut reverted) = (redis::Client::open(format!("redis://{}", self.redis))?, Vec::new());
        for keys in keys.chunks(500) {
            let values: Vec<Option<String>> = until("the keys are read", || Ok(redis.get_connection()?.mget(keys)?))?;
            reverted.extend(keys.iter().zip(values).filter(|(_, value)| value.as_deref() != Some("paid")));
        }
        ensure!(!keys.is_empty(), "no order was paid");
        ensure!(reverted.is_empty(), "{} of {} keys are no longer paid: {reverted:?}", reverted.len(), keys.len());
        Ok(orders.iter().map(|orders| orders.timeouts).sum())
    }
}

struct Client {
    method: Method,
    redis: SocketAddr,
    connection: Option<BufReader<TcpStream>>,
    kv: KvClient<Channel>,
}

impl Client {
    async fn run(mut self, prefixes: Vec<String>, stop: CancellationToken) -> Result<Orders> {
        let mut orders = Orders::default();
        while !stop.is_cancelled() {
            let number = orders.paid.len();
            let mut keys: Vec<_> = prefixes.iter().map(|prefix| format!("{prefix}{number}")).collect();
            if matches!(self.method, Method::Set | Method::Put) {
                keys = vec![keys.swap_remove(number % prefixes.len())];
            }
            for value in ["pending", "paid"] {
                orders.timeouts += self.write_until_acknowledged(&keys, value).await?;
            }
            orders.paid.extend(keys);
            sleep(PAUSE).await;
        }
        Ok(orders)
    }

    /// Returns the number of timeouts.
    async fn write_until_acknowledged(&mut self, keys: &[String], value: &'static str) -> Result<usize> {
        let (mut timeouts, mut last_error) = (0, None);
        for limit in (0..ATTEMPTS).map(|attempt| TIMEOUT * (1 << (attempt / ATTEMPTS_PER_DOUBLING))) {
            match timeout(limit, self.write(keys, value)).await {
                Ok(Ok(())) => return Ok(timeouts),
                Ok(Err(error)) => {
                    last_error = Some(error);
                    sleep(limit).await;
                }
                Err(_) => timeouts += 1,
            }
        }
        anyhow::bail!("{keys:?} were not written, after {timeouts} timeouts and the error {last_error:?}")
    }

    /// Dropping it closes the Redis connection, or cancels the gRPC call.
    async fn write(&mut self, keys: &[String], value: &'static str) -> Result<()> {
        const SCRIPT: &str = "for _, key in ipairs(KEYS) do redis.call('GETSET', key, ARGV[1]) end return {ok = 'OK'}";
        let pairs = keys.iter().map(|key| format!("{key} {value}"));
        let commands = match self.method {
            Method::Set | Method::Pipeline => pairs.map(|pair| format!("SET {pair}\r\n")).collect(),
            Method::Mset => format!("MSET {}\r\n", pairs.collect::<Vec<_>>().join(" ")),
            Method::Script => format!("EVAL \"{SCRIPT}\" {} {} {value}\r\n", keys.len(), keys.join(" ")),
            Method::Put | Method::Batch => return Ok(self.kv.write(puts(keys, value)).await.map(drop)?),
        };
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => BufReader::new(TcpStream::connect(self.redis).await?),
        };
        connection.write_all(commands.as_bytes()).await?;
        for _ in commands.lines() {
            let reply = (&mut connection).lines().next_line().await?.context("the connection was closed")?;
            ensure!(reply == "+OK", "{reply}");
        }
        self.connection = Some(connection);
        Ok(())
    }
}

/// A request that the node routes.
pub(super) fn puts(keys: &[String], value: &'static str) -> WriteRequest {
    let put = |key: &String| mutation::Kind::Put(mutation::Put { key: key.clone().into(), value: value.into() });
    WriteRequest {
        mutations: keys.iter().map(|key| Mutation { kind: Some(put(key)) }).collect(),
        ..WriteRequest::default()
    }
}
