//! What queues, locks and caches need from the Redis port, across shards and nodes. `make test-redis` runs the real libraries.

mod blocking;
mod discovery;
mod keys;
mod monitoring;
mod scripts;
mod sizes;
mod tracking;

use anyhow::Result;
use redis::{Connection, FromRedisValue, RedisResult, ToRedisArgs};
use thermocline_harness::{Cluster, NODES, Spec};

/// The keys that start with `a`, `l` and `n` are in three shards.
fn start(spec: Spec) -> Result<Cluster> {
    let cluster = Cluster::start(spec.redis())?;
    cluster.split("h")?;
    cluster.split("m")?;
    for node in 0..NODES.len() {
        thermocline_harness::until("the node runs scripts", || {
            Ok(Client::connect(&cluster, node)?.run(("EVAL", "return", 0))?)
        })?;
    }
    Ok(cluster)
}

struct Client(Connection);

impl Client {
    /// Consecutive numbers use the nodes in turn.
    fn connect(cluster: &Cluster, number: usize) -> Result<Self> {
        cluster.connect(NODES[number % NODES.len()]).map(Self)
    }

    fn query<T: FromRedisValue>(&mut self, words: impl ToRedisArgs) -> RedisResult<T> {
        redis::Cmd::new().arg(words).query(&mut self.0)
    }

    fn run(&mut self, words: impl ToRedisArgs) -> RedisResult<()> {
        self.query(words)
    }

    fn error(&mut self, words: impl ToRedisArgs) -> String {
        self.run(words).unwrap_err().to_string()
    }
}

/// Runs `count` clients at once, and returns their results in order.
fn concurrently<T: Send>(
    cluster: &Cluster,
    count: usize,
    work: impl Fn(usize, Client) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let clients = (0..count).map(|number| Client::connect(cluster, number)).collect::<Result<Vec<_>>>()?;
    std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> =
            (0..).zip(clients).map(|(number, client)| scope.spawn(move || work(number, client))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}
