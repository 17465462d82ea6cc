//! Entries that need a record which the store cannot read. [`damage`](crate::damage) gives the rules.

use std::sync::Arc;

use thermocline_engine::EngineError;

use super::{Machine, MachineError, ShardStore};
use crate::damage::Damage;

impl MachineError {
    /// The failed read, if that is what this is.
    pub(crate) const fn unreadable(&self) -> Option<&EngineError> {
        match self {
            Self::Store { source: source @ EngineError::Corrupt { .. }, .. } => Some(source),
            _ => None,
        }
    }
}

impl<S: ShardStore> Machine<S> {
    pub(crate) const fn damage(&self) -> &Arc<Damage> {
        &self.damage
    }

    /// Says whether no other member stores data, as of the next entry.
    pub(crate) const fn set_only_copy(&mut self, is_only_copy: bool) {
        self.is_only_copy = is_only_copy;
    }

    /// Whether a write that has met this error is refused. Otherwise its entry cannot be applied.
    pub(super) fn refuses(&mut self, error: &EngineError) -> bool {
        let refuses = self.is_only_copy && matches!(error, EngineError::Corrupt { .. });
        if refuses {
            self.damage.note_failure(error.to_string());
            self.has_refused = true;
        }
        refuses
    }

    /// A refusal must not be replayed after a power loss: the record may be readable then, and the write would take effect.
    pub(super) fn sync_refusals(&mut self) -> Result<(), MachineError> {
        if std::mem::take(&mut self.has_refused) {
            self.store.sync().map_err(|source| MachineError::Store { replica: self.replica, source })?;
        }
        Ok(())
    }

    /// Takes the range and the jobs back to the store's, after entries were applied only in memory. From then on the machine may
    /// only install a snapshot.
    pub(crate) fn rewind(&mut self) -> Result<(), MachineError> {
        let stored = Self::open(self.replica, self.role, Arc::clone(&self.store))?;
        (self.descriptor, self.jobs) = (stored.descriptor, stored.jobs);
        Ok(())
    }
}
