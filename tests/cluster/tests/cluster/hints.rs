//! The cost of placement hints.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use thermocline_harness::{Cluster, NODES, Spec, until};

use crate::sick_disk::fixture::move_seeds;

/// Several memtables, and several pages of a walk.
const RECORDS: usize = 1500;
const VALUE_BYTES: usize = 16 << 10;
/// Longer than the time between two probes of a follower.
const WINDOW: Duration = Duration::from_secs(5);

/// The bytes that the nodes have read from files, cached or not.
pub(crate) fn bytes_read(cluster: &Cluster) -> Result<u64> {
    let mut bytes = 0;
    for node in NODES {
        let io = std::fs::read_to_string(format!("/proc/{}/io", cluster.pid(node)?))?;
        bytes += io.lines().find_map(|line| line.strip_prefix("rchar: ")).context("no rchar")?.parse::<u64>()?;
    }
    Ok(bytes)
}

#[test]
fn a_steadily_read_or_idle_cluster_does_not_walk_its_fast_tier() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    let mut clients = Vec::new();
    for node in NODES {
        clients.push(cluster.connect(node)?);
    }
    let keys: Vec<String> = (0..RECORDS).map(|number| format!("key:{number:04}")).collect();
    let (mut random, mut value) = (ChaCha8Rng::seed_from_u64(1), vec![0_u8; VALUE_BYTES]);
    for batch in keys.chunks(30) {
        let mut command = redis::cmd("MSET");
        for key in batch {
            random.fill(&mut value[..]);
            command.arg(key).arg(&value[..]);
        }
        until("a batch succeeds", || Ok(command.exec(&mut clients[0])?))?;
    }
    // No walk starts while the slower tiers are empty.
    until("a write succeeds", || Ok(redis::cmd("SET").arg("a/seed/0").arg("cold").exec(&mut clients[0])?))?;
    tokio::runtime::Runtime::new()?.block_on(move_seeds(&cluster, "a", "cold"))?;
    let hot: Vec<&String> = keys.iter().step_by(150).collect();
    for (goal, readers) in [("steady reads cause no walk", clients.len()), ("an idle cluster does not walk", 0)] {
        // Compactions and the walk for the new follower end first.
        until(goal, || {
            let (before, started) = (bytes_read(&cluster)?, Instant::now());
            while started.elapsed() < WINDOW {
                for client in &mut clients[..readers] {
                    hot.iter().try_for_each(|key| redis::cmd("GET").arg(key.as_str()).exec(&mut *client))?;
                }
                std::thread::sleep(Duration::from_millis(100));
                let read = bytes_read(&cluster)? - before;
                ensure!(read < 4 << 20, "the nodes read {read} bytes from files");
            }
            Ok(())
        })?;
    }
    cluster.finish()
}

#[test]
fn followers_promote_cached_records_without_reading_their_slow_tier() -> Result<()> {
    const SHARDS: [&str; 2] = ["a", "p"];
    const HOT: usize = 60;
    // The planner is paused: a replica move after the split would read every record.
    let cluster = Cluster::start(Spec::default().paused().redis())?;
    cluster.split(SHARDS[1])?;
    let mut clients = Vec::new();
    for node in NODES {
        clients.push(cluster.connect(node)?);
    }
    let (mut random, mut records) = (ChaCha8Rng::seed_from_u64(1), Vec::new());
    for prefix in SHARDS.repeat(4 * HOT) {
        let (key, mut value) = (format!("{prefix}/seed/{:016x}", random.random::<u64>()), vec![0_u8; 4 * VALUE_BYTES]);
        random.fill(&mut value[..]);
        until("a write succeeds", || Ok(redis::cmd("SET").arg(&key).arg(&value[..]).exec(&mut clients[0])?))?;
        records.push((key, value));
    }
    let runtime = tokio::runtime::Runtime::new()?;
    SHARDS.iter().try_for_each(|prefix| runtime.block_on(move_seeds(&cluster, prefix, "cold")))?;

    let series = ["warm", "cold"]
        .map(|from| format!(r#"thermocline_moved_records_total{{from="{from}",to="hot",reason="promote"}}"#));
    let promoted_on = |node: &str| series.iter().map(|one| cluster.metric(node, one).unwrap_or(0.0)).sum::<f64>();
    let promoted = || NODES.into_iter().map(promoted_on).sum::<f64>() as usize;
    let mut reads_per_record = Vec::new();
    // A compaction or a walk may spoil an attempt, but only by adding reads.
    for hot in records.chunks(HOT) {
        let (promoted_before, read_before) = (promoted(), bytes_read(&cluster)?);
        until("both replicas promote the records", || {
            for (key, value) in hot {
                for client in &mut clients {
                    ensure!(redis::cmd("GET").arg(key).query::<Vec<u8>>(client)? == *value, "{key} is wrong");
                }
            }
            let copies = promoted().saturating_sub(promoted_before);
            ensure!(copies >= 2 * HOT - HOT / 10, "only {copies} copies");
            Ok(())
        })?;
        let reads = (bytes_read(&cluster)? - read_before) as f64 / (HOT * hot[0].1.len()) as f64;
        if reads < 1.5 {
            return cluster.finish();
        }
        reads_per_record.push(reads);
    }
    anyhow::bail!("each record was read from files {reads_per_record:.1?} times")
}
