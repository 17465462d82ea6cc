//! Which replicas are unfit to lead, and why.
//!
//! Whatever detects a fault reports its [`Cause`] here, and the replicas act on it (`raft/replica/succession.rs`). An unfit leader
//! transfers leadership to a healthier replica, and keeps leading if there is none. No method does I/O or calls Raft, so all of them
//! work while a disk hangs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{NodeId, ReplicaId};

/// A peer's report counts for this long. An unfit node renews its own and its peers' reports every second.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

/// Why a replica is unfit to lead, from the mildest cause to the worst. As an `Option`, `None` sorts first and means fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// The device of a slower tier is full, so the node will run out of room.
    TierFull,
    /// The node's wall clock disagrees with those of its peers. It then uses their time.
    Clock,
    /// Stored data is corrupt.
    Damaged,
    /// A device that writes need is full.
    DiskFull,
    /// A device hangs or returns errors.
    DiskFailed,
}

impl Cause {
    /// Every cause, the mildest first.
    pub const ALL: &[Self] = &[Self::TierFull, Self::Clock, Self::Damaged, Self::DiskFull, Self::DiskFailed];

    /// Its name in metrics, in the status and between nodes.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::TierFull => "tier_full",
            Self::Damaged => "damaged",
            Self::Clock => "clock",
            Self::DiskFull => "disk_full",
            Self::DiskFailed => "disk_failed",
        }
    }
}

/// What a node tells its peers about its fitness.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The worst cause that concerns the whole node.
    pub node: Option<Cause>,
    /// Its damaged replicas.
    pub damaged: BTreeSet<ReplicaId>,
}

impl Report {
    /// A report with these parts.
    #[must_use]
    pub const fn new(node: Option<Cause>, damaged: BTreeSet<ReplicaId>) -> Self {
        Self { node, damaged }
    }

    fn of(&self, replica: ReplicaId) -> Option<Cause> {
        self.node.max(self.damaged.contains(&replica).then_some(Cause::Damaged))
    }
}

/// The fitness of one node and its replicas, and what it has heard of its peers'. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Fitness(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Spares the requests of a fit node the lock.
    is_unfit: AtomicBool,
    own: RwLock<Own>,
    peers: RwLock<BTreeMap<NodeId, (Report, Instant)>>,
    changes: watch::Sender<()>,
}

/// The causes of this node, each with its reason.
#[derive(Debug, Default)]
struct Own {
    node: BTreeMap<Cause, String>,
    damaged: BTreeMap<ReplicaId, String>,
}

impl Fitness {
    /// Marks the whole node as unfit. Repeating it only updates the reason.
    pub fn report(&self, cause: Cause, reason: impl Into<String>) {
        let reason = reason.into();
        if self.change(|own| own.node.insert(cause, reason.clone()).is_none()) {
            tracing::warn!(cause = cause.label(), reason, "the node is unfit to lead");
        }
    }

    /// Withdraws a cause of the whole node, if it was reported.
    pub fn clear(&self, cause: Cause) {
        if self.has(cause) && self.change(|own| own.node.remove(&cause).is_some()) {
            tracing::info!(cause = cause.label(), "a cause of the node's unfitness has ended");
        }
    }

    /// Whether a cause is reported for the whole node.
    #[must_use]
    pub fn has(&self, cause: Cause) -> bool {
        self.is_unfit() && self.0.own.read().node.contains_key(&cause)
    }

    /// The reason of a cause, if it is reported for the whole node.
    #[must_use]
    pub fn reason(&self, cause: Cause) -> Option<String> {
        if self.is_unfit() { self.0.own.read().node.get(&cause).cloned() } else { None }
    }

    /// Marks one replica as [`Cause::Damaged`]. Repeating it only updates the reason.
    pub fn report_damaged(&self, replica: ReplicaId, reason: impl Into<String>) {
        let reason = reason.into();
        if self.change(|own| own.damaged.insert(replica, reason.clone()).is_none()) {
            tracing::warn!(replica = replica.0, reason, "a damaged replica is unfit to lead");
        }
    }

    /// Withdraws the mark of a replica that was repaired or removed.
    pub fn clear_damaged(&self, replica: ReplicaId) {
        self.change(|own| own.damaged.remove(&replica).is_some());
    }

    /// Whether a replica of this node is marked as damaged.
    #[must_use]
    pub fn is_damaged(&self, replica: ReplicaId) -> bool {
        self.is_unfit() && self.0.own.read().damaged.contains_key(&replica)
    }

    /// The worst cause of a replica on this node.
    #[must_use]
    pub fn of_local(&self, replica: ReplicaId) -> Option<Cause> {
        if !self.is_unfit() {
            return None;
        }
        let own = self.0.own.read();
        own.node.keys().next_back().copied().max(own.damaged.contains_key(&replica).then_some(Cause::Damaged))
    }

    /// The worst cause of a replica on another node. A node without a recent report counts as fit.
    #[must_use]
    pub fn of_peer(&self, node: NodeId, replica: ReplicaId) -> Option<Cause> {
        self.recent(node, |report| report.of(replica)).flatten()
    }

    /// Whether a peer has recently reported this as the worst cause of its node.
    pub(crate) fn any_peer_has(&self, cause: Cause) -> bool {
        self.0
            .peers
            .read()
            .values()
            .any(|(report, heard)| report.node == Some(cause) && heard.elapsed() < REPORT_LIFETIME)
    }

    /// Whether a peer has reported recently, which shows that it runs. Only an unfit node asks its peers.
    pub(crate) fn has_heard(&self, node: NodeId) -> bool {
        self.recent(node, |_| ()).is_some()
    }

    /// The causes of this node and its replicas with their reasons, the worst first.
    #[must_use]
    pub fn causes(&self) -> Vec<(Cause, String)> {
        let own = self.0.own.read();
        let mut causes = own.node.clone();
        if let Some((replica, reason)) = own.damaged.first_key_value() {
            let others = own.damaged.len() - 1;
            let others = if others == 0 { String::new() } else { format!(" (and {others} more replicas)") };
            causes.entry(Cause::Damaged).or_insert_with(|| format!("{replica}: {reason}{others}"));
        }
        causes.into_iter().rev().collect()
    }

    /// What this node tells its peers.
    #[must_use]
    pub fn own_report(&self) -> Report {
        let own = self.0.own.read();
        Report::new(own.node.keys().next_back().copied(), own.damaged.keys().copied().collect())
    }

    /// Records a peer's report.
    pub fn hear(&self, node: NodeId, report: Report) {
        let mut peers = self.0.peers.write();
        peers.retain(|_, (_, heard)| heard.elapsed() < REPORT_LIFETIME);
        peers.insert(node, (report, Instant::now()));
    }

    /// Drops the report of a peer that is down.
    pub fn forget(&self, node: NodeId) {
        self.0.peers.write().remove(&node);
    }

    /// Changes whenever a cause of this node begins or ends.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    fn is_unfit(&self) -> bool {
        self.0.is_unfit.load(Ordering::Acquire)
    }

    fn recent<T>(&self, node: NodeId, read: impl FnOnce(&Report) -> T) -> Option<T> {
        let peers = self.0.peers.read();
        peers.get(&node).filter(|(_, heard)| heard.elapsed() < REPORT_LIFETIME).map(|(report, _)| read(report))
    }

    /// `change` returns whether a cause began or ended, and so does this.
    fn change(&self, change: impl FnOnce(&mut Own) -> bool) -> bool {
        let mut own = self.0.own.write();
        let has_changed = change(&mut own);
        self.0.is_unfit.store(!own.node.is_empty() || !own.damaged.is_empty(), Ordering::Release);
        drop(own);
        if has_changed {
            self.0.changes.send_replace(());
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ReplicaId = ReplicaId(1);
    const TWO: ReplicaId = ReplicaId(2);

    #[test]
    fn a_replica_has_the_worst_of_its_own_and_its_nodes_causes() {
        let fitness = Fitness::default();
        fitness.report_damaged(ONE, "a bad block");
        assert_eq!([ONE, TWO].map(|replica| fitness.of_local(replica)), [Some(Cause::Damaged), None]);
        fitness.report(Cause::Clock, "a year ahead");
        fitness.report(Cause::TierFull, "cold");
        assert_eq!([ONE, TWO].map(|replica| fitness.of_local(replica)), [Some(Cause::Damaged), Some(Cause::Clock)]);
        let causes: Vec<_> = fitness.causes().into_iter().map(|(cause, _)| cause).collect();
        assert_eq!(causes, [Cause::Damaged, Cause::Clock, Cause::TierFull]);
        fitness.clear(Cause::Clock);
        assert_eq!([ONE, TWO].map(|replica| fitness.of_local(replica)), [Some(Cause::Damaged), Some(Cause::TierFull)]);
        fitness.clear(Cause::TierFull);
        fitness.clear_damaged(ONE);
        assert_eq!(fitness.own_report(), Report::default());
    }

    #[test]
    fn a_new_reason_for_the_same_cause_wakes_nobody() {
        let fitness = Fitness::default();
        fitness.report(Cause::Clock, "10 s ahead");
        let changes = fitness.subscribe();
        fitness.report(Cause::Clock, "11 s ahead");
        assert!(!changes.has_changed().unwrap());
        assert_eq!(fitness.reason(Cause::Clock).unwrap(), "11 s ahead");
    }

    #[tokio::test(start_paused = true)]
    async fn a_peers_report_expires() {
        let (fitness, node) = (Fitness::default(), NodeId(7));
        fitness.hear(node, Report::new(None, [TWO].into()));
        assert_eq!([ONE, TWO].map(|replica| fitness.of_peer(node, replica)), [None, Some(Cause::Damaged)]);
        tokio::time::sleep(REPORT_LIFETIME).await;
        assert!(!fitness.has_heard(node) && fitness.of_peer(node, TWO).is_none());
    }
}
