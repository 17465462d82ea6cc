//! The read side of a [`Resident`]: when its node's store may be read, and whether the result holds.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::KeyRange;

use super::resident::{LOCK_WAIT, Resident};
use crate::machine::ShardStore;
use crate::raft::{ProposeError, RaftReplica, ReadIndexError};
use crate::waits::{self, Stage};
use crate::{Replica, ReplicaId, Role, ShardId};

/// Which replicas may answer a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The one that leads: with everything that was acknowledged before the request.
    #[default]
    Leader,
    /// Any that has data: with the same.
    Follower,
    /// Any that has data: with everything that was acknowledged so long before the request.
    Stale(Duration),
}

/// Why a replica does not answer a read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// Another replica leads.
    #[error("{replica} is not the leader")]
    NotLeader {
        /// Who was asked.
        replica: ReplicaId,
        /// Who leads, as far as is known.
        leader: Option<ReplicaId>,
    },
    /// The shard no longer has all of the keys.
    #[error("{shard} does not contain all of the keys")]
    OutOfRange {
        /// Which.
        shard: ShardId,
    },
    /// The shard is about to become a part of its neighbour, or a transaction holds the keys: it is to be asked again in a moment.
    #[error("{shard} is being merged into its neighbour, or a transaction has locked the keys")]
    Frozen {
        /// Which.
        shard: ShardId,
    },
    /// The replica's state was replaced, or went, meanwhile.
    #[error("the state of {replica} is being replaced, or was replaced during the read")]
    Replaced {
        /// Which.
        replica: ReplicaId,
    },
    /// The replica does not lead, and does not know how old its state is.
    #[error("{replica} cannot confirm that its state is recent enough")]
    Unproven {
        /// Which.
        replica: ReplicaId,
        /// Why.
        source: ReadIndexError,
    },
    /// The replica has stopped.
    #[error("{replica} has stopped")]
    Stopped {
        /// Which.
        replica: ReplicaId,
    },
}

/// A read that may be made now. What it found holds only if [`confirm`](Self::confirm) says so afterwards.
pub struct Reading<S: ShardStore, R: Replica = RaftReplica<S>> {
    resident: Arc<Resident<S, R>>,
    /// The state that is read.
    state: u64,
    /// Of a read that may be stale: nothing is missing that was acknowledged before.
    whole_at: Option<Duration>,
    clock_ms: u64,
}

impl<S: ShardStore, R: Replica> Resident<S, R> {
    /// Waits until a read of this node's store shows what `consistency` asks for.
    ///
    /// # Errors
    /// When this replica may not answer, does not know that it is new enough, or the shard does not have all of `range`.
    pub async fn begin_read(
        self: &Arc<Self>,
        range: &KeyRange,
        consistency: Consistency,
    ) -> Result<Reading<S, R>, ReadError> {
        let (state, whole_at) = waits::during(Stage::Commit, pin!(self.barrier(consistency))).await?;
        let clock_ms = waits::during(Stage::Latch, pin!(self.ledger().readable(range, LOCK_WAIT))).await;
        self.reading(state, whole_at, clock_ms, |owned| owned.covers(range))
    }

    /// As [`begin_read`](Self::begin_read), but waits only for locks on these keys. A collection is named by the key of its head.
    ///
    /// # Errors
    /// As there.
    #[doc(hidden)]
    pub async fn begin_read_keys(
        self: &Arc<Self>,
        keys: &[Bytes],
        consistency: Consistency,
    ) -> Result<Reading<S, R>, ReadError> {
        let (state, whole_at) = waits::during(Stage::Commit, pin!(self.barrier(consistency))).await?;
        let clock_ms = waits::during(Stage::Latch, pin!(self.ledger().keys_readable(keys, LOCK_WAIT))).await;
        self.reading(state, whole_at, clock_ms, |owned| keys.iter().all(|key| owned.contains(key)))
    }

    /// Starts a linearizable read under the leader's lease, if nothing has to be awaited. After `None`,
    /// [`begin_read_keys`](Self::begin_read_keys) waits or gives the reason.
    #[doc(hidden)]
    pub fn try_begin_read<'a>(
        self: &Arc<Self>,
        mut keys: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> Option<Reading<S, R>> {
        let state = self.replica().replaced().whole()?;
        if !self.replica().try_read_barrier() {
            return None;
        }
        let clock_ms = self.ledger().keys_readable_now(keys.clone());
        self.reading(state, None, clock_ms, |owned| keys.all(|key| owned.contains(key))).ok()
    }

    /// Returns the `state` and `whole_at` of a [`Reading`].
    async fn barrier(&self, consistency: Consistency) -> Result<(u64, Option<Duration>), ReadError> {
        let replica = self.replica().id();
        let state = self.replica().replaced().whole().ok_or(ReadError::Replaced { replica })?;
        // A witness that leads for a moment has nothing to read.
        if self.replica().role() == Role::Witness {
            return Err(ReadError::NotLeader { replica, leader: self.other_leader() });
        }
        let unproven = |source| ReadError::Unproven { replica, source };
        let whole_at = match consistency {
            Consistency::Leader => {
                self.replica().read_barrier().await.map_err(|error| match error {
                    ProposeError::NotLeader { leader, .. } => ReadError::NotLeader { replica, leader },
                    _ => ReadError::Stopped { replica },
                })?;
                None
            }
            Consistency::Follower => {
                self.replica().follower_barrier().await.map_err(unproven)?;
                None
            }
            Consistency::Stale(most) => Some(self.replica().fresh_within(most).await.map_err(unproven)?),
        };
        Ok((state, whole_at))
    }

    /// Must follow the barrier: an earlier split is then in the view, and a later one leaves the read as new as it has to be.
    fn reading(
        self: &Arc<Self>,
        state: u64,
        whole_at: Option<Duration>,
        clock_ms: Option<u64>,
        is_within: impl FnOnce(&KeyRange) -> bool,
    ) -> Result<Reading<S, R>, ReadError> {
        let view = self.replica().view().borrow();
        if !view.descriptor.as_ref().is_some_and(|descriptor| is_within(&descriptor.range)) {
            return Err(ReadError::OutOfRange { shard: self.shard() });
        }
        // Its neighbour may have absorbed it, and taken writes since, of which this replica's node has not heard.
        let Some(clock_ms) = clock_ms.filter(|_| view.jobs.frozen().is_none()) else {
            return Err(ReadError::Frozen { shard: self.shard() });
        };
        Ok(Reading { resident: Arc::clone(self), state, whole_at, clock_ms })
    }
}

impl<S: ShardStore, R: Replica> Reading<S, R> {
    /// Whether what was read since holds.
    ///
    /// # Errors
    /// When the replica's state was replaced or wiped meanwhile, or its clock was reset.
    pub fn confirm(&self) -> Result<(), ReadError> {
        let replica = self.resident.replica();
        // After a reset, the clock of this read would hide live records.
        if replica.replaced().whole() == Some(self.state) && self.resident.ledger().clock_ms() >= self.clock_ms {
            return Ok(());
        }
        Err(ReadError::Replaced { replica: replica.id() })
    }

    /// The shard's clock before the read. A record that had expired by then is gone for every later reader too.
    pub const fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// How old what was read is by now, at most; `None` where it has everything that was acknowledged before the request.
    pub fn staleness(&self) -> Option<Duration> {
        self.whole_at.map(|whole_at| self.resident.replica().since(whole_at))
    }
}
