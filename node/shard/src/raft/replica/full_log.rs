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

    pub(super) fn has_room_to_propose(&self, bytes: usize) -> bool {
        !self.is_under_reserve() || (bytes <= SMALL_ENTRY_BYTES && self.log.fits(bytes))
    }

    /// A leader with room would use the reserve up. One that is full too has only small entries, and those that precede them.
    pub(super) fn has_room_to_append(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let bytes = payload_bytes(&request.entries);
        if bytes == 0 || !self.is_under_reserve() {
            return true;
        }
        let leader = request.vote.leader_id.node_id;
        let member = self.metrics.borrow_watched().membership_config.membership().get_node(&leader).copied();
        let cause = member.and_then(|member| self.succession.fitness.of_peer(member.node, leader));
        cause >= Some(Cause::DiskFull) && self.log.fits(bytes)
    }
}
