//! The archive, against real validators.

mod cold;
mod full;
mod linearizable;
mod records;
mod replacement;
mod restore;
mod retention;
mod shipping;

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use thermocline_authority_client as authority;
use thermocline_client::{Authenticated, Dialer};
use thermocline_harness::{Cluster, NODES, Spec, eventually};
use thermocline_proto::v1::{self, archive_client::ArchiveClient};

pub(crate) const VALIDATORS: [&str; 4] = ["ledger-3", "ledger-4", "ledger-5", "ledger-6"];
/// Without these, the cell can neither order a block nor answer a read.
pub(crate) const TWO_VALIDATORS: [&str; 2] = ["ledger-3", "ledger-4"];

/// The size of the fastest tier gives a spool of 16 MiB.
pub(crate) fn spec() -> Spec {
    let resources = json!({"limits": {"memory": "512Mi"}});
    let cell = json!({"layer": "Authority", "replicas": 4, "tiers": [{"name": "cold"}], "resources": resources});
    Spec::default()
        .paused()
        .object("StorageTier", "hot", json!({"size": "64Mi"}))
        .object("StorageTier", "cold", json!({"size": "2Gi"}))
        .object("StoragePool", "ledger", cell)
        .pool(json!({"archive": {"pool": "ledger", "coldAfter": "10s"}}))
}

pub(crate) fn cell_of(cluster: &Cluster) -> Result<authority::Client> {
    let addresses = VALIDATORS.iter().map(|node| Ok(cluster.kv(node)?.to_string())).collect::<Result<Vec<_>>>()?;
    Ok(authority::Client::new("", &addresses, &Dialer::default())?.with_timeout(Duration::from_secs(60)))
}

pub(crate) fn archivers(cluster: &Cluster) -> Result<Vec<ArchiveClient<Authenticated>>> {
    NODES.iter().map(|node| Ok(ArchiveClient::new(cluster.channel(cluster.admin(node)?)?))).collect()
}

/// The sum of a series `thermocline_archive_NAME` over the Active nodes.
fn total(cluster: &Cluster, name: &str) -> Result<usize> {
    NODES.iter().map(|node| Ok(cluster.metric(node, &format!("thermocline_archive_{name}"))? as usize)).sum()
}

fn values(cluster: &Cluster, action: &str) -> Result<usize> {
    total(cluster, &format!("values_total{{action=\"{action}\"}}"))
}

async fn every_shard(cluster: &Cluster, goal: &str, holds: impl Fn(&v1::ShardArchiveStatus) -> bool) -> Result<()> {
    eventually(goal, async || {
        let mut shards = Vec::new();
        for mut node in archivers(cluster)? {
            shards.extend(node.get_archive_status(v1::GetArchiveStatusRequest {}).await?.into_inner().shards);
        }
        ensure!(!shards.is_empty() && shards.iter().all(&holds), "{shards:?}");
        Ok(())
    })
    .await
}

/// Repeats until no shipped value of the range is left, because a change of leader aborts a pass.
async fn archive_range(cluster: &Cluster, start: &'static str, end: &'static str) -> Result<()> {
    eventually("the range is archived", async || {
        cluster.settled_shards()?;
        for mut node in archivers(cluster)? {
            let range = v1::ArchiveRangeRequest { start: start.into(), end: end.into() };
            let records = node.archive_range(range).await?.into_inner().records;
            ensure!(records == 0, "a pass found {records} values");
        }
        Ok(())
    })
    .await
}

pub(crate) async fn all_is_shipped(cluster: &Cluster) -> Result<()> {
    every_shard(cluster, "the archive has caught up", |shard| shard.lag_ms == 0).await?;
    thermocline_harness::until("the spools are empty", || {
        ensure!(total(cluster, "spool_bytes")? == 0);
        Ok(())
    })
}
