//! Membership changes of a shard, which its current leader runs.
//!
//! Part of a shard's replicated state: a job begins, is controlled and ends by entries of the log, so that neither a lost
//! operator nor a lost leader leaves it half done, and a cancellation and a cut-over that race are ordered. Pure; what the
//! leader does next for one is decided in `host/steps.rs`.

mod encoding;

use std::collections::VecDeque;

use thermocline_engine::Effort;

use crate::{Epoch, NodeId, ReplicaId, Role, ShardId};

/// Jobs that ended and are remembered, at most.
const KEPT: usize = 8;

/// What changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobKind {
    /// A replica is added.
    Add {
        /// The new replica.
        replica: ReplicaId,
        /// Where it is.
        node: NodeId,
        /// What it stores.
        role: Role,
    },
    /// A reader is added: it has the data, answers reads that need no leader, and never votes.
    AddReader {
        /// The new replica.
        replica: ReplicaId,
        /// Where it is.
        node: NodeId,
    },
    /// A replica is removed.
    Remove {
        /// Which.
        leaving: ReplicaId,
        /// Where it is.
        leaving_node: NodeId,
    },
    /// A replica takes another one's place. On the same node and with the other role, it promotes a witness or demotes a data replica.
    Move {
        /// The new replica.
        replica: ReplicaId,
        /// Where it is.
        node: NodeId,
        /// What it stores.
        role: Role,
        /// The one that it replaces.
        leaving: ReplicaId,
        /// Where that one is.
        leaving_node: NodeId,
    },
    /// A data replica and the witness trade places: on either node a new one of the other's kind. In one change of the members,
    /// for otherwise two voters would be on one node meanwhile.
    Exchange {
        /// The new data replica.
        replica: ReplicaId,
        /// Where the old witness is and the new data replica will be.
        node: NodeId,
        /// The new witness.
        witness: ReplicaId,
        /// The old data replica.
        leaving: ReplicaId,
        /// Where the old data replica is and the new witness will be.
        leaving_node: NodeId,
        /// The old witness.
        leaving_witness: ReplicaId,
    },
    /// The right neighbour becomes a part of the shard. It has the same members; nothing is copied.
    Merge {
        /// The neighbour.
        right: ShardId,
        /// The shard's epoch that it was decided by: with another one the job does not begin.
        left_epoch: Epoch,
        /// The neighbour's: with another one it does not freeze.
        right_epoch: Epoch,
    },
}

/// A replica that is new.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// Which.
    pub replica: ReplicaId,
    /// Where it is.
    pub node: NodeId,
    /// What it stores.
    pub role: Role,
}

impl JobKind {
    /// The replicas that are new, those with data first.
    #[must_use]
    pub fn arrivals(&self) -> Vec<Arrival> {
        match *self {
            Self::Add { replica, node, role } | Self::Move { replica, node, role, .. } => {
                vec![Arrival { replica, node, role }]
            }
            Self::AddReader { replica, node } => vec![Arrival { replica, node, role: Role::Data }],
            Self::Exchange { replica, node, witness, leaving_node, .. } => vec![
                Arrival { replica, node, role: Role::Data },
                Arrival { replica: witness, node: leaving_node, role: Role::Witness },
            ],
            Self::Remove { .. } | Self::Merge { .. } => Vec::new(),
        }
    }

    /// The replicas that go, and where they are, those with data first.
    #[must_use]
    pub fn departures(&self) -> Vec<(ReplicaId, NodeId)> {
        match *self {
            Self::Remove { leaving, leaving_node } | Self::Move { leaving, leaving_node, .. } => {
                vec![(leaving, leaving_node)]
            }
            Self::Exchange { node, leaving, leaving_node, leaving_witness, .. } => {
                vec![(leaving, leaving_node), (leaving_witness, node)]
            }
            Self::Add { .. } | Self::AddReader { .. } | Self::Merge { .. } => Vec::new(),
        }
    }

    /// The replica that is new, and where; of an exchange the one with data.
    #[must_use]
    pub fn arriving(&self) -> Option<(ReplicaId, NodeId, Role)> {
        self.arrivals().first().map(|new| (new.replica, new.node, new.role))
    }

    /// The replica that goes, and where it is; of an exchange the one with data.
    #[must_use]
    pub fn leaving(&self) -> Option<(ReplicaId, NodeId)> {
        self.departures().first().copied()
    }
}

/// A change under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Job {
    /// Given by whoever asked for it.
    pub id: u64,
    /// What changes.
    pub kind: JobKind,
    /// What copying may take; 0: the node's own limit.
    pub bytes_per_second: u64,
    /// Nothing is copied meanwhile.
    pub paused: bool,
    /// What was begun is undone.
    pub cancelled: bool,
    /// From here on it is finished, not undone.
    pub cut_over: bool,
    /// When it was asked for, by the leader's clock in milliseconds since 1970.
    pub begun_at_millis: u64,
}

impl Job {
    /// Whether it is giving a new replica its copy.
    #[must_use]
    pub fn fills(&self, replica: ReplicaId) -> bool {
        !self.paused && !self.cancelled && self.kind.arrivals().iter().any(|new| new.replica == replica)
    }
}

/// How a job ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobOutcome {
    /// As asked.
    Done,
    /// It was cancelled; the members are as before.
    Cancelled,
    /// It could not be done; the members are as before.
    Failed,
}

/// The end of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobEnd {
    /// Which.
    pub job: u64,
    /// How.
    pub outcome: JobOutcome,
    /// For a person.
    pub message: String,
    /// When, by the leader's clock in milliseconds since 1970.
    pub at_millis: u64,
}

/// What a person or the operator asks of a job under way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct JobControl {
    /// Which.
    pub job: u64,
    /// Whether it pauses; `None`: as it is.
    pub paused: Option<bool>,
    /// What copying may take; `None`: as it is.
    pub bytes_per_second: Option<u64>,
    /// Whether it is cancelled.
    pub cancel: bool,
}

/// What an entry does to a shard's jobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobChange {
    /// One begins.
    Begin(Job),
    /// One is controlled.
    Control(JobControl),
    /// One passes the point from which it is finished, not undone.
    CutOver(u64),
    /// One ends.
    End(JobEnd),
}

/// Why an entry did nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JobRefusal {
    /// One at a time.
    #[error("job {running} of the shard is in progress; wait for it, or cancel it")]
    Running {
        /// The one under way.
        running: u64,
    },
    /// It has ended, or never began.
    #[error("job {job} is not in progress")]
    NotRunning {
        /// Which.
        job: u64,
    },
    /// Too late.
    #[error("job {job} has already changed the shard and cannot be cancelled; start another job after it ends")]
    CutOver {
        /// Which.
        job: u64,
    },
    /// It was cancelled before.
    #[error("job {job} was cancelled")]
    Cancelled {
        /// Which.
        job: u64,
    },
    /// The shard is about to become a part of its neighbour.
    #[error("the shard is being merged into {into}; wait for the merge to finish, or cancel it on that shard")]
    Frozen {
        /// The neighbour.
        into: ShardId,
    },
    /// The job is another one.
    #[error("job {job} does not merge {right} into the shard")]
    NoMerge {
        /// Which.
        job: u64,
        /// What was to be merged.
        right: ShardId,
    },
}

/// That a shard is about to become a part of its left neighbour: until then, or until it is thawed, nothing in it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frozen {
    /// The neighbour.
    pub into: ShardId,
    /// The neighbour's job.
    pub job: u64,
    /// The entry of the shard's own log that says so.
    pub index: u64,
    /// The neighbour's epoch when the job was decided: with a newer one it has absorbed the shard, or given it up.
    pub left_epoch: Epoch,
}

/// A shard's jobs: at most one under way, and the last that ended. While it is frozen for a job of its neighbour none begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Jobs {
    running: Option<Job>,
    ended: VecDeque<(Job, JobEnd)>,
    frozen: Option<Frozen>,
}

impl Jobs {
    /// The one under way.
    #[must_use]
    pub const fn running(&self) -> Option<&Job> {
        self.running.as_ref()
    }

    /// How a copy of the shard is checked and compared: lightly for a job with a budget, else as fast as it goes.
    #[must_use]
    pub fn effort(&self) -> Effort {
        Effort::of_budget(self.running.map_or(0, |job| job.bytes_per_second))
    }

    /// The last that ended, the newest last.
    pub fn ended(&self) -> impl Iterator<Item = (&Job, &JobEnd)> {
        self.ended.iter().map(|(job, end)| (job, end))
    }

    /// Whether a job is under way, or one of those that ended last.
    #[must_use]
    pub fn knows(&self, id: u64) -> bool {
        self.running.is_some_and(|running| running.id == id) || self.ended.iter().any(|(ended, _)| ended.id == id)
    }

    /// The neighbour's job that the shard is frozen for.
    #[must_use]
    pub const fn frozen(&self) -> Option<&Frozen> {
        self.frozen.as_ref()
    }

    /// Whether the shard is frozen for a job of a neighbour.
    #[must_use]
    pub fn is_frozen_for(&self, into: ShardId, job: u64) -> bool {
        self.frozen.is_some_and(|frozen| (frozen.into, frozen.job) == (into, job))
    }

    /// The shard is frozen; not while a job of its own or for another one is under way.
    ///
    /// # Errors
    /// When one is; nothing changed then.
    pub(crate) fn freeze(&mut self, frozen: Frozen) -> Result<(), JobRefusal> {
        if let Some(Frozen { into, .. }) = self.frozen {
            return Err(JobRefusal::Frozen { into });
        }
        if let Some(Job { id: running, .. }) = self.running {
            return Err(JobRefusal::Running { running });
        }
        self.frozen = Some(frozen);
        Ok(())
    }

    /// The shard is no longer frozen.
    pub(crate) const fn thaw(&mut self) {
        self.frozen = None;
    }

    /// The shard absorbs a neighbour: from here on the job that it does so for is finished, not undone.
    ///
    /// # Errors
    /// When that job is not under way, was cancelled, or has done so before; nothing changed then.
    pub(crate) fn absorb(&mut self, id: u64, right: ShardId) -> Result<(), JobRefusal> {
        let job = self.find(id)?;
        match job.kind {
            JobKind::Merge { right: of, .. } if of == right => {}
            _ => return Err(JobRefusal::NoMerge { job: id, right }),
        }
        if job.cancelled {
            return Err(JobRefusal::Cancelled { job: id });
        }
        if job.cut_over {
            return Err(JobRefusal::CutOver { job: id });
        }
        job.cut_over = true;
        Ok(())
    }

    /// Does what an entry says. What was done before is not done again and is no refusal: the leader may have been replaced.
    ///
    /// # Errors
    /// When it is not possible as things are; nothing changed then.
    pub fn change(&mut self, change: JobChange) -> Result<(), JobRefusal> {
        match change {
            JobChange::Begin(job) => self.begin(job),
            JobChange::Control(control) => self.control(control),
            JobChange::CutOver(id) => {
                let job = self.find(id)?;
                if job.cancelled {
                    return Err(JobRefusal::Cancelled { job: id });
                }
                job.cut_over = true;
                Ok(())
            }
            JobChange::End(end) => {
                let job = *self.find(end.job)?;
                self.running = None;
                self.ended.push_back((job, end));
                if self.ended.len() > KEPT {
                    self.ended.pop_front();
                }
                Ok(())
            }
        }
    }

    fn begin(&mut self, job: Job) -> Result<(), JobRefusal> {
        if self.knows(job.id) {
            return Ok(());
        }
        if let Some(Job { id: running, .. }) = self.running {
            return Err(JobRefusal::Running { running });
        }
        if let Some(Frozen { into, .. }) = self.frozen {
            return Err(JobRefusal::Frozen { into });
        }
        self.running = Some(job);
        Ok(())
    }

    fn control(&mut self, control: JobControl) -> Result<(), JobRefusal> {
        let JobControl { job: id, paused, bytes_per_second, cancel } = control;
        let job = self.find(id)?;
        if cancel && job.cut_over {
            return Err(JobRefusal::CutOver { job: id });
        }
        job.cancelled |= cancel;
        job.paused = paused.unwrap_or(job.paused);
        job.bytes_per_second = bytes_per_second.unwrap_or(job.bytes_per_second);
        Ok(())
    }

    fn find(&mut self, id: u64) -> Result<&mut Job, JobRefusal> {
        self.running.as_mut().filter(|job| job.id == id).ok_or(JobRefusal::NotRunning { job: id })
    }
}

#[cfg(test)]
#[path = "job_test.rs"]
mod tests;
