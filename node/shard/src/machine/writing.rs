//! Writes of clients: judged by what is known of the shard and its sessions, and gathered until they go to the store together.

use bytes::Bytes;
use thermocline_engine::{ApplyEntry, CallerRecord, Condition, Mutation, WriteOutcome};

use super::operating::Overlay;
use super::recording::add_changes;
use super::records::{self, APPLIED, SESSION, key};
use super::{Answer, Applied, Machine, MachineError, ShardStore};
use crate::ReplicaId;
use crate::command::{Write, Writes};
use crate::feed::Changes;
use crate::session::{Admission, Election, Forgotten, RequestId};

/// Steps that go to the store together. Always whole ones: an entry of the log that was applied by half would be applied
/// again from its start after a crash, over what its own later writes have left.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) entries: Vec<ApplyEntry>,
    /// The changes of operations. A batch has these or `entries`, never both.
    pub(super) overlay: Overlay,
    /// The batch's frame for the change feed. Until it is written, it has at most the range delete that starts the batch.
    pub(super) recorded: Changes,
    /// For each entry the request that it was named by.
    pub(super) requests: Vec<Option<RequestId>>,
    pub(super) records: Vec<CallerRecord>,
    /// Whether it is later than before.
    pub(super) time_passed: bool,
    /// The id of the last step in it.
    pub(super) applied: Option<Bytes>,
    /// By step, in the order of its writes.
    pub(super) answers: Vec<(usize, Planned)>,
}

/// An answer that is known, or what comes of an entry of the batch.
pub(super) enum Planned {
    Known(Answer),
    Outcome(usize),
}

/// What is to be done with a write.
enum Judged {
    /// Nothing: this is its answer.
    Planned(Planned),
    /// With this version.
    Apply(u64),
}

impl Batch {
    /// Forgets clients of a replica.
    pub(super) fn forget(&mut self, replica: ReplicaId, forgotten: Vec<Forgotten>) {
        for (client, slots) in forgotten {
            let slots = slots.into_iter().map(|slot| (records::session_key(replica, client, slot), None));
            self.records.extend(slots);
        }
    }

    /// The answer to a request whose first sending is in the batch.
    fn first_sending(&self, request: RequestId) -> Planned {
        let same = |known: &RequestId| (known.client, known.sequence) == (request.client, request.sequence);
        let first = self.requests.iter().rposition(|known| known.as_ref().is_some_and(same));
        first.map_or(Planned::Known(Answer::Expired), Planned::Outcome)
    }
}

impl<S: ShardStore> Machine<S> {
    /// It is later than at the entry before. Not in a frozen shard: its neighbour takes over what it remembers, and does so on each
    /// node at another moment.
    pub(super) fn pass_time(&mut self, election: Election, clock_millis: u64, batch: &mut Batch) {
        if self.jobs.frozen().is_none() {
            self.sessions.pass(election, clock_millis);
            batch.time_passed = true;
        }
    }

    pub(super) fn plan_writes(&mut self, step: usize, index: u64, writes: Writes, batch: &mut Batch) {
        for (number, write) in writes.writes.into_iter().enumerate() {
            let planned = match self.judge(&write, index, number, batch) {
                Judged::Planned(planned) => planned,
                Judged::Apply(version) => {
                    let Write { request, epoch: _, conditions, mutations } = write;
                    batch.entries.push(ApplyEntry { version, conditions, mutations });
                    batch.requests.push(request);
                    Planned::Outcome(batch.entries.len() - 1)
                }
            };
            batch.answers.push((step, planned));
        }
    }

    /// What is to be done with a write.
    fn judge(&mut self, write: &Write, index: u64, number: usize, batch: &mut Batch) -> Judged {
        let known = |answer| Judged::Planned(Planned::Known(answer));
        let Some(descriptor) = self.descriptor.as_ref().filter(|descriptor| descriptor.epoch == write.epoch) else {
            let now = self.descriptor.as_ref().map(|descriptor| descriptor.epoch).unwrap_or_default();
            return known(Answer::WrongEpoch { now });
        };
        if self.jobs.frozen().is_some() {
            return known(Answer::Frozen);
        }
        let range = &descriptor.range;
        let mut keys = write.conditions.iter().map(Condition::key).chain(write.mutations.iter().map(Mutation::key));
        if keys.any(|key| !range.contains(key)) {
            return known(Answer::OutOfRange);
        }
        let Some(version) = descriptor.version(index, number) else {
            return known(Answer::VersionsExhausted);
        };
        if self.refuses_write(write) {
            // Its sender tries again, and the leader then names the cause.
            return known(Answer::Frozen);
        }
        let Some(request) = write.request else {
            return Judged::Apply(version);
        };
        let admitted = self.sessions.admit(request);
        batch.forget(self.replica, admitted.forgotten);
        match admitted.admission {
            Admission::New => Judged::Apply(version),
            Admission::Repeated(outcome) => known(outcome.into()),
            Admission::Undecided => Judged::Planned(batch.first_sending(request)),
            Admission::Expired => known(Answer::Expired),
            Admission::NoRoom => known(Answer::TooManyClients),
        }
    }

    /// Writes a batch and gives out its answers.
    pub(super) fn write(&mut self, batch: Batch, applied: &mut [Applied]) -> Result<(), MachineError> {
        let Batch { entries, overlay, recorded, requests, mut records, time_passed, applied: mark, answers } = batch;
        if entries.is_empty() && records.is_empty() && mark.is_none() && answers.is_empty() {
            return Ok(());
        }
        if self.ledger.is_active() {
            records.extend(self.ledger.changed_records(&key(SESSION, self.replica)));
        }
        let position = self.position();
        let mut frame = self.recording.recorder.as_mut().zip(position).map(|target| (target, recorded));
        let (replica, sessions) = (self.replica, &mut self.sessions);
        let mut records = Some(records);
        let mut own_records = |outcomes: &[WriteOutcome]| {
            if let Some(((recorder, position), mut changes)) = frame.take() {
                add_changes(&mut changes, &entries, outcomes, &overlay);
                recorder.append(position, changes);
            }
            let mut all = records.take().unwrap_or_default();
            for (request, outcome) in requests.iter().zip(outcomes) {
                let stored = request.and_then(|request| sessions.settle(request, *outcome));
                all.extend(stored.map(|write| {
                    let (key, value) = records::encode_session(replica, &write);
                    (key, Some(value))
                }));
            }
            all.extend(time_passed.then(|| records::encode_time(replica, sessions.time())));
            all.extend(mark.clone().map(|mark| (key(APPLIED, replica), Some(mark))));
            all
        };
        let outcomes = if overlay.changes.is_empty() {
            self.store.apply(&entries, &mut own_records)
        } else {
            self.store.apply_changes(&overlay.changes, &own_records(&[])).map(|()| Vec::new())
        };
        let outcomes = outcomes.map_err(|source| MachineError::Store { replica, source })?;
        self.publish_ledger();
        for (step, planned) in answers {
            let answer = match planned {
                Planned::Known(answer) => answer,
                Planned::Outcome(entry) => outcomes[entry].into(),
            };
            if let Applied::Writes(answers) = &mut applied[step] {
                answers.push(answer);
            }
        }
        Ok(())
    }
}
