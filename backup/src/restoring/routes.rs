//! Finds the channel to each shard's leader, which saves a load its hop through another node.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use thermocline_proto::v1::{DescribeClusterRequest, ShardPlacement};
use thermocline_security::Authenticated;

use super::lanes::Shards;
use super::selection::Selection;
use crate::cluster::{Client, Cluster};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Routes {
    /// The nodes that the caller reaches directly, by id.
    pub channels: BTreeMap<u64, Authenticated>,
    /// In key order. They may be outdated or incomplete, because any node forwards a load.
    pub shards: Vec<ShardPlacement>,
}

impl Routes {
    pub(super) async fn probe(cluster: &Cluster) -> Self {
        let probes: Vec<_> = (cluster.nodes)().into_iter().map(identify).collect();
        let answers = join_all(probes).await;
        Self { channels: answers.into_iter().flatten().collect(), shards: Vec::new() }
    }

    pub(super) fn leader_of(&self, key: &Bytes) -> Option<Authenticated> {
        let shard = self.shards.get(self.shards.partition_point(|shard| shard.end <= *key))?;
        self.channels.get(&shard.leader).cloned()
    }

    /// Leaders without a channel count as one node, because one node forwards all of their loads.
    pub(super) fn in_source(&self, selection: &Selection) -> Shards {
        let starts = self.shards.iter().filter_map(|shard| {
            let node = if self.channels.contains_key(&shard.leader) { shard.leader } else { 0 };
            Some((selection.source_bound(&shard.start)?, node))
        });
        Shards::new(starts.collect())
    }
}

async fn identify(channel: Authenticated) -> Option<(u64, Authenticated)> {
    let mut client = Client::new(channel.clone());
    let call = client.describe_cluster(DescribeClusterRequest {});
    let node = tokio::time::timeout(PROBE_TIMEOUT, call).await.ok()?.ok()?.into_inner().node;
    (node != 0).then_some((node, channel))
}
