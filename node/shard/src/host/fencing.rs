//! A node whose disks have gone back in time. All its replicas share one log store, so none of them may vote any more.

use thermocline_engine::EngineError;

use super::Host;
use crate::machine::{RESIDENT, ShardStore};
use crate::{Consensus, ReplicaId};

impl<S: ShardStore, C: Consensus<S>> Host<S, C> {
    /// Notes that the leader of a replica here found its log reverted. The host's owner must then stop it permanently.
    #[doc(hidden)]
    pub fn fence(&self, replica: ReplicaId) {
        if self.resident(replica).is_some() {
            self.fenced.get_or_init(|| replica);
        }
    }

    /// The first replica whose log was found reverted.
    #[doc(hidden)]
    pub fn fenced(&self) -> Option<ReplicaId> {
        self.fenced.get().copied()
    }
}

/// Whether a store holds replicas. They must not start without their Raft log.
///
/// # Errors
/// When its records cannot be read.
#[doc(hidden)]
pub fn has_replicas(store: &impl ShardStore) -> Result<bool, EngineError> {
    Ok(!store.records(&[RESIDENT])?.is_empty())
}
