//! The replicated state machine of a shard: what its entries do to data, sessions and descriptor.
//!
//! The same entries in the same order lead to the same state and the same answers on every replica, however they are cut
//! into batches: decisions hang on entries and earlier decisions alone, never on a clock or on what fits into a batch.
//! Knows nothing of consensus: whoever applies gives the records that say how far it is, and they are written in the batch.

pub(crate) mod clock_reset;
mod hashes;
mod loading;
mod memory_store;
mod merging;
mod operating;
mod recording;
mod records;
mod recovery;
mod snapshot;
mod splitting;
mod store;
mod unreadable;
mod writing;

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::EngineError;
use thermocline_proto::replica::v1 as wire;

pub use crate::answer::{Answer, Applied};
pub use hashes::{HashDone, Hashes};
pub use memory_store::MemoryStore;
pub use records::RecordError;
#[cfg(test)]
pub(crate) use records::encode_descriptor;
pub(crate) use records::{
    APPLIED, DESCRIPTOR, FIRST_KEY, INSTALLING, JOBS, MEMBERSHIP, REMOVED, RESIDENT, Residence, SESSION,
    decode_descriptor, decode_residence, encode_residence, key, replica_of,
};
pub use snapshot::{Installed, Snapshot, SnapshotError};
pub use splitting::Beginning;
#[doc(hidden)]
pub use store::Stored;
pub use store::{Exported, ExportedData, RangeOf, ShardStore, StoredRecord};

use self::recording::Recording;
use self::writing::Batch;
use crate::command::{Command, DecodeError, Load, Split};
use crate::damage::{Damage, EntryOutcomes};
use crate::job::{JobChange, JobKind, Jobs};
use crate::ledger::{Ledger, LedgerState};
use crate::session::nodes::NodeSessions;
use crate::session::{Election, Sessions};
use crate::{NodeId, ReplicaId, Role, ShardDescriptor, ShardId, operation};

/// An entry of the log for the state machine.
#[derive(Debug)]
pub struct Step {
    /// Its index.
    pub index: u64,
    /// By which its leader led.
    pub election: Election,
    /// What it says that is done; `None` for entries of the consensus alone.
    pub command: Option<Bytes>,
    /// Says that the replica is as far as this entry. Of a batch the last one is written.
    pub applied: Bytes,
    /// Who belongs to the group from here on, where the entry changes that.
    pub membership: Option<Bytes>,
}

/// Why entries were not applied. The machine's memory is ahead of its store then: it is read again from there.
#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    /// Storage failed or refused.
    #[error("cannot apply entries to {replica}")]
    Store {
        /// Whose.
        replica: ReplicaId,
        /// What happened.
        source: EngineError,
    },
    /// An entry is not understood.
    #[error("cannot decode Raft log entry {index} of {replica}")]
    Entry {
        /// Whose.
        replica: ReplicaId,
        /// Which.
        index: u64,
        /// What is wrong.
        source: DecodeError,
    },
    /// How far it is cannot be read.
    #[error("cannot read the applied position of {replica}")]
    Position {
        /// Whose.
        replica: ReplicaId,
        /// What is wrong.
        source: std::io::Error,
    },
    /// The thread that took a snapshot ended without one.
    #[error("the snapshot thread of {replica} ended unexpectedly")]
    Taking {
        /// Whose.
        replica: ReplicaId,
        /// What happened.
        source: std::io::Error,
    },
    /// The members do not allow a group beside theirs.
    #[error("cannot bootstrap the new Raft group in a split of {replica}")]
    Beside {
        /// Whose group splits.
        replica: ReplicaId,
        /// What is wrong.
        source: std::io::Error,
    },
    /// The neighbour's replica on this node is not at the entry that froze it: its data is not what the shard is to go on from.
    #[error("cannot merge {right} into the shard of {replica}: its replica on this node is not frozen for this merge")]
    NotFrozen {
        /// Whose shard absorbs.
        replica: ReplicaId,
        /// The neighbour.
        right: ShardId,
    },
    /// The replica that a snapshot was to be taken of went on meanwhile.
    #[error("the snapshot for {replica} is at a later log entry than requested")]
    SnapshotMoved {
        /// Whose.
        replica: ReplicaId,
    },
    /// A snapshot was not taken or not installed.
    #[error(transparent)]
    Snapshot(SnapshotError),
    /// The replica's own records are not what was written.
    #[error("cannot read the metadata of {replica}")]
    Record {
        /// Whose.
        replica: ReplicaId,
        /// What is wrong.
        source: RecordError,
    },
}

/// Who belongs to the group that entries are applied for, as of the entries that the store has.
pub trait Group {
    /// What the group of a shard begins with that splits off; `None`: the split was made for other members than the group has.
    ///
    /// # Errors
    /// When that cannot be read.
    fn beginning(&self, split: &Split) -> Result<Option<Beginning>, MachineError>;

    /// Where its replicas are and what they store, in order; `None`: they are changing.
    ///
    /// # Errors
    /// When that cannot be read.
    fn places(&self) -> Result<Option<Vec<(NodeId, Role)>>, MachineError>;
}

/// The content of an entry. [`Command`] is exhaustive, so later commands stand beside it.
enum Decoded {
    Command(Command),
    Load(Load),
    Effects(wire::Effects),
    ClockReset(wire::ClockReset),
    Recovery(wire::ShardRecovery),
}

impl Decoded {
    fn of(bytes: Bytes, role: Role) -> Result<Self, DecodeError> {
        let load = if role == Role::Data { Load::decode(&bytes) } else { Load::decode_header(&bytes) };
        match load? {
            Some(load) => Ok(Self::Load(load)),
            None if operation::is_command(&bytes) => operation::decode(bytes).map(Self::Effects),
            None if clock_reset::is_command(&bytes) => clock_reset::decode(bytes).map(Self::ClockReset),
            None if recovery::is_command(&bytes) => recovery::decode(bytes).map(Self::Recovery),
            None => Command::decode(bytes).map(Self::Command),
        }
    }
}

/// One replica's state machine.
pub struct Machine<S> {
    replica: ReplicaId,
    role: Role,
    store: Arc<S>,
    /// `None` until the log has told.
    descriptor: Option<ShardDescriptor>,
    sessions: Sessions,
    node_sessions: NodeSessions,
    /// Empty on a witness.
    ledger: LedgerState,
    published: Arc<Ledger>,
    /// Entries that are applied and published, but not stored. The next batch continues it.
    deferred: Batch,
    jobs: Jobs,
    hashes: Arc<Hashes>,
    recording: Recording,
    /// Up to where the log may go; not remembered over a restart, for it is said again.
    released: u64,
    /// A snapshot was installed by half: there is no data, and nothing is applied until one is installed wholly.
    awaits_snapshot: bool,
    damage: Arc<Damage>,
    /// No other member stores data, so a write whose records cannot be read is refused.
    is_only_copy: bool,
    /// Such a write was refused since the last sync.
    has_refused: bool,
}

impl<S: ShardStore> Machine<S> {
    /// Opens a replica from its records; one that has none begins with its log.
    ///
    /// # Errors
    /// When they cannot be read, or are not what was written.
    pub fn open(replica: ReplicaId, role: Role, store: Arc<S>) -> Result<Self, MachineError> {
        let stored = |source| MachineError::Store { replica, source };
        let awaits_snapshot = !store.records(&key(records::INSTALLING, replica)).map_err(stored)?.is_empty();
        let wrong = |source| MachineError::Record { replica, source };
        let descriptor = store.records(&key(records::DESCRIPTOR, replica)).map_err(stored)?.into_iter().next();
        let descriptor = descriptor.map(|(_, value)| records::decode_descriptor(replica, value));
        let descriptor = descriptor.transpose().map_err(wrong)?;
        let sessions = store.records(&key(records::SESSION, replica)).map_err(stored)?;
        let (mut ledger, published) =
            (records::decode_ledger(replica, &sessions).map_err(wrong)?, Arc::<Ledger>::default());
        published.publish(&mut ledger, descriptor.as_ref().map(|descriptor| &descriptor.range));
        ledger.mark_stored();
        let mut node_sessions = records::decode_node_sessions(replica, &sessions).map_err(wrong)?;
        // The store has them already.
        drop(node_sessions.take_changes(&[]));
        let sessions = records::decode_sessions(replica, sessions).map_err(wrong)?;
        let jobs = store.records(&key(JOBS, replica)).map_err(stored)?.into_iter().next();
        let jobs = jobs.map(|(_, value)| records::decode_jobs(replica, &value)).transpose().map_err(wrong)?;
        let (jobs, hashes) = (jobs.unwrap_or_default(), Arc::default());
        Ok(Self {
            replica,
            role,
            store,
            descriptor,
            sessions,
            node_sessions,
            ledger,
            published,
            deferred: Batch::default(),
            jobs,
            hashes,
            recording: Recording::default(),
            released: 0,
            awaits_snapshot,
            damage: Arc::default(),
            is_only_copy: false,
            has_refused: false,
        })
    }

    /// Whose it is.
    pub const fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// What it stores.
    pub const fn role(&self) -> Role {
        self.role
    }

    /// Where the shard is; `None` until its log has told.
    pub const fn descriptor(&self) -> Option<&ShardDescriptor> {
        self.descriptor.as_ref()
    }

    /// Changes of the members: the one under way, and the last ones.
    pub const fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// Whether the replica has no data because a snapshot of it was installed by half.
    pub const fn awaits_snapshot(&self) -> bool {
        self.awaits_snapshot
    }

    /// The last entry of its log that is no longer needed, as far as was said since it was opened.
    pub const fn released(&self) -> u64 {
        self.released
    }

    /// What was hashed when the log said so.
    pub const fn hashes(&self) -> &Arc<Hashes> {
        &self.hashes
    }

    /// The shard's clock and locks as of the last batch.
    pub const fn ledger(&self) -> &Arc<Ledger> {
        &self.published
    }

    fn publish_ledger(&mut self) {
        self.published.publish(&mut self.ledger, self.descriptor.as_ref().map(|descriptor| &descriptor.range));
    }

    /// The store.
    pub const fn store(&self) -> &Arc<S> {
        &self.store
    }

    /// Applies entries in their order; one answer for each.
    ///
    /// # Errors
    /// When one is not understood or the store fails. The machine is not to be used again then: what was not written is
    /// applied by one that is opened anew.
    pub fn apply(&mut self, steps: Vec<Step>, group: &impl Group) -> Result<Vec<Applied>, MachineError> {
        if self.awaits_snapshot {
            // The records stay at the entry before the snapshot, and the snapshot is of a later one than all of these.
            return Ok(steps.iter().map(|_| Applied::Nothing).collect());
        }
        let mut applied = Vec::with_capacity(steps.len());
        let mut batch = std::mem::take(&mut self.deferred);
        // Snapshots and purges wait for other entries to reach the store.
        let mut are_operations = true;
        for step in steps {
            let (replica, index) = (self.replica, step.index);
            // A witness has no data for operations to change.
            let command = step.command.filter(|command| self.role == Role::Data || !operation::is_command(command));
            let decoded = command.map(|bytes| Decoded::of(bytes, self.role)).transpose();
            let decoded = decoded.map_err(|source| MachineError::Entry { replica, index, source })?;
            if let Some(membership) = step.membership {
                batch.records.push((key(MEMBERSHIP, replica), Some(membership)));
            }
            are_operations &= matches!(decoded, Some(Decoded::Effects(_)));
            let (entry, resets_clock) = ((index, step.election), matches!(decoded, Some(Decoded::ClockReset(_))));
            let done = match decoded {
                Some(Decoded::Command(command)) => self.apply_command(entry, command, group, &mut batch)?,
                Some(Decoded::Load(load)) => {
                    // Earlier entries decide which of its keys exist.
                    self.write(&mut batch)?;
                    self.load(index, &load, &mut batch)?
                }
                Some(Decoded::Effects(effects)) => {
                    let outcomes = self.operate(entry, effects, &mut batch)?;
                    if step.election.leader == replica {
                        self.published.keep_outcomes(index, outcomes);
                    } else {
                        self.damage.keep(index, EntryOutcomes::Operations(outcomes));
                    }
                    Applied::Writes(Vec::new())
                }
                Some(Decoded::Recovery(recovery)) => {
                    self.write(&mut batch)?;
                    self.recover(index, &recovery, &mut batch)
                }
                Some(Decoded::ClockReset(reset)) => self.reset_clock(index, reset),
                None => Applied::Nothing,
            };
            self.recording.index = index;
            if !matches!(done, Applied::Writes(_)) {
                self.record_range();
            }
            applied.push(done);
            batch.applied = Some(step.applied);
            // Readers must learn of the new clock before the store has a record that the old one would hide.
            if resets_clock {
                self.write(&mut batch)?;
            }
        }
        if are_operations && self.may_defer(&batch) {
            self.defer(batch);
        } else {
            self.write(&mut batch)?;
        }
        self.sync_refusals()?;
        Ok(applied)
    }

    fn apply_command(
        &mut self,
        entry @ (index, _): (u64, Election),
        command: Command,
        group: &impl Group,
        batch: &mut Batch,
    ) -> Result<Applied, MachineError> {
        // These read the sessions, the members or the data that earlier entries leave in the store.
        if matches!(command, Command::Split(_) | Command::Freeze(_) | Command::Absorb(_) | Command::Verify(_)) {
            self.write(batch)?;
        }
        Ok(match command {
            Command::Writes(_) if self.role == Role::Witness => Applied::Nothing,
            Command::Writes(writes) => {
                let effects = writes.writes.into_iter().map(|write| operation::unevaluated(write.into())).collect();
                let effects = wire::Effects { at_millis: writes.at_millis, wall_ms: 0, effects };
                Applied::Writes(self.operate(entry, effects, batch)?.iter().map(operation::answer_of).collect())
            }
            Command::Split(split) => self.split(index, &split, group.beginning(&split)?, batch)?,
            Command::Freeze(freeze) => self.freeze(index, &freeze, group.places()?, batch),
            Command::Thaw(thaw) => self.thaw(thaw, batch),
            Command::Absorb(absorb) => self.absorb(&absorb, batch)?,
            Command::Begin(descriptor) => self.begin(descriptor, batch),
            Command::Job(change) => self.change_jobs(change, batch),
            Command::Verify(compared) => {
                if compared.is_empty() || compared.contains(&self.replica) {
                    self.hash(index);
                }
                Applied::Nothing
            }
            Command::Release(release) => {
                self.released = self.released.max(release.upto);
                Applied::Nothing
            }
        })
    }

    /// Begins the shard; what begins it again changes nothing.
    fn begin(&mut self, descriptor: ShardDescriptor, batch: &mut Batch) -> Applied {
        if let Some(known) = &self.descriptor {
            return Applied::Refused(format!("{} is already initialized", known.shard));
        }
        let record = records::encode_descriptor(&descriptor);
        batch.records.push((key(records::DESCRIPTOR, self.replica), Some(record)));
        self.descriptor = Some(descriptor);
        Applied::Nothing
    }

    fn change_jobs(&mut self, change: JobChange, batch: &mut Batch) -> Applied {
        if let JobChange::Begin(job) = &change
            && let JobKind::Merge { right, left_epoch, .. } = job.kind
            && !self.jobs.knows(job.id)
            && let Some(reason) = self.cannot_merge(right, left_epoch)
        {
            return Applied::Refused(reason);
        }
        if let Err(refusal) = self.jobs.change(change) {
            return Applied::Refused(refusal.to_string());
        }
        batch.records.push((key(JOBS, self.replica), Some(self.jobs.encode().into())));
        Applied::Nothing
    }

    /// Begins to hash what the shard holds now.
    fn hash(&self, index: u64) {
        if let (Role::Data, Some(descriptor)) = (self.role, &self.descriptor) {
            self.store.hash_later(descriptor.range.clone(), self.jobs.effort(), self.hashes.begin(index));
        }
    }
}

#[cfg(test)]
#[path = "machine_test.rs"]
mod tests;
