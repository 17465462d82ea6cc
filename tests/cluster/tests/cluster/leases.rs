//! `spec.readConfirmation` reaches the nodes, and a new cluster defaults to leases.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use thermocline_client::Client;
use thermocline_harness::{CLUSTER, Cluster, NODES, Spec};

/// Reads until the node's process has counted the expected reads by lease and by quorum.
async fn read_until(cluster: &Cluster, client: &Client, is_expected: impl Fn(f64, f64) -> bool) -> Result<()> {
    let count = |by| cluster.metric(NODES[0], &format!(r#"thermocline_read_confirmations_total{{by="{by}"}}"#)).ok();
    let reading = async {
        while !count("quorum").zip(count("lease")).is_some_and(|(quorum, lease)| is_expected(lease, quorum)) {
            for _ in 0..10 {
                // The node may be restarting.
                drop(client.get("key").await);
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    };
    let done = tokio::time::timeout(Duration::from_secs(120), reading).await;
    done.with_context(|| format!("{:?} reads by lease, and {:?} by quorum", count("lease"), count("quorum")))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_reads_by_lease_until_its_owner_asks_for_a_quorum() -> Result<()> {
    let cluster = Cluster::start(Spec::default().single_node())?;
    let client = cluster.client().await?;
    read_until(&cluster, &client, |lease, _| lease >= 20.0).await?;
    cluster.apply("StorageCluster", CLUSTER, json!({"readConfirmation": "Quorum"}))?;
    read_until(&cluster, &client, |lease, quorum| lease == 0.0 && quorum >= 150.0).await?;
    cluster.finish()
}
