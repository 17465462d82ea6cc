//! The shares of memory and the tiers in all client reads.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use thermocline_harness::{Cluster, NODES, Spec, until};

use crate::redis_port::plaintext;

fn check_near(value: &Value, expected: f64, tolerance: f64) -> Result<()> {
    ensure!(
        value.as_f64().is_some_and(|found| (found - expected).abs() <= tolerance),
        "{value} is not near {expected}"
    );
    Ok(())
}

#[test]
fn memory_and_the_tiers_share_all_client_reads() -> Result<()> {
    let cluster = Cluster::start(Spec::default().redis())?;
    cluster.split("old:045")?;
    let pairs: Vec<String> = (0..90).map(|number| format!("old:{number:03} value")).collect();
    for half in pairs.chunks(45) {
        plaintext(&cluster, NODES[0])?.check(&[(format!("MSET {}", half.join(" ")).as_str(), "OK")])?;
    }
    plaintext(&cluster, NODES[0])?.check(&[("SET popular value", "OK")])?;
    cluster.run(&["move", "--start", "old:", "--end", "old;", "--to", "cold"])?;
    // A tenth of the reads are of cold keys: each once, and out of order so that none is prefetched.
    let mut cold_keys = (0..90).map(|number| number * 47 % 90);
    for node in NODES {
        let mut connection = plaintext(&cluster, node)?;
        for number in cold_keys.by_ref().take(30) {
            connection.check(&[(format!("GET old:{number:03}").as_str(), "value")])?;
            connection.check(&[("GET popular", "value"); 9])?;
        }
    }

    // The tolerances allow for the reads of cluster metadata.
    let report = cluster.run(&["tiers"])?;
    check_near(&report["totalMemory"]["clientReadShare"], 0.9, 0.05).context("memory")?;
    check_near(&report["total"][2]["clientReadShare"], 0.1, 0.03).context("cold")?;
    check_near(&report["total"][2]["readShare"], 1.0, 0.4).context("cold, of the tier reads")?;
    until("the status has the same shares", || {
        let cold = cluster.run(&["get", "storagetier", "cold"])?;
        let pool = &cold["status"]["pools"][0];
        check_near(&pool["memoryReadSharePercent"], 90.0, 5.0)?;
        check_near(&pool["clientReadSharePercent"], 10.0, 3.0)?;
        check_near(&pool["readSharePercent"], 100.0, 40.0)
    })?;
    cluster.finish()
}
