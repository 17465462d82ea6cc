//! A validator's status and statistics.

use std::sync::atomic::{AtomicU64, Ordering};

use thermocline_proto::authority::v1::{Membership, ValidatorPhase, ValidatorStatus};

use crate::Validator;
use crate::membership::seat_of;

/// A validator is active while it is within so many blocks of its peers.
const MAX_LAG: u64 = 64;
/// A cell has halted after so many heartbeats without a block.
const HALTED_HEARTBEATS: u32 = 15;

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) changes: AtomicU64,
    pub(crate) nullified_views: AtomicU64,
    pub(crate) faults: AtomicU64,
    pub(crate) rebuilds: AtomicU64,
    pub(crate) transferred_bytes: AtomicU64,
}

/// Current sizes, and counts since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statistics {
    /// The size of the writes that wait for a block.
    pub mempool_bytes: u64,
    /// The size of the stored blocks.
    pub block_store_bytes: u64,
    /// The changes of applied shipments.
    pub changes: u64,
    /// Views that ended without a block.
    pub nullified_views: u64,
    /// Invalid blocks, and invalid or conflicting votes.
    pub faults: u64,
    /// Rebuilds after a divergence.
    pub rebuilds: u64,
    /// The size of the rows that state transfers received.
    pub transferred_bytes: u64,
    /// The first height that retention has left readable.
    pub oldest_height: u64,
}

impl Validator {
    /// The status that the operator and clients get.
    #[must_use]
    pub fn status(&self) -> ValidatorStatus {
        let membership = self.state.epoch().map(|epoch| epoch.membership.clone());
        let evidence = self.evidence.borrow().clone();
        let members = membership.iter().flat_map(|membership| &membership.members).zip(evidence.contradicted);
        ValidatorStatus {
            name: self.options.name.clone(),
            public_key: self.identity.signer.public_key(),
            witness: self.options.witness,
            phase: self.phase().into(),
            quarantined: members.filter_map(|(member, proof)| proof.map(|_| member.name.clone())).collect(),
            membership,
            height: self.state.height(),
            attested: evidence.attested,
            uptime_seconds: self.started.elapsed().as_secs(),
        }
    }

    /// Whether the validator takes part in its cell.
    #[must_use]
    pub fn phase(&self) -> ValidatorPhase {
        let has_key = |membership: &Membership| seat_of(membership, &self.identity.signer.public_key()).is_some();
        if self.state.chain.borrow().quarantined {
            return ValidatorPhase::Quarantined;
        }
        if !self.newest_membership().as_ref().is_some_and(has_key) {
            return ValidatorPhase::Unjoined;
        }
        let finalized = self.evidence.borrow().finalized.as_ref().map_or(0, |(height, _)| *height);
        let is_current =
            self.state.head().is_some_and(|head| has_key(&head.epoch.membership) && finalized <= head.height + MAX_LAG);
        let last_applied = *self.last_applied.lock();
        if is_current && last_applied.unwrap_or(self.started).elapsed() > self.options.heartbeat * HALTED_HEARTBEATS {
            ValidatorPhase::Halted
        } else if is_current && last_applied.is_some() {
            ValidatorPhase::Active
        } else {
            ValidatorPhase::CatchingUp
        }
    }

    /// Whether its own tiers have room for shipments.
    #[doc(hidden)]
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.state.has_room()
    }

    /// The numbers behind its metrics.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let oldest_height = self.state.head().map_or(0, |head| head.data.pruning.oldest_height);
        Statistics {
            block_store_bytes: self.blocks.bytes(),
            mempool_bytes: self.mempool.lock().bytes() as u64,
            oldest_height,
            changes: read(&self.counters.changes),
            nullified_views: read(&self.counters.nullified_views),
            faults: read(&self.counters.faults),
            rebuilds: read(&self.counters.rebuilds),
            transferred_bytes: read(&self.counters.transferred_bytes),
        }
    }
}
