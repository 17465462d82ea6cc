//! What the host knows of a replica, by Raft: each method of the trait is the replica's own of the same name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::LogicalHash;
use tokio::sync::watch;

use crate::command::Command;
use crate::fitness::Fitness;
use crate::ledger::Ledger;
use crate::machine::{Applied, ShardStore, Snapshot};
use crate::raft::{
    EncodedCommand, GroupView, HashError, Member, ProposeError, RaftReplica, ReadIndexError, Replaced, ReplicaPlace,
    ShardView, SnapshotMeta, StartError, Transport, Vote,
};
use crate::{Consensus, Replica, ReplicaId, Role};

/// Whoever carries Raft's messages has replicas that agree by Raft.
impl<S: ShardStore, T: Transport> Consensus<S> for T {
    type Replica = RaftReplica<S>;

    async fn start_replica(&self, place: ReplicaPlace<S>) -> Result<RaftReplica<S>, StartError> {
        RaftReplica::start(place, self.clone()).await
    }

    fn fitness(&self) -> Fitness {
        Transport::fitness(self)
    }
}

// A method that is called here is the replica's own: those go before a trait's.
impl<S: ShardStore> Replica for RaftReplica<S> {
    type Warrant = (Vote, SnapshotMeta);
    type Promise = Vote;

    fn id(&self) -> ReplicaId {
        self.id()
    }

    fn role(&self) -> Role {
        self.role()
    }

    fn view(&self) -> &watch::Receiver<Arc<ShardView>> {
        self.view()
    }

    fn group(&self) -> GroupView {
        self.group()
    }

    fn leads(&self) -> bool {
        self.leads()
    }

    fn is_joint(&self) -> bool {
        self.is_joint()
    }

    fn heard_ago(&self) -> Duration {
        self.heard_ago()
    }

    fn replaced(&self) -> &Replaced {
        self.replaced()
    }

    async fn initialize(&self, members: BTreeMap<ReplicaId, Member>) -> Result<(), ProposeError> {
        self.initialize(members).await
    }

    async fn propose(&self, command: &Command) -> Result<Applied, ProposeError> {
        self.propose(command).await
    }

    async fn propose_at(&self, command: &Command) -> Result<u64, ProposeError> {
        self.propose_at(command).await
    }

    async fn propose_operations(&self, command: bytes::Bytes) -> Result<u64, ProposeError> {
        self.write(EncodedCommand(command)).await.map(|response| response.log_id.index)
    }

    fn ledger(&self) -> Arc<Ledger> {
        Arc::clone(&self.ledger)
    }

    async fn read_barrier(&self) -> Result<(), ProposeError> {
        self.read_barrier().await
    }

    fn try_read_barrier(&self) -> bool {
        self.try_read_barrier()
    }

    async fn follower_barrier(&self) -> Result<Duration, ReadIndexError> {
        self.follower_barrier().await
    }

    async fn fresh_within(&self, most: Duration) -> Result<Duration, ReadIndexError> {
        self.fresh_within(most).await
    }

    fn since(&self, moment: Duration) -> Duration {
        self.since(moment)
    }

    async fn hash_at(&self, index: u64) -> Result<LogicalHash, HashError> {
        self.hash_at(index).await
    }

    async fn add_learner(&self, replica: ReplicaId, member: Member) -> Result<(), ProposeError> {
        self.add_learner(replica, member).await
    }

    async fn change_voters(&self, voters: Vec<ReplicaId>, members_changed_at: u64) -> Result<(), ProposeError> {
        self.change_voters(voters, members_changed_at).await
    }

    async fn forget_learner(&self, replica: ReplicaId) -> Result<(), ProposeError> {
        self.forget_learner(replica).await
    }

    fn successor(&self, among: &[ReplicaId]) -> Option<ReplicaId> {
        self.successor(among)
    }

    async fn transfer_to(&self, to: ReplicaId) -> Result<(), ProposeError> {
        self.transfer_to(to).await
    }

    async fn install(&self, (vote, meta): (Vote, SnapshotMeta), snapshot: Snapshot) -> Result<Vote, ProposeError> {
        Ok(self.on_snapshot(vote, meta, snapshot).await?.vote)
    }

    fn copies_to(&self, replica: ReplicaId) -> Option<u64> {
        self.copies_to(replica)
    }

    fn at_leisure(&self, learner: ReplicaId) -> impl Send {
        self.at_leisure(learner)
    }

    fn may_install(&self, replica: ReplicaId) -> bool {
        self.may_install(replica)
    }

    fn log_bytes(&self) -> u64 {
        self.log_bytes()
    }

    fn log_bytes_behind(&self, index: u64) -> u64 {
        self.log_bytes_behind(index)
    }

    fn purged(&self) -> u64 {
        self.purged()
    }

    async fn let_go(&self, upto: u64) -> Result<(), ProposeError> {
        self.let_go(upto).await
    }

    async fn lose_beginning(&self) -> Result<(), ProposeError> {
        self.lose_beginning().await
    }

    async fn stop(&self) {
        self.stop().await;
    }
}
