//! Notices that the process was frozen or its host suspended. The cluster may have been recovered without this node meanwhile, and
//! the nodes that wake with it may form a quorum. So it serves nothing until it has asked its peers for the fence.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use thermocline_engine::{Clock, chain};
use thermocline_proto::replica::v1 as wire;
use thermocline_shard::NodeId;
use tokio_util::sync::CancellationToken;

use super::Cluster;
use crate::clock::millis;
use crate::membership::{Book, BookError};
use crate::transport::Lines;

const TICK: Duration = Duration::from_millis(200);
/// A recovery fences only a node that has ignored two probes of 2 s each. This must also exceed [`FENCE_TIMEOUT`].
const LONG_PAUSE: Duration = Duration::from_secs(3);
const FENCE_TIMEOUT: Duration = Duration::from_secs(2);
const FENCE_ATTEMPTS: usize = 3;
const FENCE_BACKOFF: Duration = Duration::from_millis(25);

/// A deadline that a running node keeps extending. Requests check it themselves, because they may wake before the task does.
pub(crate) struct PauseGuard {
    clock: Arc<dyn Clock>,
    serves_until_ms: AtomicU64,
}

impl PauseGuard {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, serves_until_ms: AtomicU64::new(u64::MAX) }
    }

    pub(crate) fn has_expired(&self) -> bool {
        millis(self.clock.monotonic()) > self.serves_until_ms.load(Ordering::Relaxed)
    }
}

/// Extends the deadline until the token is cancelled.
pub(crate) async fn watch(cluster: Arc<Cluster>, stop: CancellationToken) {
    let Cluster { pause: guard, book, lines, seeds, .. } = &*cluster;
    loop {
        // Read first, so that a pause at any later point expires the new deadline.
        let deadline = millis(guard.clock.monotonic() + LONG_PAUSE);
        if guard.has_expired() {
            tracing::warn!("the node was paused; it serves again once it has asked its peers whether it is fenced");
            if let Err(error) = fetch_fence(book, lines, seeds).await {
                tracing::warn!(error = chain(&error), "cannot store the fenced nodes");
            }
        }
        let (is_stopping, is_fenced) = (stop.is_cancelled(), book.is_fenced(book.me()));
        // A node that shuts down still completes its requests.
        let deadline = if is_stopping { u64::MAX } else { deadline };
        guard.serves_until_ms.store(if is_fenced { 0 } else { deadline }, Ordering::Relaxed);
        if is_stopping || is_fenced {
            return;
        }
        stop.run_until_cancelled(tokio::time::sleep(TICK)).await;
    }
}

/// Asks all peers for their fence at a start or after a pause, because lost nodes may return with a quorum of their own.
pub(super) async fn fetch_fence(book: &Book, lines: &Lines, seeds: &[String]) -> Result<(), BookError> {
    let others = book.nodes().into_iter().filter(|entry| entry.node != book.me().0);
    let mut addresses: BTreeSet<String> =
        others.filter(|entry| !book.is_fenced(NodeId(entry.node))).map(|entry| entry.peer).collect();
    if addresses.is_empty() {
        return Ok(());
    }
    // The survivors may have been replaced too. This node's own name may still resolve to its former pod.
    let own = book.node(book.me()).map(|entry| entry.peer);
    addresses.extend(seeds.iter().filter(|seed| Some(*seed) != own.as_ref()).cloned());
    let ask = |address: String| async move {
        // The first attempts may use a connection that the peer has closed during a pause.
        let attempts = async {
            for _ in 0..FENCE_ATTEMPTS {
                let mut client = lines.peer_at(&address).ok()?;
                if let Ok(answer) = client.greet(wire::GreetRequest { from: None }).await {
                    let told = answer.into_inner();
                    book.learn_restores(told.restores.as_ref().filter(|_| !book.is_fenced(NodeId(told.node))));
                    return told.fence;
                }
                tokio::time::sleep(FENCE_BACKOFF).await;
            }
            None
        };
        tokio::time::timeout(FENCE_TIMEOUT, attempts).await.ok()?
    };
    for fence in join_all(addresses.into_iter().map(ask)).await.into_iter().flatten() {
        if book.extend_fence(&fence) {
            book.keep()?;
        }
    }
    Ok(())
}
