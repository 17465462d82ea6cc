//! The task that enables features in the meta group, and copies the enabled ones to this node.

mod agreement;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use thermocline_engine::chain;
use thermocline_shard::{NodeId, ShardId, offload};
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, enable_log_segments, log_room};
use crate::membership::{FeatureNames, supported};
use crate::meta::DirectoryError;
use crate::transport::supported_by;

/// Between two rounds while a supported feature is not enabled.
const PENDING: Duration = Duration::from_secs(2);
/// Between two rounds afterwards, which can only find features of newer builds.
const SETTLED: Duration = Duration::from_secs(600);
/// Nodes that are asked at a time.
const CONCURRENT_CALLS: usize = 32;

/// Negotiates until the token is cancelled.
pub async fn negotiate(cluster: Arc<Cluster>, stop: CancellationToken) {
    let forever = async {
        loop {
            let generation = cluster.book.meta_generation();
            let outcome = round(&cluster).await;
            if let Err(error) = &outcome {
                tracing::debug!(error = chain(error), "cannot negotiate features");
            }
            let is_settled = cluster.book.features().is_superset(&supported()) && (outcome.is_ok() || generation == 0);
            let room = offload::blocking(|| log_room(cluster.host.store()));
            enable_log_segments(&cluster.book, &cluster.logs, room);
            let recovery = async {
                while cluster.book.meta_generation() == generation {
                    tokio::time::sleep(PENDING).await;
                }
            };
            let _ = tokio::time::timeout(if is_settled { SETTLED } else { PENDING }, recovery).await;
        }
    };
    stop.run_until_cancelled(forever).await;
}

async fn round(cluster: &Cluster) -> Result<(), DirectoryError> {
    let mut enabled = cluster.directory.features().await?;
    // A recovered meta shard may have lost features that are in use.
    if cluster.book.meta_generation() > 0 {
        enabled = cluster.directory.enable_features(&cluster.book.features()).await?;
    }
    let leads = cluster.host.of_shard(ShardId::META).is_some_and(|meta| meta.replica().leads());
    if leads && !enabled.is_superset(&supported()) {
        enabled = cluster.directory.enable_features(&agreed(cluster).await?).await?;
    }
    cluster.book.learn_features(&enabled);
    Ok(())
}

async fn agreed(cluster: &Cluster) -> Result<FeatureNames, DirectoryError> {
    // A limit of 0 reads the whole index.
    let Some(members) = agreement::members(&cluster.directory.shards_from(&[], 0).await?) else {
        return Ok(FeatureNames::new());
    };
    let me = cluster.book.me();
    let others = cluster.book.nodes().into_iter().map(|entry| NodeId(entry.node)).filter(|node| *node != me);
    let calls = others.map(|node| async move { Some((node, supported_by(&cluster.lines, node).await.ok()?)) });
    let reports: Vec<_> = stream::iter(calls).buffer_unordered(CONCURRENT_CALLS).collect().await;
    let reports: BTreeMap<NodeId, FeatureNames> = reports.into_iter().flatten().chain([(me, supported())]).collect();
    Ok(agreement::agreed(&members, &reports))
}
