//! Stale reads while no shard has a quorum.

use std::time::Duration;

use anyhow::{Result, ensure};
use thermocline_client::Consistency;
use thermocline_harness::{Cluster, NODES, Spec, eventually};

/// Covers a background renewal of the staleness bound. Polling with a read would itself renew it.
const RENEWAL: Duration = Duration::from_secs(10);

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_serves_new_clients_from_shards_that_were_never_read() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    cluster.split("m")?;
    for key in ["a", "z"] {
        cluster.client().await?.put(key, "1").await?;
    }
    // The survivor leads one shard and follows in the other.
    let shard = cluster.shard_of("a")?;
    if cluster.shard_of("z")?.leader == shard.leader {
        cluster.move_leader("z")?;
    }
    let survivor = cluster.kv(&shard.leader)?;
    tokio::time::sleep(RENEWAL).await;
    for node in NODES.into_iter().filter(|node| *node != shard.leader) {
        cluster.pause(node)?;
    }

    for key in ["a", "z"] {
        eventually("a new client and thermoctl read from the survivor", async || {
            let client = cluster.client().await?.with_consistency(Consistency::Stale(Duration::from_hours(1)));
            let record = client.get(key).await?;
            ensure!(record.as_ref().is_some_and(|record| record.value == "1"), "{key}: {record:?}");
            let printed = cluster.run(&["get", key, "--max-staleness", "1h"])?;
            ensure!(printed["value"] == "1", "{key}: {printed}");
            Ok(())
        })
        .await?;
    }
    let strict = cluster.client_of(survivor).await?.with_consistency(Consistency::Stale(Duration::from_millis(1)));
    let result = tokio::time::timeout(Duration::from_secs(2), strict.get("a")).await;
    ensure!(!matches!(result, Ok(Ok(_))), "a read beyond its bound was served: {result:?}");
    cluster.finish()
}
