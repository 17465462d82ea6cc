//! Calls to peers and to the engine, and their errors.

use std::time::Duration;

use futures::future::join_all;
use thermocline_cluster::Cluster;
use thermocline_engine::{EngineError, chain};
use thermocline_kv::{ErrorKind, KvError, Result};
use thermocline_shard::NodeId;
use tokio::time::timeout;

pub(crate) fn unavailable(error: impl std::error::Error + Send + Sync + 'static) -> KvError {
    ErrorKind::Unavailable.error(chain(&error)).with_source(error)
}

/// For the engine's metadata. Records are read through the range reader.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
) -> Result<T> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(unavailable)??)
}

/// Calls all other nodes at once, and ignores their failures.
pub(crate) async fn broadcast<F: Future>(cluster: &Cluster, limit: Duration, call: impl Fn(NodeId) -> F) {
    let peers = cluster.book.nodes().into_iter().map(|entry| NodeId(entry.node));
    let calls: Vec<_> =
        peers.filter(|node| *node != cluster.book.me()).map(|node| timeout(limit, call(node))).collect();
    join_all(calls).await;
}
