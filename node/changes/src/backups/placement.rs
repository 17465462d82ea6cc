//! Reads and changes the placement of shards for a caller that reaches only this node.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use thermocline_kv::Result;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::NodeId;
use tokio::time::timeout;

use super::Backups;
use crate::calls::unavailable;

const TIMEOUT: Duration = Duration::from_secs(10);

/// What other nodes offer through their admin port, for this node.
#[tonic::async_trait]
pub trait LocalAdmin: Send + Sync {
    async fn node_status(&self) -> Option<v1::NodeStatus>;
    async fn change(&self, request: v1::ChangeShardRequest) -> Result<()>;
}

impl Backups {
    /// The space of the `replaced` keys counts as free.
    #[inline(never)]
    pub fn describe_placement<'a>(
        &'a self,
        replaced: Option<&'a v1::RestoredKeys>,
    ) -> BoxFuture<'a, Result<v1::ClusterPlacement>> {
        Box::pin(async move {
            let calls = self.cluster.book.nodes().into_iter().map(|entry| timeout(TIMEOUT, self.status_of(entry.node)));
            let mut placement = v1::ClusterPlacement::default();
            let statuses: Vec<_> = join_all(calls).await.into_iter().flatten().flatten().collect();
            for status in statuses {
                let (node, is_serving) = (status.node_id, status.health() == v1::Health::Serving);
                let tiers = status.tiers.iter().filter(|tier| is_serving && !tier.under_reserve);
                let mut free_bytes: u64 = tiers.map(|tier| tier.capacity_bytes.saturating_sub(tier.used_bytes)).sum();
                if let Some(keys) = replaced.filter(|_| is_serving || status.health() == v1::Health::ReadOnly) {
                    let part = self.keys_at(node, keys).await?;
                    let (used, capacity) = status
                        .tiers
                        .iter()
                        .fold((0, 0), |sum, tier| (sum.0 + tier.used_bytes, sum.1 + tier.capacity_bytes));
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
        })
    }

    async fn keys_at(&self, node: u64, keys: &v1::RestoredKeys) -> Result<v1::DescribeKeysResponse> {
        if NodeId(node) == self.cluster.book.me() {
            return self.describe_keys(keys).await;
        }
        let header = self.forwarded_header();
        let mut client = self.cluster.lines.restores(NodeId(node)).map_err(unavailable)?;
        let call = client.describe_keys(v1::DescribeKeysRequest { header, keys: Some(keys.clone()) });
        Ok(timeout(TIMEOUT, call).await.map_err(unavailable)??.into_inner())
    }

    async fn status_of(&self, node: u64) -> Option<v1::NodeStatus> {
        if NodeId(node) == self.cluster.book.me() {
            return self.admin.node_status().await;
        }
        let mut admin = self.cluster.lines.admin(NodeId(node)).ok()?;
        let mut stream = admin.status(v1::StatusRequest { interval_ms: 0, once: true }).await.ok()?.into_inner();
        // A replacement may have taken over the node's address.
        stream.message().await.ok()?.filter(|status| status.node_id == node && status.cluster_id == self.cluster.id)
    }

    #[inline(never)]
    pub fn change_shard(&self, node: u64, request: v1::ChangeShardRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if NodeId(node) == self.cluster.book.me() {
                return timeout(TIMEOUT, self.admin.change(request)).await.map_err(unavailable)?;
            }
            let mut admin = self.cluster.lines.admin(NodeId(node)).map_err(unavailable)?;
            Ok(timeout(TIMEOUT, admin.change_shard(request)).await.map_err(unavailable)?.map(drop)?)
        })
    }
}
