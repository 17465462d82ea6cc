//! Chains of cold keys that clients repeat are prefetched across prefixes, shards and nodes.

use std::ops::Range;
use std::time::{Duration, Instant};

use futures::future::join_all;
use thermocline_harness::requests::{batch, delete_mutation, get, move_range, noise, put_mutation};
use thermocline_harness::{FIRST, Node, NodeGroup, eventually, free_address};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Consecutive keys of a chain have different leaders.
const PREFIXES: [&str; 5] = ["order", "customer", "product", "address", "warehouse"];
const CHAINS_PER_CONNECTION: u64 = 13;
/// The connections before this one use the Redis port.
const FIRST_GRPC: u64 = 7;
/// Each value fills a block, so that each read needs the device.
const VALUE_BYTES: usize = 64 << 10;

/// No two keys form a sequential run.
fn key(prefix: &str, chain: u64) -> String {
    format!("{prefix}:{}", chain * 7919)
}

/// Each stride gives another order.
fn chains_of(connection: u64, stride: u64) -> impl Iterator<Item = u64> {
    let first = connection * CHAINS_PER_CONNECTION;
    (0..CHAINS_PER_CONNECTION).map(move |index| first + index * stride % CHAINS_PER_CONNECTION)
}

struct Fixture {
    cluster: NodeGroup,
    redis: Vec<String>,
    shards: [u64; 2],
}

impl Fixture {
    async fn start() -> Self {
        let (mut cluster, mut redis) = (NodeGroup::grown(3, &[]).await, Vec::new());
        for node in 0..3 {
            let address = free_address().to_string();
            cluster.kill(node);
            cluster.folder(node).configure(serde_json::json!({"redis": {"listen": address}}));
            cluster.restart_with(node, Node::command().args(["--set", "tiers[2].throttle=32Mi"]));
            redis.push(address);
        }
        let shards = [FIRST, cluster.split(FIRST, "m").await];
        Self { cluster, redis, shards }
    }

    /// Leaves the connections' keys in the slowest tier and in no cache. An overwrite alone would keep them in the row cache.
    async fn write_cold(&self, connections: Range<u64>) {
        let kv = self.cluster.kv(0).await;
        for connection in connections {
            for prefix in PREFIXES {
                let delete = |chain| delete_mutation(key(prefix, chain));
                let put = |chain| put_mutation(key(prefix, chain), noise(chain, VALUE_BYTES));
                let chains = || chains_of(connection, 1);
                for request in [batch(chains().map(delete).collect()), batch(chains().map(put).collect())] {
                    eventually("the write is acknowledged", async || kv.clone().write(request.clone()).await.ok())
                        .await;
                }
            }
        }
        for (node, shard) in self.shards.into_iter().enumerate() {
            self.cluster.settled(shard).await;
            if self.cluster.leader(shard).await != node {
                self.cluster.transfer(shard, node).await;
            }
        }
        for node in 0..2 {
            let progress = move_range(&mut self.cluster.admin(node).await, "a", "x", "cold").await;
            assert_eq!(progress.last().unwrap().state, "completed", "{progress:?}");
        }
    }

    /// Reads a connection's chains in a closed loop, and returns the latencies.
    async fn read(&self, connection: u64, stride: u64) -> Vec<Duration> {
        if connection < FIRST_GRPC {
            return self.read_redis(connection, stride).await;
        }
        let (mut kv, mut latencies) = (self.cluster.kv(connection as usize % 3).await, Vec::new());
        for chain in chains_of(connection, stride) {
            let expected = noise(chain, VALUE_BYTES);
            for prefix in PREFIXES {
                let (request, start) = (get(key(prefix, chain)), Instant::now());
                let response = eventually("the key is read", async || kv.get(request.clone()).await.ok()).await;
                latencies.push(start.elapsed());
                let value = response.into_inner().record.unwrap().value;
                assert!(value == expected, "{} has another value", key(prefix, chain));
            }
        }
        latencies
    }

    async fn read_redis(&self, connection: u64, stride: u64) -> Vec<Duration> {
        let stream = TcpStream::connect(self.redis[connection as usize % 3].as_str()).await.unwrap();
        let (mut stream, mut latencies) = (BufReader::new(stream), Vec::new());
        for chain in chains_of(connection, stride) {
            let expected = noise(chain, VALUE_BYTES);
            for prefix in PREFIXES {
                let (mut header, mut value, start) = (String::new(), vec![0; VALUE_BYTES + 2], Instant::now());
                stream.write_all(format!("GET {}\r\n", key(prefix, chain)).as_bytes()).await.unwrap();
                stream.read_line(&mut header).await.unwrap();
                assert_eq!(header, format!("${VALUE_BYTES}\r\n"));
                stream.read_exact(&mut value).await.unwrap();
                latencies.push(start.elapsed());
                assert!(value.starts_with(&expected), "{} has another value", key(prefix, chain));
            }
        }
        latencies
    }

    /// The records that all nodes have prefetched, and those of them that were read.
    fn prefetches(&self) -> [f64; 2] {
        ["thermocline_prefetched_bytes_total", "thermocline_prefetch_used_bytes_total"].map(|name| {
            (0..3).map(|node| self.cluster.process(node).metric(name).unwrap()).sum::<f64>() / VALUE_BYTES as f64
        })
    }

    /// Reads each key once while it is cold. Returns the share of reads that were prefetched, and of prefetches that were used.
    async fn pass(&self, connections: Range<u64>, number: u64) -> (f64, f64) {
        self.write_cold(connections.clone()).await;
        let before = self.prefetches();
        let by_connection = join_all(connections.map(|connection| self.read(connection, number))).await;
        let (after, mut latencies) = (self.prefetches(), by_connection.concat());
        let (reads, prefetched, used) = (latencies.len(), after[0] - before[0], after[1] - before[1]);
        let (coverage, accuracy) = (used / reads as f64, used / prefetched.max(1.0));
        latencies.sort_unstable();
        println!(
            "connections: {}, pass {number}: {:.0} % of {reads} cold reads prefetched, {:.0} % of prefetches used, \
             mean {:.2?}, p50 {:.2?}, p99 {:.2?}",
            by_connection.len(),
            coverage * 100.0,
            accuracy * 100.0,
            latencies.iter().sum::<Duration>() / reads as u32,
            latencies[reads / 2],
            latencies[reads * 99 / 100],
        );
        (coverage, accuracy)
    }
}

#[suite::long]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_chains_of_cold_keys_are_prefetched_through_every_node() {
    let fixture = Fixture::start().await;
    for connections in [0..1, 1..FIRST_GRPC, FIRST_GRPC..FIRST_GRPC + 3] {
        let (mut coverage, mut accuracy) = fixture.pass(connections.clone(), 1).await;
        assert!(coverage < 0.05, "unknown chains were prefetched");
        // An election or a stalled machine drops prefetches, so a pass may have to be repeated.
        for number in 2..5 {
            (coverage, accuracy) = fixture.pass(connections.clone(), number).await;
            if coverage >= 0.5 && accuracy >= 0.6 {
                break;
            }
        }
        assert!(coverage >= 0.5, "{coverage:.2} of the cold reads were prefetched");
        assert!(accuracy >= 0.6, "{accuracy:.2} of the prefetches were used");
    }
    fixture.cluster.stop();
}
