//! Leader leases: a leader serves linearizable reads without a message while no other replica can be elected.
//!
//! - A replica that acknowledges a request of its leader neither votes nor campaigns for [`Pace::grant`], also across a restart.
//! - A ReadIndex round therefore gives the leader a lease, which lasts [`Pace::read_lease`] from the start of the round.
//! - The leader revokes its lease before it lets another replica lead.
//! - No follower learns of a commit that a lease holder has not applied. A read thus need not wait for writes in flight, and neither a
//!   split nor a freeze takes effect elsewhere before the holder knows of it.
//!
//! `state` has these rules, `transport` applies them to a replica's outgoing requests, and `node` is what all replicas of a node share.

mod node;
mod state;
mod transport;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use parking_lot::RwLock;

pub use self::node::Leases;
use self::state::LeaseState;
pub(super) use self::transport::LeaseTransport;
use super::freshness::SteadyClock;
use super::pace::Pace;
use super::types::{LeaderId, LogId, Metrics, TypeConfig, Vote};

/// The lease that one replica holds, and the one that it has granted.
pub(super) struct Lease {
    /// `None` if the node neither holds nor grants leases.
    node: Option<Leases>,
    clock: SteadyClock,
    pace: Pace,
    /// Set once openraft runs.
    metrics: OnceLock<Metrics>,
    state: RwLock<LeaseState>,
    /// The reads under the lease since the last [`tick`](Self::tick).
    reads: AtomicU64,
}

impl Lease {
    /// A replica that `has_voted` may have granted a lease just before it restarted.
    pub(super) fn new(node: Option<Leases>, clock: SteadyClock, pace: Pace, has_voted: bool) -> Self {
        let mut state = LeaseState::default();
        if has_voted {
            state.grant(clock(), pace);
        }
        Self { node, clock, pace, metrics: OnceLock::new(), state: RwLock::new(state), reads: AtomicU64::new(0) }
    }

    pub(super) fn attach(&self, metrics: Metrics) {
        self.metrics.get_or_init(|| metrics);
    }

    fn with_metrics<T>(&self, read: impl FnOnce(&RaftMetrics<TypeConfig>) -> T) -> Option<T> {
        self.metrics.get().map(|metrics| read(&metrics.borrow_watched()))
    }

    /// Must be called before a leader's request is processed. A concurrent vote then either finds the grant after it is saved, or is
    /// saved in time to reject the request.
    pub(super) fn grant(&self, leader: &Vote) {
        // A deposed leader must not delay elections.
        if self.with_metrics(|metrics| metrics.vote > *leader) != Some(true) {
            self.state.write().grant((self.clock)(), self.pace);
        }
    }

    /// Whether the replica must neither cast nor request this vote.
    ///
    /// A transfer is exempt. Its candidate can only win with the holder's first entry, so the request for the transfer came from the
    /// holder, which revoked its lease first, or from a later leader.
    pub(super) fn forbids_vote(&self, is_transfer: bool) -> bool {
        self.node.is_some() && !is_transfer && self.state.read().has_granted((self.clock)())
    }

    fn is_enabled(&self) -> bool {
        self.node.as_ref().is_some_and(Leases::is_enabled)
    }

    /// The start of a lease whose ReadIndex round begins now. `None` while leases are disabled.
    pub(super) fn begin_round(&self) -> Option<Duration> {
        self.is_enabled().then(|| (self.clock)())
    }

    /// A quorum has confirmed `leader` in a round that began at `started`, and the round's read index is applied.
    pub(super) fn acquire(&self, leader: LeaderId, started: Duration) {
        // A replica that is left as the only voter elects itself without a request.
        let stays = |metrics: &RaftMetrics<TypeConfig>| {
            metrics.membership_config.membership().get_joint_config().iter().all(|voters| voters.contains(&metrics.id))
        };
        if self.with_metrics(stays) == Some(true) {
            self.state.write().acquire(leader, started, self.pace);
        }
    }

    /// Ends the leases of `leader` and all earlier leaders for good.
    pub(super) fn revoke(&self, leader: LeaderId) {
        self.state.write().revoke(leader);
    }

    /// Whether a read of the local store is linearizable now.
    pub(super) fn covers_reads(&self) -> bool {
        let covers = |metrics: &RaftMetrics<TypeConfig>| {
            let applied = metrics.last_applied.map_or(0, |id| id.index);
            let state = self.state.read();
            metrics.state.is_leader()
                && metrics.running_state.is_ok()
                && state.covers_reads(metrics.vote.leader_id, applied, (self.clock)())
        };
        self.is_enabled() && self.with_metrics(covers) == Some(true)
    }

    pub(super) fn count_lease_read(&self) {
        self.reads.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count_quorum_read(&self) {
        self.node.iter().for_each(Leases::add_quorum_read);
    }

    /// Called once per heartbeat interval. Returns whether to renew the lease.
    pub(super) fn tick(&self) -> bool {
        let reads = self.reads.swap(0, Ordering::Relaxed);
        let Some(node) = self.node.as_ref().filter(|_| reads > 0) else { return false };
        node.add_lease_reads(reads);
        self.state.read().is_due((self.clock)(), self.pace)
    }

    /// Must be called before another replica can learn that an entry is committed. The lease covers no read until it is applied here.
    pub(super) fn announce(&self, committed: Option<LogId>) {
        self.state.write().announce(committed.map_or(0, |id| id.index));
    }

    /// The commit index to send in place of `committed`, so that the lease keeps covering reads. With `waits`, apply first gets a
    /// moment to reach it.
    async fn commit_to_send(&self, committed: Option<LogId>, waits: bool) -> Option<LogId> {
        let is_held = self.state.read().is_held((self.clock)());
        let Some(metrics) = self.metrics.get().filter(|_| is_held) else { return committed };
        let applied = || metrics.borrow_watched().last_applied;
        if waits && applied() < committed {
            let mut changes = metrics.clone();
            let caught_up = async { while applied() < committed && changes.changed().await.is_ok() {} };
            // Otherwise a later heartbeat carries it.
            let _ = Box::pin(tokio::time::timeout(self.pace.sync_wait(), caught_up)).await;
        }
        committed.min(applied())
    }
}
