//! What a node needs of the replicas that it hosts, however their groups agree.
//!
//! `host`, its jobs and the services above know a replica by [`Replica`] and start it by [`Consensus`], so that another consensus
//! can stand in the place of openraft, which is behind both (`raft`). Nothing here is a type of openraft. What replicas say to each
//! other is not here either: each consensus has messages of its own, and whoever carries them names it.
//!
//! What the rest of the crate builds on:
//!
//! - **One order.** All replicas of a shard apply the same entries in the same order, each once, and none that could still be undone.
//! - **What was agreed stays.** A command that [`propose`](Replica::propose) answered is durable on a quorum and applied
//!   here. One that was refused with [`ProposeError::NotLeader`] did nothing; after [`ProposeError::Stopped`], and where the
//!   caller stops waiting, it may be applied or not.
//! - **What is told without waiting may be over by then** (who leads, how far the log is): it says what is worth trying, and proves
//!   nothing.

mod raft;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::LogicalHash;
use tokio::sync::watch;

use crate::command::Command;
use crate::fitness::Fitness;
use crate::ledger::Ledger;
use crate::machine::{Applied, Snapshot};
use crate::raft::{
    GroupView, HashError, Member, ProposeError, ReadIndexError, Replaced, ReplicaPlace, ShardView, StartError,
};
use crate::{ReplicaId, Role};

/// A way to agree, with what carries its messages to other nodes: makes the replicas of one node.
pub trait Consensus<S>: Send + Sync + 'static {
    /// What it makes.
    type Replica: Replica;

    /// Opens a replica, from its log and state where it has some, and lets it take part in its group.
    ///
    /// # Errors
    /// When its log or its state cannot be read.
    fn start_replica(&self, place: ReplicaPlace<S>) -> impl Future<Output = Result<Self::Replica, StartError>> + Send;

    /// The fitness that its replicas act on. By default they act on none.
    fn fitness(&self) -> Fitness {
        Fitness::default()
    }
}

/// A member of a shard's group that runs on this node.
pub trait Replica: Send + Sync + 'static {
    /// By what a snapshot is known to be its group's, and how far it is. Only consensus looks inside.
    type Warrant: Send + 'static;
    /// What the sender of a snapshot is answered. Only consensus looks inside.
    type Promise: Send + 'static;

    /// Its id: it never changes, and is never another one's.
    fn id(&self) -> ReplicaId;

    /// What it stores.
    fn role(&self) -> Role;

    /// What the log has said so far of range and members, kept up to date. It changes after the entry is applied and before whoever
    /// proposed it is answered.
    fn view(&self) -> &watch::Receiver<Arc<ShardView>>;

    /// The group as this replica sees it now.
    fn group(&self) -> GroupView;

    /// Whether it believes to lead; cheaper than [`group`](Self::group).
    fn leads(&self) -> bool;

    /// Whether the members are changing, as far as it knows; cheaper than [`group`](Self::group).
    fn is_joint(&self) -> bool;

    /// How long ago a leader was heard, or this replica was started.
    fn heard_ago(&self) -> Duration;

    /// Whether what it stores is being replaced.
    fn replaced(&self) -> &Replaced;

    /// Begins the group, once and on one replica; the others join by hearing of it. Nothing where it has begun.
    ///
    /// # Errors
    /// When the members are not possible, or the replica has stopped.
    fn initialize(&self, members: BTreeMap<ReplicaId, Member>)
    -> impl Future<Output = Result<(), ProposeError>> + Send;

    /// Has the group agree on a command; what came of it, once it is durable on a quorum and applied here. Of several at once the
    /// order is not said.
    ///
    /// # Errors
    /// When another replica leads, or this one has stopped.
    fn propose(&self, command: &Command) -> impl Future<Output = Result<Applied, ProposeError>> + Send;

    /// As [`propose`](Self::propose); the index of the entry.
    ///
    /// # Errors
    /// As there.
    fn propose_at(&self, command: &Command) -> impl Future<Output = Result<u64, ProposeError>> + Send;

    /// As [`propose_at`](Self::propose_at), for an encoded list of operations. The default refuses them.
    ///
    /// # Errors
    /// As there.
    fn propose_operations(&self, _command: bytes::Bytes) -> impl Future<Output = Result<u64, ProposeError>> + Send {
        let reason = "its consensus does not support operations".to_owned();
        std::future::ready(Err(ProposeError::Membership { replica: self.id(), reason }))
    }

    /// The ledger of its state machine. The default stays empty.
    fn ledger(&self) -> Arc<Ledger> {
        Arc::default()
    }

    /// Waits until a read here sees everything that was acknowledged before this call, where this replica leads.
    ///
    /// # Errors
    /// When another replica leads, or this one has stopped.
    fn read_barrier(&self) -> impl Future<Output = Result<(), ProposeError>> + Send;

    /// Whether [`read_barrier`](Self::read_barrier) holds now, without a message or a wait. By default it never does.
    #[doc(hidden)]
    fn try_read_barrier(&self) -> bool {
        false
    }

    /// As [`read_barrier`](Self::read_barrier), of a replica that need not lead. Returns the moment before which nothing is missing.
    ///
    /// # Errors
    /// When no leader answers, or this one has no data or does not get what the leader has.
    fn follower_barrier(&self) -> impl Future<Output = Result<Duration, ReadIndexError>> + Send;

    /// Waits until a read here sees everything that was acknowledged longer than `most` before this call. Returns the moment before
    /// which nothing is missing.
    ///
    /// # Errors
    /// As [`follower_barrier`](Self::follower_barrier).
    fn fresh_within(&self, most: Duration) -> impl Future<Output = Result<Duration, ReadIndexError>> + Send;

    /// How long ago such a moment was, by the clock of these.
    fn since(&self, moment: Duration) -> Duration;

    /// What the shard held at an entry that asked for a hash, once that is applied and hashed.
    ///
    /// # Errors
    /// Where it could not be read, or was applied before the replica was opened: there will be none then.
    fn hash_at(&self, index: u64) -> impl Future<Output = Result<LogicalHash, HashError>> + Send;

    /// Adds a replica that does not vote. It is then sent what it lacks.
    ///
    /// # Errors
    /// When another replica leads, the members do not allow it, or this one has stopped.
    fn add_learner(&self, replica: ReplicaId, member: Member) -> impl Future<Output = Result<(), ProposeError>> + Send;

    /// Makes these the voters, if the members are still those that it was decided by ([`GroupView::members_changed_at`]); other
    /// voters leave. Where it was begun and not ended, whoever leads then asks for the same voters again.
    ///
    /// # Errors
    /// When another replica leads, the members have changed since, one of these is no learner yet, or this one has stopped.
    fn change_voters(
        &self,
        voters: Vec<ReplicaId>,
        members_changed_at: u64,
    ) -> impl Future<Output = Result<(), ProposeError>> + Send;

    /// Takes a replica that does not vote out of the group.
    ///
    /// # Errors
    /// When another replica leads, or this one has stopped.
    fn forget_learner(&self, replica: ReplicaId) -> impl Future<Output = Result<(), ProposeError>> + Send;

    /// The best of these replicas that can take over from this leader now.
    fn successor(&self, among: &[ReplicaId]) -> Option<ReplicaId> {
        let group = self.group();
        among.iter().copied().find(|replica| group.can_be_asked_to_lead(*replica))
    }

    /// Asks another replica to lead, and returns before it does. The shard serves nothing until then, so the target should be a
    /// [`successor`](Self::successor).
    ///
    /// # Errors
    /// When this one has stopped.
    fn transfer_to(&self, to: ReplicaId) -> impl Future<Output = Result<(), ProposeError>> + Send;

    /// Puts a snapshot that has arrived in the place of what the replica has, unless it has more.
    ///
    /// # Errors
    /// When it is a witness's and this one stores data, or this one has stopped.
    fn install(
        &self,
        warrant: Self::Warrant,
        snapshot: Snapshot,
    ) -> impl Future<Output = Result<Self::Promise, ProposeError>> + Send;

    /// Where it is sending another one a snapshot, the entry behind which that one will want the log.
    fn copies_to(&self, replica: ReplicaId) -> Option<u64>;

    /// Has a learner get its entries seldom and many at once, for as long as what this gives is there.
    fn at_leisure(&self, learner: ReplicaId) -> impl Send;

    /// Whether another one may be installing the snapshot that it was sent: it answers nothing meanwhile.
    fn may_install(&self, replica: ReplicaId) -> bool;

    /// The bytes of the log.
    fn log_bytes(&self) -> u64;

    /// The bytes of the log behind an entry.
    fn log_bytes_behind(&self, index: u64) -> u64;

    /// The last entry that the log no longer has.
    fn purged(&self) -> u64;

    /// Lets go of the log up to an entry, as far as what was applied is synced; otherwise has it synced. To be called until it has
    /// gone.
    ///
    /// # Errors
    /// When this one has stopped.
    fn let_go(&self, upto: u64) -> impl Future<Output = Result<(), ProposeError>> + Send;

    /// Makes sure that the log has lost its beginning, so that a replica that has nothing is sent a snapshot instead of the log:
    /// that could write keys which are another shard's by now.
    ///
    /// # Errors
    /// When this one has stopped.
    fn lose_beginning(&self) -> impl Future<Output = Result<(), ProposeError>> + Send;

    /// Ends the replica's part; its log and state stay. What is asked of it afterwards is answered as of one that has stopped.
    fn stop(&self) -> impl Future<Output = ()> + Send;
}
