//! Which entries a replica takes while the device of its log is under its reserve.
//!
//! Reads need a few entries: a new leader's first ones, the time that expires a record, and the steps that release a transaction's
//! locks. Those may use the reserve. Other entries are turned away here, because an append that the log refuses stops openraft.

use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;

use super::RaftReplica;
use crate::fitness::Cause;
use crate::machine::ShardStore;
use crate::raft::types::{TypeConfig, payload_bytes};

/// The largest entry that a leader puts into the reserve. Its node already refuses clients' writes of any size.
const SMALL_ENTRY_BYTES: usize = 64 << 10;

impl<S: ShardStore> RaftReplica<S> {
    fn is_under_reserve(&self) -> bool {
        self.succession.fitness.has(Cause::DiskFull) && !self.log.has_room()
    }

    /// Whether this leader has room, but every quorum includes a follower without. It must then leave their reserves to reads.
    #[doc(hidden)]
    pub fn needs_full_follower(&self) -> bool {
        let fitness = &self.succession.fitness;
        fitness.any_peer_has(Cause::DiskFull) && !fitness.has(Cause::DiskFull) && !self.has_quorum_with_room()
    }

    fn has_quorum_with_room(&self) -> bool {
        let (fitness, group) = (&self.succession.fitness, self.group());
        group.is_quorum(|voter| {
            let cause = if voter == self.replica {
                fitness.of_local(voter)
            } else {
                group.members.get(&voter).and_then(|member| fitness.of_peer(member.node, voter))
            };
            cause != Some(Cause::DiskFull)
        })
    }

    pub(super) fn has_room_to_propose(&self, bytes: usize) -> bool {
        let is_small = bytes <= SMALL_ENTRY_BYTES;
        if self.is_under_reserve() { is_small && self.log.fits(bytes) } else { is_small || !self.needs_full_follower() }
    }

    /// A leader that accepts writes would use the reserve up. One that refuses them has only small entries, and those that precede them.
    pub(super) fn has_room_to_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let bytes = payload_bytes(&request.entries);
        if bytes == 0 || !self.is_under_reserve() {
            return true;
        }
        let leader = request.vote.leader_id.node_id;
        let member = self.metrics.borrow_watched().membership_config.membership().get_node(&leader).copied();
        let cause = member.and_then(|member| self.succession.fitness.of_peer(member.node, leader));
        (cause >= Some(Cause::DiskFull) || !self.has_quorum_with_room()) && self.log.fits(bytes)
    }
}
