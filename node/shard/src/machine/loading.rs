//! Applies a [`Load`]. Its records are stored before the applied index. A replay skips those that exist and inserts the rest with
//! the same version, so all replicas reach the same state.

use thermocline_engine::Attributes;

use super::records::{self, key};
use super::writing::Batch;
use super::{Answer, Applied, Machine, MachineError, ShardStore};
use crate::Role;
use crate::command::Load;

impl<S: ShardStore> Machine<S> {
    /// All earlier entries must be in the store.
    pub(super) fn load(&mut self, index: u64, load: &Load, batch: &mut Batch) -> Result<Applied, MachineError> {
        let (replica, answer) = (self.replica, |answer| Ok(Applied::Writes(vec![answer])));
        let now = self.descriptor.as_ref().map(|descriptor| descriptor.epoch).unwrap_or_default();
        let Some(mut descriptor) = self.descriptor.clone().filter(|_| now == load.epoch) else {
            return answer(Answer::WrongEpoch { now });
        };
        if self.jobs.frozen().is_some() {
            return answer(Answer::Frozen);
        }
        if load.records.iter().any(|record| !descriptor.range.contains(&record.key)) {
            return answer(Answer::OutOfRange);
        }
        descriptor.version_base = descriptor.version_base.max(load.version_floor);
        batch.records.push((key(records::DESCRIPTOR, replica), Some(records::encode_descriptor(&descriptor))));
        self.descriptor = Some(descriptor);
        let Some(version) = self.version(index, 0) else { return answer(Answer::VersionsExhausted) };
        if self.role == Role::Data {
            for record in load.records.iter().filter(|record| record.attributes != Attributes::default()) {
                self.ledger.advance(0);
                self.ledger.note_expiry(record.attributes.expires_at_ms);
            }
            self.store.load(load, version).map_err(|source| MachineError::Store { replica, source })?;
        }
        self.published.clear_watches();
        self.record_gap(index);
        answer(Answer::Written { version })
    }
}
