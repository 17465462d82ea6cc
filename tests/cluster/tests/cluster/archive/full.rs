//! An Authority pool whose tiers fill up.

use anyhow::{Result, ensure};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use thermocline_harness::{Cluster, until};

use super::{all_is_shipped, every_shard, spec};

fn degraded(cluster: &Cluster) -> Result<Value> {
    let pool = cluster.run(&["get", "tcp", "ledger"])?;
    let mut conditions = pool["status"]["conditions"].as_array().into_iter().flatten();
    Ok(conditions.find(|condition| condition["type"] == "Degraded").cloned().unwrap_or_default())
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn a_full_pool_refuses_shipments_until_its_tier_grows() -> Result<()> {
    let tier = |size: &str| json!({"tiers": [{"name": "cold", "size": size}]});
    let cluster = Cluster::start(spec().object("StoragePool", "ledger", tier("8Mi")))?;
    let client = cluster.client().await?;
    let (mut random, mut value) = (ChaCha8Rng::seed_from_u64(1), vec![0; 256 << 10]);
    for _ in 0..48 {
        random.fill_bytes(&mut value);
        client.put("key", value.clone()).await?;
    }
    until("the pool is degraded", || {
        let condition = degraded(&cluster)?;
        let is_full = condition["message"].as_str().is_some_and(|message| message.contains("its tiers are full"));
        ensure!(condition["status"] == "True" && is_full, "{condition}");
        Ok(())
    })?;
    // The witness learns it with its next attestations.
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    client.put("refused", "later").await?;
    every_shard(&cluster, "shipments are refused", |shard| shard.error.contains("the Authority pool is full")).await?;
    assert!(cluster.run(&["authority", "get", "refused"]).is_err());
    cluster.run(&["authority", "get", "key"])?;

    cluster.apply("StoragePool", "ledger", tier("256Mi"))?;
    all_is_shipped(&cluster).await?;
    assert_eq!(until("the key is archived", || cluster.run(&["authority", "get", "refused"]))?["value"], "later");
    cluster.finish()
}
