//! Reads and changes the placement of shards for a caller that reaches only this node.

use std::time::Duration;

use futures::future::join_all;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::NodeId;
use tokio::time::timeout;
use tonic::Status;

use super::unavailable;
use crate::cluster::Cluster;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The space of the `replaced` keys counts as free.
pub(super) async fn describe(
    cluster: &Cluster,
    replaced: Option<&v1::RestoredKeys>,
) -> Result<v1::ClusterPlacement, Status> {
    let calls = cluster.book.nodes().into_iter().map(|entry| timeout(TIMEOUT, status_of(cluster, entry.node)));
    let mut placement = v1::ClusterPlacement::default();
    let statuses: Vec<_> = join_all(calls).await.into_iter().flatten().flatten().collect();
    for status in statuses {
        let (node, is_serving) = (status.node_id, status.health() == v1::Health::Serving);
        let tiers = status.tiers.iter().filter(|tier| is_serving && !tier.under_reserve);
        let mut free_bytes: u64 = tiers.map(|tier| tier.capacity_bytes.saturating_sub(tier.used_bytes)).sum();
        if let Some(keys) = replaced.filter(|_| is_serving || status.health() == v1::Health::ReadOnly) {
            let part = describe_keys(cluster, node, keys).await?;
            let (used, capacity) =
                status.tiers.iter().fold((0, 0), |sum, tier| (sum.0 + tier.used_bytes, sum.1 + tier.capacity_bytes));
            let freed = if *keys == v1::RestoredKeys::default() { used } else { part.bytes.min(used) };
            free_bytes = (free_bytes + freed).min(capacity);
            placement.future_clock_ms = placement.future_clock_ms.max(part.future_clock_ms);
        }
        placement.nodes.push(v1::NodeSpace { node, zone: status.zone, free_bytes, leaving: status.leaving });
        for led in status.shards.into_iter().filter(|shard| shard.leads && shard.start < FIRST_OWN_KEY) {
            let busy = led.job.is_some() || led.changing_members || led.frozen;
            let v1::ShardStatus { shard, epoch, start, end, members, applied, .. } = led;
            placement.shards.push(v1::ShardPlacement {
                shard,
                epoch,
                start,
                end,
                leader: node,
                members,
                busy,
                applied,
            });
        }
    }
    placement.shards.sort_by(|left, right| left.start.cmp(&right.start));
    Ok(placement)
}

async fn describe_keys(
    cluster: &Cluster,
    node: u64,
    keys: &v1::RestoredKeys,
) -> Result<v1::DescribeKeysResponse, Status> {
    let header = Some(v1::BackupHeader { cluster_id: cluster.id.clone(), forwarded: true });
    let mut client = cluster.lines.restores(NodeId(node)).map_err(unavailable)?;
    let call = client.describe_keys(v1::DescribeKeysRequest { header, keys: Some(keys.clone()) });
    Ok(timeout(TIMEOUT, call).await.map_err(unavailable)??.into_inner())
}

async fn status_of(cluster: &Cluster, node: u64) -> Option<v1::NodeStatus> {
    let mut admin = cluster.lines.admin(NodeId(node)).ok()?;
    let mut stream = admin.status(v1::StatusRequest { interval_ms: 0, once: true }).await.ok()?.into_inner();
    // A replacement may have taken over the node's address.
    stream.message().await.ok()?.filter(|status| status.node_id == node && status.cluster_id == cluster.id)
}

pub(super) async fn change(cluster: &Cluster, node: u64, request: v1::ChangeShardRequest) -> Result<(), Status> {
    let mut admin = cluster.lines.admin(NodeId(node)).map_err(unavailable)?;
    timeout(TIMEOUT, admin.change_shard(request)).await.map_err(unavailable)?.map(drop)
}
