//! The batch in which the changes of several entries go to the store.

use bytes::Bytes;
use thermocline_engine::CallerRecord;

use super::recording::add_changes;
use super::records::{self, APPLIED, SESSION, key};
use super::{Machine, MachineError, ShardStore};
use crate::ReplicaId;
use crate::evaluation::Overlay;
use crate::feed::Changes;
use crate::session::{Election, Forgotten};

/// Steps that go to the store together. Always whole ones: an entry of the log that was applied by half would be applied
/// again from its start after a crash, over what its own later writes have left.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) overlay: Overlay,
    /// The batch's frame for the change feed. Until it is written, it has at most the range delete that starts the batch.
    pub(super) recorded: Changes,
    pub(super) records: Vec<CallerRecord>,
    /// Whether it is later than before.
    pub(super) time_passed: bool,
    /// The id of the last step in it.
    pub(super) applied: Option<Bytes>,
}

impl Batch {
    /// Forgets clients of a replica.
    pub(super) fn forget(&mut self, replica: ReplicaId, forgotten: Vec<Forgotten>) {
        for (client, slots) in forgotten {
            let slots = slots.into_iter().map(|slot| (records::session_key(replica, client, slot), None));
            self.records.extend(slots);
        }
    }
}

impl<S: ShardStore> Machine<S> {
    /// It is later than at the entry before. Not in a frozen shard: its neighbour takes over what it remembers, and does so on each
    /// node at another moment.
    pub(super) fn pass_time(&mut self, election: Election, clock_millis: u64, batch: &mut Batch) {
        if self.jobs.frozen().is_none() {
            self.sessions.pass(election, clock_millis);
            self.node_sessions.expire(self.sessions.time().millis);
            batch.time_passed = true;
        }
    }

    /// Whether the store would get only the ledger, with values that are staged in locks. If their transaction finishes before the
    /// shard's next write, they are written once instead of twice.
    pub(super) fn may_defer(&self, batch: &Batch) -> bool {
        let is_empty = batch.overlay.changes.is_empty() && batch.records.is_empty();
        is_empty && !self.has_refused && self.ledger.has_unstored_lock_set()
    }

    /// Publishes a batch, and leaves storing it to the next write. A restart meanwhile replays its entries, as after a power loss.
    pub(super) fn defer(&mut self, mut batch: Batch) {
        let recorded = std::mem::take(&mut batch.recorded);
        if let Some((position, recorder)) = self.position().zip(self.recording.recorder.as_mut()) {
            recorder.append(position, recorded);
        }
        self.publish_ledger();
        self.deferred = batch;
    }

    /// Writes a batch, and leaves it empty.
    pub(super) fn write(&mut self, batch: &mut Batch) -> Result<(), MachineError> {
        let Batch { overlay, mut recorded, mut records, time_passed, applied } = std::mem::take(batch);
        if records.is_empty() && applied.is_none() {
            return Ok(());
        }
        let (replica, position) = (self.replica, self.position());
        if self.ledger.is_active() {
            records.extend(self.ledger.changed_records(&key(SESSION, replica)));
        }
        records.extend(self.node_sessions.take_changes(&key(SESSION, replica)));
        records.extend(time_passed.then(|| records::encode_time(replica, self.sessions.time())));
        records.extend(applied.map(|applied| (key(APPLIED, replica), Some(applied))));
        let spooled = self.recording.recorder.as_ref().zip(position).map(|(recorder, position)| {
            add_changes(&mut recorded, &overlay);
            (position, recorder.spool(position, recorded))
        });
        self.published.invalidate_watches(overlay.written_keys());
        let written = self.store.apply_with_bulk(&overlay.changes, overlay.bulk(), &records);
        written.map_err(|source| MachineError::Store { replica, source })?;
        if let Some((recorder, (position, frame))) = self.recording.recorder.as_mut().zip(spooled) {
            recorder.publish(position, frame);
        }
        self.published.invalidate_watches(overlay.written_keys());
        // Last: a transaction is acknowledged while it holds its locks, so a watch that finds them gone must find its frame.
        self.publish_ledger();
        self.ledger.mark_stored();
        Ok(())
    }
}
