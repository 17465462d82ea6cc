//! The counts of `INFO` and `thermoctl shards`: their accuracy, their cost, and that monitoring adds no heat.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use thermocline_harness::{Cluster, NODES, Spec, until};
use thermocline_proto::v1;

use crate::redis_port::plaintext;

const BATCH_KEYS: usize = 500;

fn key(number: u64) -> String {
    format!("key:{number:06}")
}

/// Runs a command on batches of keys. With a `length`, an incompressible value follows each key.
fn for_keys(cluster: &Cluster, name: &str, numbers: impl Iterator<Item = u64>, length: Option<usize>) -> Result<()> {
    let mut connection = cluster.connect(NODES[0])?;
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for batch in numbers.collect::<Vec<_>>().chunks(BATCH_KEYS) {
        let mut command = redis::cmd(name);
        for number in batch {
            let mut value = length.map(|length| vec![0_u8; length]);
            value.iter_mut().for_each(|value| random.fill(&mut value[..]));
            command.arg(key(*number)).arg(value);
        }
        until("a batch succeeds", || Ok(command.exec(&mut connection)?))?;
    }
    Ok(())
}

fn move_to(cluster: &Cluster, numbers: Range<u64>, tier: &str) -> Result<()> {
    cluster.run(&["move", "--start", &key(numbers.start), "--end", &key(numbers.end), "--to", tier]).map(drop)
}

/// The keys of each database, and how many of them expire.
fn info(cluster: &Cluster, node: &str) -> Result<BTreeMap<u64, (u64, u64)>> {
    let text = plaintext(cluster, node)?.call("INFO")?;
    let parse = |line: &str| {
        let mut numbers = line.strip_prefix("db")?.split([':', '=', ',']).filter_map(|word| word.parse().ok());
        Some((numbers.next()?, (numbers.next()?, numbers.next()?)))
    };
    Ok(text.lines().filter_map(parse).collect())
}

/// The records of the users' shards, in key order.
fn shard_records(cluster: &Cluster) -> Result<Vec<u64>> {
    let report = cluster.run(&["shards"])?;
    let shards = report["shards"].as_array().context("no shards")?.iter().filter(|shard| shard["shard"] != 0);
    shards.map(|shard| shard["records"].as_u64().context("no records")).collect()
}

/// Waits until each shard, and database 0 on each node, is within 15 %.
fn until_near(cluster: &Cluster, expected: &[u64]) -> Result<()> {
    let is_near = |found: u64, expected: u64| found.abs_diff(expected) * 100 <= expected * 15;
    until(&format!("the counts are near {expected:?}"), || {
        let found = shard_records(cluster)?;
        let are_near = found.iter().zip(expected).all(|(found, expected)| is_near(*found, *expected));
        ensure!(found.len() == expected.len() && are_near, "the shards have {found:?}");
        for node in NODES {
            let keys = info(cluster, node)?.get(&0).map_or(0, |(keys, _)| *keys);
            ensure!(is_near(keys, expected.iter().sum()), "INFO on {node} has {keys}");
        }
        println!("{expected:?} records are counted as {found:?}");
        Ok(())
    })
}

#[suite::slow]
#[test]
fn a_small_store_has_exact_counts_on_every_node() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split(&key(1000))?;
    for_keys(&cluster, "MSET", 0..3000, Some(100))?;
    move_to(&cluster, 0..3000, "cold")?;
    for_keys(&cluster, "MSET", 0..2000, Some(10))?;
    for_keys(&cluster, "DEL", 500..1500, None)?;
    let members: Vec<_> = (0..2000).map(key).collect();
    plaintext(&cluster, NODES[1])?.check(&[
        ("SELECT 15", "OK"),
        (&format!("SADD set {}", members.join(" ")), "2000"),
        ("SET session 1 EX 3600", "OK"),
        ("SET expired 1 PX 1", "OK"),
    ])?;
    until("the counts are exact", || {
        for node in NODES {
            let databases = info(&cluster, node)?;
            ensure!(databases == BTreeMap::from([(0, (2000, 0)), (15, (2, 1))]), "{node}: {databases:?}");
        }
        let records = shard_records(&cluster)?;
        ensure!(records.iter().sum::<u64>() == 4002, "{records:?}");
        Ok(())
    })?;
    cluster.finish()
}

#[suite::long]
#[test]
fn a_large_shard_counts_each_live_record_once_and_info_does_not_scan_it() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused().redis())?;
    for_keys(&cluster, "MSET", 0..250_000, Some(200))?;
    plaintext(&cluster, NODES[1])?.check(&[("SELECT 3", "OK"), ("MSET a 1 b 2", "OK")])?;
    move_to(&cluster, 0..250_000, "cold")?;
    until_near(&cluster, &[250_000])?;

    // Compactions and the scrub read too, so one quiet period is enough. A new key proves that INFO has counted again.
    let mut small_keys = 2;
    until("INFO reads almost nothing", || {
        small_keys += 1;
        plaintext(&cluster, NODES[1])?.check(&[("SELECT 3", "OK"), (&format!("SET {small_keys} 1"), "OK")])?;
        let before = crate::hints::bytes_read(&cluster)?;
        for node in NODES {
            ensure!(info(&cluster, node)?.get(&3) == Some(&(small_keys, 0)), "{node} lacks the new key");
        }
        let read = crate::hints::bytes_read(&cluster)? - before;
        ensure!(read < 5 << 20, "the nodes have read {read} bytes");
        Ok(())
    })?;

    // Promoted copies, newer versions and tombstones, over the originals in the cold tier.
    move_to(&cluster, 0..150_000, "warm")?;
    move_to(&cluster, 0..60_000, "hot")?;
    for_keys(&cluster, "MSET", (100_000..250_000).step_by(3), Some(40))?;
    for_keys(&cluster, "DEL", (0..200_000).step_by(4).chain(200_000..230_000), None)?;
    until_near(&cluster, &[170_000])?;

    cluster.split(&key(80_000))?;
    until_near(&cluster, &[60_000, 110_000])?;
    cluster.move_leader(&key(0))?;
    until_near(&cluster, &[60_000, 110_000])?;
    plaintext(&cluster, NODES[2])?.check(&[("FLUSHALL", "OK")])?;
    until_near(&cluster, &[0, 0])?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn monitoring_does_not_keep_unread_keys_hot() -> Result<()> {
    let temperature = json!({"reads": 3, "per": "5s", "readWithin": "5s"});
    let policy = json!({"temperatures": {"hot": temperature}, "evaluationInterval": "1s", "minResidency": "1s"});
    let cluster = Cluster::start(Spec::default().paused().policy(policy).redis())?;
    let leader = cluster.shard_of(&key(0))?.leader;
    plaintext(&cluster, &leader)?.check(&[("CONFIG SET notify-keyspace-events Ex", "OK")])?;
    for_keys(&cluster, "MSET", 0..2000, Some(100))?;
    until("the leader has demoted the keys", || {
        for node in NODES {
            let replies = plaintext(&cluster, node)?.pipeline("DBSIZE; INFO; SCAN 0 COUNT 1000; KEYS *9; RANDOMKEY")?;
            ensure!(replies[0] == "2000" && replies[1].contains("db0:keys=2000,"), "{:?}", &replies[..2]);
        }
        std::thread::sleep(Duration::from_millis(200));
        for number in [0, 1000, 1999] {
            let tier = tier_of(&cluster, &leader, number)?;
            ensure!(tier != "hot", "{} is still hot", key(number));
        }
        Ok(())
    })?;
    cluster.finish()
}

#[tokio::main(flavor = "current_thread")]
async fn tier_of(cluster: &Cluster, node: &str, number: u64) -> Result<String> {
    let mut admin = v1::admin_client::AdminClient::new(cluster.channel(cluster.admin(node)?)?);
    let copies = admin.explain(v1::ExplainRequest { key: key(number).into() }).await?.into_inner().copies;
    Ok(copies.into_iter().next().context("no tier has the key")?.tier)
}
