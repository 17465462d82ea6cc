//! Why a replica does not do what it is asked, by what it is asked for.

use std::error::Error;
use std::time::Duration;

use openraft::errors::RaftError;

use crate::ReplicaId;
use crate::machine::MachineError;
use crate::raft::types::TypeConfig;

/// What consensus says of itself where it ends: for people, and of no type that others would have to know.
type Cause = Box<dyn Error + Send + Sync>;

/// Why a command was not carried out, or not known to be.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// Another replica leads; nothing was done here.
    #[error("{replica} is not the leader; the known leader is {leader:?}")]
    NotLeader {
        /// Who was asked.
        replica: ReplicaId,
        /// Who leads, as far as is known.
        leader: Option<ReplicaId>,
    },
    /// The membership does not allow it.
    #[error("cannot change the membership of the Raft group of {replica}: {reason}")]
    Membership {
        /// Who was asked.
        replica: ReplicaId,
        /// What is wrong.
        reason: String,
    },
    /// The replica has stopped: whether the command will be carried out is not known.
    #[error("{replica} has stopped")]
    Stopped {
        /// Who was asked.
        replica: ReplicaId,
        /// Why.
        source: Cause,
    },
}

impl ProposeError {
    /// Of a replica that has stopped.
    pub(crate) fn stopped(replica: ReplicaId, source: impl Into<Cause>) -> Self {
        Self::Stopped { replica, source: source.into() }
    }
}

/// Why a replica that does not lead cannot say how new its state is.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadIndexError {
    /// Nobody leads, as far as it knows.
    #[error("{replica} knows of no leader for the shard")]
    NoLeader {
        /// Who was asked.
        replica: ReplicaId,
    },
    /// Whoever leads did not say up to which entry a read has to see.
    #[error("{replica} got no read index from the leader {leader}: {reason}")]
    Unanswered {
        /// Who was asked.
        replica: ReplicaId,
        /// Whom it asked in turn.
        leader: ReplicaId,
        /// Why.
        reason: String,
    },
    /// What the leader has does not arrive.
    #[error("{replica} did not apply the leader's read index {index} within {within:?}")]
    Behind {
        /// Who was asked.
        replica: ReplicaId,
        /// How far it would have to be.
        index: u64,
        /// How long was waited.
        within: Duration,
    },
    /// It stores none, or awaits a snapshot.
    #[error("{replica} has no data")]
    NoData {
        /// Who was asked.
        replica: ReplicaId,
    },
    /// The replica has stopped.
    #[error("{replica} has stopped")]
    Stopped {
        /// Who was asked.
        replica: ReplicaId,
    },
}

/// Why a replica does not take what another one says.
#[derive(Debug, thiserror::Error)]
pub enum RefusalError {
    /// The replica has stopped.
    #[error("the replica has stopped")]
    Stopped(#[from] RaftError<TypeConfig>),
    /// It has no data, and must not seem to.
    #[error("{replica} accepts only a snapshot: it is joining, or a snapshot was only partly installed")]
    AwaitsSnapshot {
        /// Who was asked.
        replica: ReplicaId,
    },
}

/// Why there is no hash of what a shard held.
#[derive(Debug, thiserror::Error)]
pub enum HashError {
    /// Nobody hashed it then.
    #[error("{replica} has no hash for entry {index}: it was reopened, or newer hashes replaced it")]
    NotBegun {
        /// Who was asked.
        replica: ReplicaId,
        /// Of which entry.
        index: u64,
    },
    /// It cannot be read.
    #[error("{replica} could not read its data as of entry {index}: {reason}")]
    Read {
        /// Who was asked.
        replica: ReplicaId,
        /// Of which entry.
        index: u64,
        /// Why.
        reason: String,
    },
}

/// Why there is no snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The replica has stopped.
    #[error("cannot request a snapshot from the Raft group")]
    Group(#[source] Box<RaftError<TypeConfig>>),
    /// Nothing was applied yet.
    #[error("{replica} has not applied any entries yet")]
    Nothing {
        /// Who was asked.
        replica: ReplicaId,
    },
    /// It cannot be read or written.
    #[error("cannot take a snapshot")]
    Machine(#[from] MachineError),
}

/// Why a replica did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its state machine cannot be opened.
    #[error("cannot open the state machine")]
    Machine(#[from] MachineError),
    /// Its configuration contradicts itself.
    #[error("cannot configure the Raft group")]
    Config(#[source] Cause),
    /// The log of a shard that split off cannot be begun.
    #[error("cannot initialize the Raft log")]
    Log(std::io::Error),
    /// The log cannot be read.
    #[error("cannot read the size of the Raft log")]
    ReadLog(#[source] std::io::Error),
    /// Log or state cannot be read.
    #[error("cannot start the Raft group")]
    Group(#[source] Cause),
}
