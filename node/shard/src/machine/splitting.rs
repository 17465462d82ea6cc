//! One shard becomes two.

use bytes::Bytes;

use super::records::{self, APPLIED, MEMBERSHIP, RESIDENT, Residence, encode_residence, key};
use super::writing::Batch;
use super::{Applied, Machine, MachineError, ShardStore};
use crate::command::Split;
use crate::ledger::LedgerState;
use crate::{ReplicaId, Role, ShardDescriptor};

/// What the consensus of a shard that splits off begins with.
#[derive(Debug, Clone)]
pub struct Beginning {
    /// Says that its replicas are as far as their beginning.
    pub applied: Bytes,
    /// Who belongs to it.
    pub membership: Bytes,
}

impl<S: ShardStore> Machine<S> {
    /// Makes the shard two. The neighbour on this node begins with all that its keys' writes need: range, sessions, and
    /// how far its own log is. What every replica decides alike hangs on the entries alone, not on which replica this is.
    pub(super) fn split(
        &mut self,
        index: u64,
        split: &Split,
        begin: Option<Beginning>,
        batch: &mut Batch,
    ) -> Result<Applied, MachineError> {
        let Some(begin) = begin else {
            return Ok(Applied::Refused(
                "the split was prepared for a different membership than the shard has now".to_owned(),
            ));
        };
        let Some(descriptor) = &self.descriptor else {
            return Ok(Applied::Refused("the shard is not initialized".to_owned()));
        };
        if let Some(job) = self.jobs.running() {
            return Ok(Applied::Refused(format!("job {} of the shard is in progress", job.id)));
        }
        if let Some(frozen) = self.jobs.frozen() {
            return Ok(Applied::Refused(format!("the shard is being merged into {}", frozen.into)));
        }
        let (left, right) = match descriptor.split(split.epoch, &split.at, split.right, index) {
            Ok(parts) => parts,
            Err(refusal) => return Ok(Applied::Refused(refusal.to_string())),
        };
        batch.records.push((key(records::DESCRIPTOR, self.replica), Some(records::encode_descriptor(&left))));
        self.descriptor = Some(left.clone());
        let ledger = self.ledger.split_off(&right.range);
        // None where this one joined later and was told by the log.
        if let Some((_, beside)) = split.replicas.iter().find(|(of, _)| *of == self.replica) {
            self.begin_beside(*beside, &right, &ledger, begin, batch)?;
        }
        Ok(Applied::Split { left, right })
    }

    fn begin_beside(
        &self,
        beside: ReplicaId,
        right: &ShardDescriptor,
        ledger: &LedgerState,
        begin: Beginning,
        batch: &mut Batch,
    ) -> Result<(), MachineError> {
        let failed = |source| MachineError::Store { replica: self.replica, source };
        // A witness that was late may have been made by the new shard's leader, and be past its beginning.
        if !self.store.records(&key(APPLIED, beside)).map_err(failed)?.is_empty() {
            return Ok(());
        }
        let mut write = |kind, value| batch.records.push((key(kind, beside), Some(value)));
        write(records::DESCRIPTOR, records::encode_descriptor(right));
        write(RESIDENT, encode_residence(Residence::of(right.shard, self.role)));
        write(APPLIED, begin.applied);
        write(MEMBERSHIP, begin.membership);
        if self.role == Role::Data {
            batch.records.extend(self.sessions.stored().map(|write| {
                let (key, value) = records::encode_session(beside, &write);
                (key, Some(value))
            }));
            batch.records.push(records::encode_time(beside, self.sessions.time().stopped()));
            batch.records.extend(ledger.changed_records(&key(records::SESSION, beside)));
            // Only the store has the long replies.
            let (replica, found) =
                (self.replica, self.store.records(&key(records::SESSION, self.replica)).map_err(failed)?);
            let mut node_sessions = records::decode_node_sessions(replica, &found)
                .map_err(|source| MachineError::Record { replica, source })?;
            batch.records.extend(node_sessions.take_changes(&key(records::SESSION, beside)));
        }
        Ok(())
    }
}
