//! Measures a hot-key load from 100 ms away, with and without an edge.

use std::process::Command;
use std::time::Instant;

use futures::future::try_join_all;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rand_distr::Zipf;
use thermocline_client::Batch;
use thermocline_faults::Flow;
use thermocline_harness::{Spec, stdout_of};

use super::*;

/// With 1 KiB values, the data is five times as large as the cache.
const KEYS: u32 = 20_480;
const CACHE: &str = "4Mi";
const ONE_WAY: Duration = Duration::from_millis(50);
const CLIENTS: u64 = 32;
const LENGTH: Duration = Duration::from_secs(30);

/// 95 % reads with a bound of 1 s, and 5 % writes.
async fn client(mut kv: Kv, seed: u64) -> Result<Vec<Duration>> {
    let (mut random, ranks) = (ChaCha8Rng::seed_from_u64(seed), Zipf::new(f64::from(KEYS), 0.99)?);
    let (mut latencies, start) = (Vec::new(), Instant::now());
    while start.elapsed() < LENGTH {
        let (key, sent) = (random.sample(ranks).to_string(), Instant::now());
        if random.random_bool(0.05) {
            kv.write(put(&key, &"w".repeat(1024))).await?;
        } else {
            ensure!(get(&kv, &key, 1000).await?.record.is_some(), "{key} is missing");
        }
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}

async fn grpc_requests(kv: Kv) -> Result<Vec<Duration>> {
    Ok(try_join_all((0..CLIENTS).map(|seed| client(kv.clone(), seed))).await?.concat())
}

/// The same load from the `python3` of the `PATH`.
fn redis_py_reads(address: SocketAddr) -> Result<Vec<Duration>> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../redis-clients/hot_keys.py");
    let load = [u64::from(KEYS), CLIENTS, LENGTH.as_secs()].map(|number| number.to_string());
    let printed = stdout_of(Command::new("python3").arg(script).arg(format!("redis://{address}")).args(load))?;
    printed.split_whitespace().map(|micros| Ok(Duration::from_micros(micros.parse()?))).collect()
}

/// Prints the percentiles, and returns the median.
fn summarize(name: &str, mut latencies: Vec<Duration>) -> Duration {
    latencies.sort_unstable();
    let [p50, p90, p99] = [50, 90, 99].map(|percent| latencies[latencies.len() * percent / 100]);
    println!("{name}: {} requests, p50 {p50:.1?}, p90 {p90:.1?}, p99 {p99:.1?}", latencies.len());
    p50
}

fn compare(client: &str, direct: Vec<Duration>, cached: Vec<Duration>, edge: &Edge) -> Result<()> {
    let direct = summarize(&format!("{client}, direct"), direct);
    let cached = summarize(&format!("{client}, edge, from a cold cache"), cached);
    let (hits, misses) = (edge.metric(HITS)?, edge.metric(r#"thermocline_edge_reads_total{result="miss"}"#)?);
    println!("hit ratio {:.1} %", 100.0 * hits / (hits + misses));
    println!("the median is {:.1} % lower", 100.0 * (1.0 - cached.div_duration_f64(direct)));
    assert!(direct >= 2 * ONE_WAY, "the delay was not in effect");
    assert!(edge.metric("thermocline_edge_evictions_total")? > 0.0, "the load fitted into the cache");
    Ok(())
}

async fn distant(target: SocketAddr) -> Result<Link> {
    let link = Link::open((target.ip(), 0).into(), target).await?;
    link.set(Rule::both(Flow::Delay(ONE_WAY)));
    Ok(link)
}

#[suite::manual]
#[tokio::test(flavor = "multi_thread")]
async fn median_latency_through_an_edge() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis().paused())?;
    let loader = cluster.client().await?;
    for first in (1..=KEYS).step_by(256) {
        loader
            .write((first..first + 256).fold(Batch::new(), |batch, key| batch.put(key.to_string(), vec![0; 1024])))
            .await?;
    }
    let leader = cluster.shard_of("1")?.leader;
    let (link, redis_link) = (distant(cluster.kv(&leader)?).await?, distant(cluster.redis(&leader)?).await?);

    let direct = grpc_requests(Kv::new(cluster.channel(link.address())?)).await?;
    let edge = Edge::start(&cluster, &[link.address()], CACHE)?;
    compare("gRPC", direct, grpc_requests(Kv::new(cluster.channel(edge.kv)?)).await?, &edge)?;
    drop(edge);

    let direct = redis_py_reads(redis_link.address())?;
    let edge = Edge::start(&cluster, &[link.address()], CACHE)?;
    compare("redis-py reads", direct, redis_py_reads(edge.redis)?, &edge)?;
    cluster.finish()
}
