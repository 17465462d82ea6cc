//! Records a history through the Redis port.
//!
//! Redis has no versions, so each write is a transaction that also increments a counter of its prefix. It copies the counter to a
//! key that is named after the value, where readers look the version up. One key of each group is stored under another prefix, so
//! that batches and scans span shards.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisResult, cmd};
use thermocline_histories::{Answer, Mutation, Request, Store};
use tokio::sync::Mutex;

use crate::PREFIXES;
use crate::hand::Hosts;
use crate::support::REDIS_PORT;

/// Short, so that clients go on with other shards while one is unavailable.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A client that stays with one node, even while that node is partitioned from the others.
pub struct RedisClient {
    node: redis::Client,
    idle: Mutex<Option<MultiplexedConnection>>,
}

pub fn clients(hosts: &Hosts, count: usize) -> Vec<RedisClient> {
    let nodes = hosts.own.iter().cycle().map(|host| redis::Client::open((host.as_str(), REDIS_PORT)).unwrap());
    nodes.map(|node| RedisClient { node, idle: Mutex::default() }).take(count).collect()
}

impl Store for RedisClient {
    async fn call(&self, request: &Request) -> Answer {
        self.try_call(request).await.unwrap_or(Answer::NotDone)
    }
}

impl RedisClient {
    /// An error means that nothing was written.
    async fn try_call(&self, request: &Request) -> RedisResult<Answer> {
        let (idle, config) =
            (self.idle.lock().await.take(), AsyncConnectionConfig::new().set_response_timeout(Some(TIMEOUT)));
        let mut connection = match idle {
            Some(connection) => connection,
            None => self.node.get_multiplexed_async_connection_with_config(&config).await?,
        };
        let answer = match request {
            Request::Get { key } => get(&mut connection, key).await?,
            Request::Scan { keys } => get_all(&mut connection, keys).await?,
            Request::Write { expected, mutations } => write(&mut connection, *expected, mutations).await?,
        };
        *self.idle.lock().await = (answer != Answer::Unknown).then_some(connection);
        Ok(answer)
    }
}

fn prefix_of(key: &str) -> usize {
    PREFIXES.iter().position(|prefix| key.starts_with(prefix)).unwrap()
}

fn stored(key: &str) -> String {
    let shift = if key.ends_with('0') { PREFIXES.len() / 2 } else { 0 };
    format!("{}{key}", PREFIXES[(prefix_of(key) + shift) % PREFIXES.len()])
}

async fn with_version(connection: &mut MultiplexedConnection, key: &str, value: Option<String>) -> RedisResult<Answer> {
    let Some(value) = value else { return Ok(Answer::Absent) };
    let version: Option<u64> = cmd("GET").arg(format!("{key}/{value}")).query_async(connection).await?;
    Ok(Answer::Found { version: version.expect("a transaction is visible as a whole"), value })
}

async fn get(connection: &mut MultiplexedConnection, key: &str) -> RedisResult<Answer> {
    let value = cmd("GET").arg(stored(key)).query_async(connection).await?;
    with_version(connection, key, value).await
}

async fn get_all(connection: &mut MultiplexedConnection, keys: &[String]) -> RedisResult<Answer> {
    let stored: Vec<String> = keys.iter().map(|key| stored(key)).collect();
    let values: Vec<Option<String>> = cmd("MGET").arg(stored).query_async(connection).await?;
    let mut answers = Vec::new();
    for (key, value) in keys.iter().zip(values) {
        answers.push(with_version(connection, key, value).await?);
    }
    Ok(Answer::Scanned(answers))
}

async fn write(
    connection: &mut MultiplexedConnection,
    expected: Option<u64>,
    mutations: &[Mutation],
) -> RedisResult<Answer> {
    let first = &mutations[0].key;
    if let Some(expected) = expected {
        cmd("WATCH").arg(stored(first)).exec_async(connection).await?;
        let actual = if let Answer::Found { version, .. } = get(connection, first).await? { version } else { 0 };
        if actual != expected {
            cmd("UNWATCH").exec_async(connection).await?;
            return Ok(Answer::ConditionFailed { actual });
        }
    }
    let (counter, mut transaction) = (format!("{}version", PREFIXES[prefix_of(first)]), redis::pipe());
    transaction.cmd("MULTI").cmd("INCR").arg(&counter);
    for Mutation { key, value } in mutations {
        match value {
            Some(value) => transaction.set(stored(key), value).cmd("COPY").arg(&counter).arg(format!("{key}/{value}")),
            None => transaction.del(stored(key)),
        };
    }
    transaction.exec_async(connection).await?;
    Ok(match cmd("EXEC").query_async::<Option<Vec<String>>>(connection).await {
        Ok(Some(replies)) => Answer::Written { version: replies[0].parse().unwrap() },
        Err(error) if error.code() != Some("TRYAGAIN") => Answer::Unknown,
        Ok(None) | Err(_) => Answer::NotDone,
    })
}
