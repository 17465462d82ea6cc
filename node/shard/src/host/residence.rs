//! What a node remembers of its replicas, running or not.

use thermocline_engine::{CallerRecord, KeyRange};

use super::{Host, HostError};
use crate::machine::{DESCRIPTOR, RESIDENT, Residence, ShardStore, decode_descriptor, decode_residence, key};
use crate::{Consensus, ReplicaId, Role};

impl<S: ShardStore, C: Consensus<S>> Host<S, C> {
    /// What the node remembers of its replicas.
    pub(super) fn residences(&self) -> Result<Vec<(ReplicaId, Residence)>, HostError> {
        let mut found = Vec::new();
        for (key, value) in self.place.store.records(&[RESIDENT])? {
            let Some(id) = key.get(1..9).and_then(|bytes| bytes.try_into().ok()) else { continue };
            let replica = ReplicaId(u64::from_be_bytes(id));
            found.push((replica, decode_residence(replica, value)?));
        }
        Ok(found)
    }

    pub(super) fn record(&self, records: Vec<CallerRecord>) -> Result<(), HostError> {
        self.place.store.apply(&[], &mut |_| records.clone())?;
        Ok(self.place.store.sync()?)
    }

    /// The range in a replica's stored descriptor. A replica that has applied nothing has none.
    pub(super) fn stored_range(&self, replica: ReplicaId) -> Result<Option<KeyRange>, HostError> {
        let Some((_, value)) = self.place.store.records(&key(DESCRIPTOR, replica))?.pop() else { return Ok(None) };
        Ok(Some(decode_descriptor(replica, value)?.range))
    }

    /// A replica here, running or not, that stands against a new one with the keys of a range: one with data of them, where the new
    /// one has data too, and one of another shard, which has not heard yet that they went.
    pub(super) fn overlapping(&self, range: &KeyRange, new: Residence) -> Result<Option<ReplicaId>, HostError> {
        for (replica, residence) in self.residences()? {
            let both_store = (residence.role, new.role) == (Role::Data, Role::Data);
            if !both_store && residence.shard == new.shard {
                continue;
            }
            if self.stored_range(replica)?.is_some_and(|stored| stored.overlaps(range)) {
                return Ok(Some(replica));
            }
        }
        Ok(None)
    }
}
