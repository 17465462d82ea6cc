//! One replica of a shard: its log, state machine and part in the group.

mod acknowledged;
mod backlog;
mod confirmation;
mod errors;
mod following;
mod full_log;
mod handover;
mod letting_go;
mod pulse;
mod quorum_loss;
mod reading;
mod rebuilding;
mod rest;
mod rounds;
mod standing;
mod start;
mod succession;
mod voting;
mod watchdog;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use openraft::Raft;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse};
use parking_lot::Mutex;
use thermocline_engine::LogicalHash;
use tokio::sync::{Notify, RwLock, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::group_view::GroupView;
use super::lease::Lease;
use super::leisure::{Leisure, Unhurried};
use super::log::ReplicaLog;
use super::log_size::LogSizes;
use super::network::Copying;
use super::notices::Awaited;
use super::pace::Pace;
use super::recovery::is_superseded;
use super::replaced::Replaced;
use super::reversion::FollowerProgress;
use super::state_machine::{ReplicaStateMachine, ShardView, SnapshotData};
use super::types::{EncodedCommand, Member, Metrics, SnapshotMeta, TypeConfig, Vote, payload_bytes};
use crate::command::Command;
use crate::damage::Damage;
use crate::fitness::Cause;
use crate::ledger::Ledger;
use crate::machine::{Applied, Hashes, ShardStore, Snapshot};
use crate::{ReplicaId, Role};

use acknowledged::Acknowledged;
use confirmation::Confirmations;
pub use errors::{HashError, ProposeError, ReadIndexError, RefusalError, SnapshotError, StartError};
use reading::Reader;
use rebuilding::OutcomeSource;
pub use rebuilding::RebuildError;
pub use start::ReplicaPlace;
use succession::Succession;

/// Between two looks at something that nobody tells of.
const LOOK: Duration = Duration::from_millis(20);
/// Append requests that may wait for openraft while a disk has failed. The leader keeps sending, and each holds its entries.
const WAITING_APPENDS: usize = 4;

type OpenraftSnapshot<S> = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData<S>>;
type Handle<S> = Raft<TypeConfig, ReplicaStateMachine<S>>;

/// A replica that runs.
pub struct RaftReplica<S: ShardStore> {
    replica: ReplicaId,
    role: Role,
    raft: Handle<S>,
    /// Kept, because cloning openraft's receiver for each request is contended.
    metrics: Metrics,
    log: ReplicaLog,
    pace: Pace,
    acknowledged: Mutex<Acknowledged>,
    /// When a leader was heard last.
    heard: Arc<Mutex<Instant>>,
    /// When that came which a leader said last and this one followed; `None`: nothing since the start.
    followed: Arc<Mutex<Option<Instant>>>,
    /// Told where a data replica cannot lead for want of what this one has.
    needed: Arc<Notify>,
    view: watch::Receiver<Arc<ShardView>>,
    hashes: Arc<Hashes>,
    pub(crate) ledger: Arc<Ledger>,
    sizes: Arc<Mutex<LogSizes>>,
    /// The last entry that was applied and synced since the start.
    synced: Arc<AtomicU64>,
    /// What goes on beside consensus. Ends with the replica.
    tasks: Mutex<JoinSet<()>>,
    /// It was made to join a group, and takes no log from its beginning.
    joins: bool,
    /// Of one that stores data.
    reader: Option<Reader>,
    confirmations: Confirmations,
    lease: Arc<Lease>,
    awaited: Awaited,
    replaced: Arc<Replaced>,
    damage: Arc<Damage>,
    outcome_source: OutcomeSource,
    /// Who is being sent a snapshot by it.
    copying: Arc<Copying>,
    progress: Arc<Mutex<FollowerProgress>>,
    leisure: Arc<Leisure>,
    succession: Arc<Succession>,
    waiting_appends: Semaphore,
    /// Shared by the appends in flight, and exclusive while a rebuild's snapshot is checked and installed.
    append_gate: RwLock<()>,
    proposal_gate: Arc<RwLock<()>>,
    /// Whether such a snapshot may have arrived.
    arrived: Box<dyn Fn(ReplicaId) -> bool + Send + Sync>,
}

impl<S: ShardStore> RaftReplica<S> {
    /// Begins the group, once and on one replica; the others join by hearing of it. Nothing where it has begun.
    ///
    /// # Errors
    /// When the members are not possible, or the replica has stopped.
    pub async fn initialize(&self, members: BTreeMap<ReplicaId, Member>) -> Result<(), ProposeError> {
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => {
                Err(ProposeError::Membership { replica: self.replica, reason: error.to_string() })
            }
            Err(RaftError::Fatal(source)) => Err(ProposeError::stopped(self.replica, source)),
        }
    }

    /// Has the group agree on a command; what came of it, once it is durable on a quorum and applied here.
    ///
    /// # Errors
    /// When another replica leads, or this one has stopped.
    pub async fn propose(&self, command: &Command) -> Result<Applied, ProposeError> {
        self.propose_encoded(EncodedCommand::from(command).0).await
    }

    pub(crate) async fn propose_encoded(&self, command: bytes::Bytes) -> Result<Applied, ProposeError> {
        // A witness that leads is about to hand over, and has no data to answer from.
        if self.role == Role::Witness {
            return Err(ProposeError::NotLeader { replica: self.replica, leader: None });
        }
        self.write(EncodedCommand(command)).await.map(|response| response.data)
    }

    /// As [`propose`](Self::propose); the index of the entry.
    ///
    /// # Errors
    /// As there.
    pub async fn propose_at(&self, command: &Command) -> Result<u64, ProposeError> {
        self.write(EncodedCommand::from(command)).await.map(|response| response.log_id.index)
    }

    /// Each proposal shares this lock until it is applied. Locking it exclusively drains those in flight, and makes further ones wait.
    #[doc(hidden)]
    pub fn proposal_gate(&self) -> Arc<RwLock<()>> {
        Arc::clone(&self.proposal_gate)
    }

    /// Takes a replica that does not vote out of the group.
    ///
    /// # Errors
    /// When another replica leads, or this one has stopped.
    pub async fn forget_learner(&self, replica: ReplicaId) -> Result<(), ProposeError> {
        let change = openraft::ChangeMembers::RemoveNodes(std::collections::BTreeSet::from([replica]));
        self.raft.change_membership(change, false).await.map(drop).map_err(|error| self.refused(error))
    }

    /// Asks another replica to lead. The shard serves nothing until it does, so the target should be a
    /// [`successor`](Self::successor).
    ///
    /// # Errors
    /// When this one has stopped.
    pub async fn transfer_to(&self, to: ReplicaId) -> Result<(), ProposeError> {
        let asked = self.raft.trigger().transfer_leader(to).await;
        asked.map_err(|source| ProposeError::stopped(self.replica, source))
    }

    /// Adds a replica that does not vote. It is then sent what it lacks.
    ///
    /// # Errors
    /// When another replica leads, the members do not allow it, or this one has stopped.
    pub async fn add_learner(&self, replica: ReplicaId, member: Member) -> Result<(), ProposeError> {
        self.raft.add_learner(replica, member, false).await.map(drop).map_err(|error| self.refused(error))
    }

    /// Makes these the voters, if the members are still those of the entry `members_changed_at`; other voters leave.
    ///
    /// # Errors
    /// When another replica leads, the members have changed since, one of these is no learner yet, or this one has stopped.
    pub async fn change_voters(&self, voters: Vec<ReplicaId>, members_changed_at: u64) -> Result<(), ProposeError> {
        use openraft::async_runtime::WatchReceiver;
        let voters: std::collections::BTreeSet<ReplicaId> = voters.into_iter().collect();
        if !voters.contains(&self.replica) {
            self.revoke_lease();
        }
        // openraft compares whole ids. Where the index is not that of the last change, no term makes them equal.
        let last = *self.metrics.borrow_watched().membership_config.log_id();
        let last_membership_log_id = last.map(|last| openraft::LogId::new(last.leader_id, members_changed_at));
        let unchanged = openraft::raft::Precondition::LastMembershipLogId { last_membership_log_id };
        let changed = self.raft.change_membership_if(voters, false, [unchanged]).await;
        changed.map(drop).map_err(|error| self.refused(error))
    }

    fn refused(&self, error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
        let replica = self.replica;
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                ProposeError::NotLeader { replica, leader: forward.leader_id }
            }
            RaftError::APIError(error) => ProposeError::Membership { replica, reason: error.to_string() },
            RaftError::Fatal(source) => ProposeError::stopped(replica, source),
        }
    }

    /// What the log has said so far of range and members, kept up to date.
    pub const fn view(&self) -> &watch::Receiver<Arc<ShardView>> {
        &self.view
    }

    /// Whether it has no data because a snapshot was not wholly installed. It votes, but neither leads nor takes entries.
    pub fn awaits_snapshot(&self) -> bool {
        self.view.borrow().awaits_snapshot
    }

    /// What the shard held at an entry that asked for a hash, once that is applied and hashed.
    ///
    /// # Errors
    /// Where it could not be read, or was applied before the replica was opened: there will be none then.
    pub async fn hash_at(&self, index: u64) -> Result<LogicalHash, HashError> {
        let replica = self.replica;
        loop {
            // Before the look: what was applied by this process has begun to be hashed.
            let was_applied = self.applied() >= Some(index);
            match self.hashes.wait(index).await {
                Some(hash) => return hash.map_err(|reason| HashError::Read { replica, index, reason }),
                None if was_applied => return Err(HashError::NotBegun { replica, index }),
                None => tokio::time::sleep(LOOK).await,
            }
        }
    }

    /// Whether it believes to lead; cheaper than [`group`](Self::group).
    pub fn leads(&self) -> bool {
        use openraft::async_runtime::WatchReceiver;
        let leader = self.metrics.borrow_watched().current_leader;
        leader == Some(self.replica) && !self.is_withdrawn()
    }

    /// Whether the members are changing, as far as it knows; cheaper than [`group`](Self::group).
    pub fn is_joint(&self) -> bool {
        use openraft::async_runtime::WatchReceiver;
        self.metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1
    }

    /// Where it is sending another one a snapshot, the entry behind which that one will want the log.
    pub fn copies_to(&self, replica: ReplicaId) -> Option<u64> {
        self.copying.from(replica)
    }

    /// Has a learner get its entries seldom and many at once, for as long as what this gives is there.
    pub fn at_leisure(&self, learner: ReplicaId) -> Unhurried {
        self.leisure.grant(learner)
    }

    /// Whether another one may be installing the snapshot that it was sent: it answers nothing meanwhile.
    pub fn may_install(&self, replica: ReplicaId) -> bool {
        (self.arrived)(replica)
    }

    /// How long ago a leader was heard, or this replica was started.
    pub fn heard_ago(&self) -> Duration {
        self.heard.lock().elapsed()
    }

    /// The group as this replica sees it now.
    pub fn group(&self) -> GroupView {
        use openraft::async_runtime::WatchReceiver;
        let mut group = GroupView::of(&self.metrics.borrow_watched());
        group.count_acknowledgements(&self.progress.lock());
        if group.leads() && self.is_withdrawn() {
            group.leader = None;
        }
        group
    }

    /// Who leads, as far as this one knows.
    pub async fn leader(&self) -> Option<ReplicaId> {
        self.raft.current_leader().await
    }

    /// The term that it is in.
    pub fn term(&self) -> u64 {
        use openraft::async_runtime::WatchReceiver;
        self.metrics.borrow_watched().current_term
    }

    /// Its id.
    pub const fn id(&self) -> ReplicaId {
        self.replica
    }

    /// What it stores.
    pub const fn role(&self) -> Role {
        self.role
    }

    /// The index of the last entry applied.
    pub fn applied(&self) -> Option<u64> {
        use openraft::async_runtime::WatchReceiver;
        self.metrics.borrow_watched().last_applied.map(|id| id.index)
    }

    /// The replica's state now, as it would be sent to another one.
    ///
    /// # Errors
    /// When nothing was applied yet, or it cannot be read.
    pub async fn take_snapshot(&self) -> Result<(Vote, SnapshotMeta, Snapshot), SnapshotError> {
        use openraft::async_runtime::WatchReceiver;
        let vote = self.metrics.borrow_watched().vote;
        let current = self.raft.get_snapshot().await.map_err(|source| SnapshotError::Group(Box::new(source)))?;
        match current.map(|current| current.snapshot) {
            Some(SnapshotData::Source(source)) => {
                let (meta, snapshot) = source.take_now().await?;
                Ok((vote, meta, snapshot))
            }
            Some(SnapshotData::Taken(_)) | None => Err(SnapshotError::Nothing { replica: self.replica }),
        }
    }

    // What other replicas say.

    /// Entries or a heartbeat of the leader.
    ///
    /// # Errors
    /// When this one has stopped, or needs a snapshot and has what is before the entries.
    pub async fn on_append_entries(
        &self,
        mut request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RefusalError> {
        request.leader_commit.take_if(|_| self.damage.is_frozen());
        let refused = || RefusalError::Stopped(RaftError::Fatal(Fatal::Stopped));
        if is_superseded(&request.vote, self.term()) {
            return Err(refused());
        }
        if !self.has_room_to_append(&request) {
            return Err(refused());
        }
        let has_failed = self.succession.fitness.has(Cause::DiskFailed);
        let waiting = has_failed.then(|| self.waiting_appends.try_acquire()).transpose();
        let _waiting = waiting.map_err(|_| refused())?;
        self.lease.grant(&request.vote);
        self.log.election.observe(&request.vote);
        let from_the_start = request.prev_log_id.is_none() && self.joins && self.applied().is_none();
        let admitted = if request.entries.is_empty() { None } else { self.append_gate.try_read().ok() };
        let is_held = || admitted.is_none() || self.has_full_frozen_log() || self.damage.holds_log();
        if !request.entries.is_empty() && (self.awaits_snapshot() || from_the_start || is_held()) {
            return Box::pin(self.without_entries(request)).await;
        }
        if !request.entries.is_empty() {
            self.wait_for_apply(payload_bytes(&request.entries)).await;
        }
        // Not later than the moment from which openraft waits anew before it stands for election.
        let came = Instant::now();
        let answer = self.follow(request).await?;
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            *self.heard.lock() = Instant::now();
            // Heartbeats overtake entries that wait for their sync.
            let mut followed = self.followed.lock();
            *followed = (*followed).max(Some(came));
        }
        Ok(answer)
    }

    /// The leader of a vote lives. Heeded by who follows it: whoever has seen a later vote does not any more.
    pub fn on_sign(&self, vote: &Vote) {
        use openraft::async_runtime::WatchReceiver;
        if self.metrics.borrow_watched().vote == *vote {
            let now = Instant::now();
            *self.heard.lock() = now;
            *self.followed.lock() = Some(now);
        }
    }

    /// It takes none of them, but says where its log does not reach to them: the leader looks farther back then, up to where it
    /// has only a snapshot to send. Of one that began later than this lost its data, nothing else brings one.
    async fn without_entries(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RefusalError> {
        match handover::append(&self.raft, &self.log, AppendEntriesRequest { entries: Vec::new(), ..request }).await? {
            AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_) => {
                Err(RefusalError::AwaitsSnapshot { replica: self.replica })
            }
            refused => Ok(refused),
        }
    }

    /// A snapshot has arrived.
    ///
    /// # Errors
    /// When it is a witness's and this one stores data, the log has passed it during a rebuild, or this one has stopped.
    pub async fn on_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, ProposeError> {
        if is_superseded(&vote, self.term()) {
            let reason = "the shard was recovered without the sender".to_owned();
            return Err(ProposeError::Membership { replica: self.replica, reason });
        }
        // Handed on it would end this replica: its state machine refuses it.
        if self.role == Role::Data && snapshot.role == Role::Witness {
            let reason = "a data replica cannot install a witness's snapshot, which has no data".to_owned();
            return Err(ProposeError::Membership { replica: self.replica, reason });
        }
        self.lease.grant(&vote);
        let snapshot = OpenraftSnapshot { meta, snapshot: SnapshotData::Taken(Box::new(snapshot)) };
        let rebuilding = if self.damage.holds_commit() { Some(self.append_gate.write().await) } else { None };
        let call = handover::prepare_install(&self.raft, &self.log, vote, snapshot.meta.last_log_id).await;
        let _call = call.map_err(|source| ProposeError::stopped(self.replica, source))?;
        if rebuilding.is_some() {
            self.check_covers_log(snapshot.meta.last_log_id).await?;
        }
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        let answer = installed.map_err(|source| ProposeError::stopped(self.replica, source))?;
        if self.role == Role::Data && !self.awaits_snapshot() {
            self.raft.runtime_config().elect(true);
        }
        Ok(answer)
    }

    /// Ends the replica's part; its log and state stay. Nothing more is applied or installed once this returns.
    pub async fn stop(&self) {
        self.revoke_lease();
        self.log.election.stop();
        // A call that never ends closes the fast path for good.
        self.log.tail.lock().begin_call();
        self.tasks.lock().abort_all();
        if let Some(reader) = &self.reader {
            reader.stop();
        }
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(replica = self.replica.0, %error, "a replica did not shut down cleanly");
        }
        // openraft does not wait for the state machine, which finishes what it has begun. The view ends with it.
        let mut view = self.view.clone();
        while view.changed().await.is_ok() {}
    }
}
