//! The operations that change records within one shard.

use thermocline_engine::EngineError;
use thermocline_proto::replica::v1 as wire;

use super::{Cause, Scope};
use crate::feed::Span;
use crate::machine::ShardStore;
use crate::operation::{Change, Obstacle, Outcome, are_storable, blocked, range_of};

impl<S: ShardStore> Scope<'_, S> {
    pub(super) fn update(&mut self, changes: Vec<Change>, kept_versions: &[u64]) -> Outcome {
        if !are_storable(&changes, self.range) {
            return blocked(Obstacle::Invalid);
        }
        for (number, change) in changes.into_iter().enumerate() {
            match kept_versions.get(number) {
                Some(version) => self.stage(change, *version, Cause::Relocation),
                None if change.reclaims => self.stage(change, 0, Cause::Reclaim),
                None => self.stage(change, 0, Cause::Change),
            }
        }
        Outcome::Done(self.version)
    }

    /// All earlier entries must be in the store.
    pub(super) fn delete_range(&mut self, span: &wire::Span) -> Result<Outcome, EngineError> {
        let Some(range) = range_of(span) else { return Ok(blocked(Obstacle::Invalid)) };
        self.store.delete_range(&range)?;
        if let Some(span) = Span::of(&range) {
            self.batch.recorded.delete_range(self.version, &span);
        }
        Ok(Outcome::Done(self.version))
    }

    /// Adds a change to the batch.
    pub(super) fn stage(&mut self, change: Change, visible_version: u64, cause: Cause) {
        let now_ms = self.ledger.header.clock_ms;
        self.ledger.note_expiry(self.batch.overlay.stage(change, now_ms, (self.version, visible_version), cause));
    }
}
