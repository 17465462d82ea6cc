//! No cliff at a size: large collections, strings and pipelines.

mod collections;
mod pipelines;
mod splits;
mod strings;

use anyhow::Result;
use serde_json::json;
use thermocline_harness::{Cluster, Spec};

/// The keys that start with `k` share a shard.
const EIGHT_SHARDS: [&str; 7] = ["b", "d", "f", "j", "m", "r", "w"];
const MEMORY_KIB: u64 = 512 << 10;

fn start(boundaries: &[&str]) -> Result<Cluster> {
    let mut spec = Spec::default().redis().paused().pool(json!({"resources": {"limits": {"memory": "512Mi"}}}));
    for tier in ["hot", "warm", "cold"] {
        spec = spec.object("StorageTier", tier, json!({"size": "2Gi"}));
    }
    let cluster = Cluster::start(spec)?;
    boundaries.iter().try_for_each(|key| cluster.split(key))?;
    cluster.until_features_are_enabled()?;
    Ok(cluster)
}
