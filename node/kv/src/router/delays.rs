//! Notices the requests that a failover [delays](crate::delay) although none of their attempts has failed yet.

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use thermocline_shard::NodeId;
use tokio::time::sleep;

use super::{PING_INTERVAL, Router};
use crate::{delay, tick};

/// How often a slow request checks its shard's leader.
const LEADER_POLL: Duration = Duration::from_millis(100);
/// A leader that no quorum has acknowledged for this long cannot serve.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

impl Router {
    /// Reports a delay of the current request. Outside a [`delay::scope`], the request may be a step of a transaction.
    pub(crate) async fn report_delay(&self) {
        if delay::is_observed() { delay::report().await } else { self.delays.notify_waiters() }
    }

    /// Resolves when an unobserved request of this node reports a delay after this call.
    pub(crate) fn next_delay(&self) -> impl Future<Output = ()> {
        self.delays.notified()
    }

    /// Runs a request, and reports a delay if the key's shard loses its leader meanwhile.
    pub(crate) async fn watching_leader<F: Future>(&self, key: &[u8], request: Pin<&mut F>) -> F::Output {
        tokio::select! {
            biased;
            output = request => output,
            never = self.report_failover(key) => match never {},
        }
    }

    async fn report_failover(&self, key: &[u8]) -> Infallible {
        let leader = self.topology.resident(key).and_then(|resident| resident.replica().leader_node());
        tick::next().await;
        Box::pin(self.report_loss_of(key, leader)).await
    }

    async fn report_loss_of(&self, key: &[u8], leader: Option<NodeId>) -> Infallible {
        sleep(LEADER_POLL).await;
        futures::future::select(Box::pin(self.leader_changes(key, leader)), Box::pin(self.leader_hangs(key))).await;
        // Further transactions may queue behind this request.
        loop {
            self.report_delay().await;
            sleep(LEADER_POLL).await;
        }
    }

    /// Resolves once the local replica no longer takes `leader` for a leader with a quorum.
    async fn leader_changes(&self, key: &[u8], leader: Option<NodeId>) {
        loop {
            if let Some(resident) = self.topology.resident(key) {
                let group = resident.replica().group();
                let lacks_quorum = group.leads()
                    && !group.votes_alone()
                    && group.acknowledged_ago.is_none_or(|ago| ago >= QUORUM_TIMEOUT);
                if lacks_quorum || leader.is_none() || resident.replica().leader_node() != leader {
                    return;
                }
            }
            sleep(LEADER_POLL).await;
        }
    }

    /// Resolves once the leader's node fails a ping, or if none is known by the first one.
    async fn leader_hangs(&self, key: &[u8]) {
        sleep(PING_INTERVAL).await;
        // Heartbeats save the pings of the many requests that are only slow.
        while self.topology.resident(key).is_some_and(|resident| resident.replica().heard_ago() < PING_INTERVAL) {
            sleep(PING_INTERVAL).await;
        }
        match self.leader_of(key) {
            Some(node) if node == self.topology.me() => std::future::pending().await,
            Some(node) => self.stops_responding(node).await,
            None => {}
        }
    }
}
