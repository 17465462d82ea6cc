//! A replica that runs on this node, as its services use it.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_proto::replica::v1::ClockReset;
use thermocline_proto::v1::LoadRecordsRequest;
use thermocline_structures::head_of;
use tokio::sync::{mpsc, watch};

use super::WallClock;
use super::member_health::MemberFault;
use super::proposer::{Proposer, Rounds, SubmitError, Waiter, WriteError};
use crate::command::{Load, Write};
use crate::evaluation::Evaluator;
use crate::ledger::Ledger;
use crate::machine::{Answer, Applied, ShardStore, clock_reset};
use crate::operation::{Obstacle, Operation, Outcome, blocked, hull, is_plain_write};
use crate::raft::{GroupView, ProposeError, RaftReplica, ShardView};
use crate::{Epoch, Replica, ReplicaId, Role, ShardDescriptor, ShardId, offload};

/// A read waits this long for a transaction's locks. Its caller then retries.
pub(super) const LOCK_WAIT: Duration = Duration::from_secs(1);

/// A replica on this node; by Raft, where nothing else is said.
pub struct Resident<S: ShardStore, R: Replica = RaftReplica<S>> {
    shard: ShardId,
    replica: Arc<R>,
    ledger: Arc<Ledger>,
    /// Of one that stores data: a witness takes no writes.
    proposer: Option<Proposer>,
    /// Bytes of writes that may be proposed in a second, for the sake of replicas that lag; `None`: as many as come.
    rate: watch::Sender<Option<u64>>,
    /// Of a leader: the unreachable members that its log has been purged past, or is about to be.
    outrun: Mutex<BTreeSet<ReplicaId>>,
    /// Of a leader: the members that cannot serve.
    faults: Mutex<BTreeMap<ReplicaId, MemberFault>>,
    /// Holds nothing: by its store a replica is named that agrees by Raft.
    store: PhantomData<fn() -> S>,
}

impl<S: ShardStore, R: Replica> Resident<S, R> {
    pub(super) fn new(
        shard: ShardId,
        replica: R,
        wall: WallClock,
        evaluator: Arc<OnceLock<Evaluator>>,
        rounds: Rounds,
    ) -> Self {
        let replica = Arc::new(replica);
        let rate = watch::Sender::new(None);
        let stores = replica.role() == Role::Data;
        let proposer =
            stores.then(|| Proposer::with_clock(Arc::clone(&replica), rate.subscribe(), wall, evaluator, rounds));
        Self {
            shard,
            ledger: replica.ledger(),
            replica,
            proposer,
            rate,
            outrun: Mutex::default(),
            faults: Mutex::default(),
            store: PhantomData,
        }
    }

    /// The shard.
    pub const fn shard(&self) -> ShardId {
        self.shard
    }

    /// The member of its group.
    pub const fn replica(&self) -> &Arc<R> {
        &self.replica
    }

    /// What the shard's log has said so far.
    pub fn view(&self) -> Arc<ShardView> {
        Arc::clone(&self.replica.view().borrow())
    }

    /// Where the shard is, as far as this replica has heard.
    pub fn descriptor(&self) -> Option<ShardDescriptor> {
        self.view().descriptor.clone()
    }

    /// Has a write applied; what came of it.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn write(&self, write: Write) -> Result<Answer, WriteError> {
        let (told, mut outcome) = mpsc::channel(1);
        self.write_many(vec![(write, Waiter { number: 0, told, until: None })]);
        let stopped = Err(WriteError::Stopped { replica: self.replica.id() });
        outcome.recv().await.map_or(stopped, |(_, outcome)| outcome)
    }

    /// Has writes applied that came together and have nothing to do with each other. Each is told of by itself; one that is not is
    /// as one whose replica has stopped.
    pub fn write_many(&self, writes: Vec<(Write, Waiter)>) {
        let known = match &self.proposer {
            None => Err(WriteError::NotLeader { replica: self.replica.id(), leader: self.other_leader() }),
            // The log would say so too.
            Some(_) if self.view().jobs.frozen().is_some() => Ok(Answer::Frozen),
            Some(proposer) => return proposer.write(writes),
        };
        writes.into_iter().for_each(|(_, waiter)| waiter.tell(known.clone()));
    }

    /// The shard's clock and locks.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Has an operation applied. Every member must support that command, and a caller with a request id must give up within
    /// [`LONGEST_WRITE`](thermocline_proto::LONGEST_WRITE).
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn execute(&self, operation: Operation) -> Result<Outcome, WriteError> {
        self.leading_proposer()?
            .submit(operation, true)
            .await
            .or_else(|error| error.or_retry(blocked(Obstacle::Locked)))
    }

    /// As [`execute`](Self::execute), but reports a failed read. A plain write needs no support from the members, and does not start
    /// the shard's clock.
    ///
    /// # Errors
    /// See [`SubmitError`].
    #[doc(hidden)]
    pub async fn submit(&self, operation: Operation) -> Result<Outcome, SubmitError> {
        let starts_clock = !operation.kind.as_ref().is_some_and(is_plain_write);
        self.leading_proposer()?.submit(operation, starts_clock).await
    }

    fn leading_proposer(&self) -> Result<&Proposer, WriteError> {
        let proposer = self.proposer.as_ref().filter(|_| self.replica.leads());
        proposer.ok_or_else(|| WriteError::NotLeader { replica: self.replica.id(), leader: self.other_leader() })
    }

    /// Has no more written than so many bytes a second; `None`: as many as come.
    pub(super) fn slow_down(&self, rate: Option<u64>) {
        self.rate.send_if_modified(|now| std::mem::replace(now, rate) != rate);
    }

    pub(super) fn set_outrun(&self, members: &BTreeSet<ReplicaId>) {
        self.outrun.lock().clone_from(members);
    }

    pub(super) fn set_faults(&self, faults: BTreeMap<ReplicaId, MemberFault>) {
        *self.faults.lock() = faults;
    }

    /// The members that cannot serve. Empty on a follower.
    #[doc(hidden)]
    pub fn faults(&self) -> BTreeMap<ReplicaId, MemberFault> {
        self.faults.lock().clone()
    }

    /// The members that cannot catch up from the log. A follower knows that only of itself.
    #[doc(hidden)]
    pub fn needing_snapshots(&self, group: &GroupView) -> BTreeSet<ReplicaId> {
        let mut members = BTreeSet::new();
        if group.leads() {
            members.clone_from(&self.outrun.lock());
            let purged = self.replica.purged();
            let is_behind = |member: &ReplicaId| {
                let matched = group.matched.get(member).copied().flatten();
                matched.is_some_and(|matched| matched < purged) || self.replica.copies_to(*member).is_some()
            };
            members
                .extend(group.members.keys().copied().filter(|member| *member != group.replica && is_behind(member)));
        }
        members.extend(self.view().awaits_snapshot.then_some(group.replica));
        members
    }

    pub(super) fn other_leader(&self) -> Option<ReplicaId> {
        self.replica.group().leader.filter(|leader| *leader != self.replica.id())
    }
}

impl<S: ShardStore> Resident<S> {
    /// Proposes a [`Load`], at the rate that lagging replicas allow. Every member must support that command.
    /// Answers `Frozen` if a transaction has locked one of its keys.
    ///
    /// # Errors
    /// When another replica leads, or this one has stopped.
    pub async fn load(&self, epoch: Epoch, request: LoadRecordsRequest) -> Result<Applied, ProposeError> {
        let keys = hull(request.records.iter().map(|record| &record.key));
        let mut heads: Vec<_> = request
            .records
            .iter()
            .map(|record| record.key.slice_ref(head_of(&record.key).unwrap_or(&record.key)))
            .collect();
        heads.dedup();
        let term = self.replica.group().term;
        let command = offload::blocking(|| Load::encode(epoch, request));
        let (mut rates, began) = (self.rate.subscribe(), tokio::time::Instant::now());
        loop {
            let Some(rate) = *rates.borrow_and_update() else { break };
            let paid_at = began + Duration::from_secs_f64(command.len() as f64 / rate.max(1) as f64);
            if tokio::time::timeout_at(paid_at, rates.changed()).await.is_err() {
                break;
            }
        }
        let (Some(proposer), Some(keys)) = (&self.proposer, keys) else {
            return self.replica.propose_encoded(command).await;
        };
        let refused = || ProposeError::NotLeader { replica: self.replica.id(), leader: self.other_leader() };
        let latch = proposer.latch(&keys).await.ok_or_else(refused)?;
        // The caller's checks hold only within their term.
        if self.replica.group().term != term {
            return Err(refused());
        }
        // Apply ignores locks for a load. The latch keeps further prepares out.
        if heads.into_iter().any(|key| self.ledger().is_locked(&key)) {
            latch.applied();
            return Ok(Applied::Writes(vec![Answer::Frozen]));
        }
        self.replica.propose_encoded(command).await.inspect(|_| latch.applied())
    }

    /// Sets the shard's clock back from `from_ms` to `to_ms`. Every member must support that command, and the caller must have deleted
    /// the records that expired by `from_ms`. Internal to Thermocline's crates.
    ///
    /// # Errors
    /// When another replica leads, or this one has stopped.
    #[doc(hidden)]
    pub async fn reset_clock(&self, epoch: Epoch, from_ms: u64, to_ms: u64) -> Result<Applied, ProposeError> {
        self.replica.propose_encoded(clock_reset::encode(ClockReset { epoch: epoch.0, from_ms, to_ms })).await
    }
}
