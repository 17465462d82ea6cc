//! Patches a replica from peers that are damaged too, and tells when that has become futile.

use std::sync::Arc;

use thermocline_engine::{Engine, KeyRange, chain};
use thermocline_proto::v1;
use thermocline_shard::host::Resident;
use thermocline_shard::{NodeId, ReplicaId};

use super::treatment::Outcome;
use super::{Scrubber, lost_by};

/// The first attempts may meet an election, or a bad block that the peer has yet to remove.
const MAX_FAILURES: u32 = 4;

/// The attempts to patch the same ranges from the same peers.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    lost: Vec<v1::LostRange>,
    peers: Vec<(ReplicaId, NodeId)>,
    failures: u32,
    is_exhausted: bool,
}

impl Attempts {
    /// Starts over if the ranges or the peers have changed, and returns whether they have.
    pub(super) fn reset_for(&mut self, lost: &[v1::LostRange], peers: &[(ReplicaId, NodeId)]) -> bool {
        let has_changed = self.lost != lost || self.peers != peers;
        if has_changed {
            *self = Self { lost: lost.to_vec(), peers: peers.to_vec(), ..Self::default() };
        }
        has_changed
    }

    pub(super) fn record(&mut self, outcome: Outcome) {
        self.failures += u32::from(outcome == Outcome::Failed);
        self.is_exhausted |= outcome == Outcome::Unrepaired;
    }

    pub(super) const fn are_futile(&self) -> bool {
        self.is_exhausted || self.failures >= MAX_FAILURES
    }
}

/// Asks each peer for the ranges that are still lost.
pub(super) async fn patch(scrubber: &Scrubber, resident: &Arc<Resident<Engine>>) -> Outcome {
    let (replica, shard) = (resident.replica().id().0, resident.shard().0);
    let lost = || lost_by(resident, &scrubber.engine().lost_ranges());
    let mut outcome = Outcome::Unrepaired;
    for peer in scrubber.cluster.current_peers(resident) {
        for lost in lost() {
            let Some(range) = KeyRange::new(lost.start, lost.end) else { continue };
            if let Err(error) = Box::pin(scrubber.cluster.patch(resident, range, peer)).await {
                tracing::warn!(replica, shard, error = chain(&error), "cannot patch a damaged replica; retrying");
                outcome = Outcome::Failed;
            }
        }
    }
    if lost().is_empty() { Outcome::Repaired } else { outcome }
}
