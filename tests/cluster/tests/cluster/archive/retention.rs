//! Retention in a cell that holds the values of a cluster's stubs.

use anyhow::{Result, ensure};
use serde_json::json;
use thermocline_authority_client::Error;
use thermocline_harness::requests::noise;
use thermocline_harness::{Cluster, eventually};

use super::{all_is_shipped, archive_range, cell_of, spec, values};

/// One in each shard.
const KEYS: [&str; 2] = ["a", "y"];

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn retention_drops_overwritten_versions_and_keeps_the_values_of_stubs() -> Result<()> {
    let cluster = Cluster::start(spec().object("StoragePool", "ledger", json!({"historyRetention": "1m"})))?;
    let (client, cell) = (cluster.client().await?, cell_of(&cluster)?);
    cluster.split("m")?;
    all_is_shipped(&cluster).await?;
    let mut overwritten = Vec::new();
    for key in KEYS {
        overwritten.push(client.put(key, noise(1, 4096)).await?);
        client.put(key, noise(2, 4096)).await?;
    }
    all_is_shipped(&cluster).await?;
    archive_range(&cluster, "a", "z").await?;

    for (key, version) in KEYS.into_iter().zip(overwritten) {
        eventually("the overwritten version is pruned", async || {
            let found = cell.get(key.into(), Some(version)).await.map(|change| change.map(|change| change.version));
            ensure!(matches!(found, Err(Error::Pruned { .. })), "{found:?}");
            Ok(())
        })
        .await?;
        let fetched = values(&cluster, "fetched")?;
        assert!(client.get(key).await?.unwrap().value == noise(2, 4096), "{key}");
        assert!(values(&cluster, "fetched")? > fetched, "{key} was not a stub");
    }
    cluster.finish()
}
