//! An in-memory Raft transport that counts messages, and injects partitions and delays.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use thermocline_engine::Engine;
use thermocline_shard::ReplicaId;
use thermocline_shard::fitness::Fitness;
use thermocline_shard::machine::Snapshot;
use thermocline_shard::raft::{Leases, Member, RaftReplica, SnapshotMeta, Transport, TransportError, TypeConfig, Vote};

use super::PATIENCE;

/// Who can be reached, and who cannot for a while.
#[derive(Clone, Default)]
pub(super) struct Switchboard {
    pub(super) replicas: Arc<Mutex<BTreeMap<ReplicaId, Arc<RaftReplica<Engine>>>>>,
    pub(super) cut: Arc<Mutex<BTreeSet<ReplicaId>>>,
    /// Who is heard, and hears nothing.
    pub(super) deaf: Arc<Mutex<BTreeSet<ReplicaId>>>,
    /// Of each message, one way.
    pub(super) delay: Arc<Mutex<Duration>>,
    /// What a message with entries takes beyond that.
    pub(super) delay_of_entries: Arc<Mutex<Duration>>,
    /// How often a leader was asked up to which entry a read has to see.
    pub(super) asked: Arc<AtomicU64>,
    /// Heartbeats that are acknowledged.
    pub(super) heartbeats: Arc<AtomicU64>,
    /// One-way heartbeats.
    pub(super) signs: Arc<AtomicU64>,
    /// Messages with entries.
    pub(super) appends: Arc<AtomicU64>,
    /// By receiver, the highest index of a `prev_log_id`.
    pub(super) previous: Arc<Mutex<BTreeMap<ReplicaId, u64>>>,
    /// What the clock by which states are old is ahead, in seconds.
    pub(super) ahead: Arc<AtomicU64>,
    /// So many seconds such an answer is on its way.
    pub(super) late: Arc<AtomicU64>,
    /// Of each replica's node.
    pub(super) fitness: Arc<Mutex<BTreeMap<ReplicaId, Fitness>>>,
    pub(super) leases: Leases,
}

/// The way from one replica to the others.
#[derive(Clone)]
pub(super) struct Line {
    pub(super) from: ReplicaId,
    pub(super) board: Switchboard,
}

impl Line {
    fn to(&self, to: ReplicaId) -> Result<Arc<RaftReplica<Engine>>, TransportError> {
        self.open_to(to).ok_or_else(|| TransportError::Unreachable { to, reason: "the line is cut".to_owned() })
    }

    fn open_to(&self, to: ReplicaId) -> Option<Arc<RaftReplica<Engine>>> {
        let cut = self.board.cut.lock().unwrap();
        let found = self.board.replicas.lock().unwrap().get(&to).cloned();
        found.filter(|_| !cut.contains(&self.from) && !cut.contains(&to))
    }

    async fn answered<T, E: std::fmt::Display>(
        &self,
        to: ReplicaId,
        within: Duration,
        answer: impl Future<Output = Result<T, E>>,
    ) -> Result<T, TransportError> {
        let delay = *self.board.delay.lock().unwrap();
        let is_deaf = |replica| self.board.deaf.lock().unwrap().contains(replica);
        let answer = async {
            tokio::time::sleep(delay).await;
            if is_deaf(&to) {
                std::future::pending::<()>().await;
            }
            let answer = answer.await;
            tokio::time::sleep(delay).await;
            if is_deaf(&self.from) {
                std::future::pending::<()>().await;
            }
            answer
        };
        match tokio::time::timeout(within, answer).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(TransportError::Unreachable { to, reason: error.to_string() }),
            Err(_) => Err(TransportError::Silent { to, after: within }),
        }
    }
}

impl Transport for Line {
    fn leases(&self) -> Option<Leases> {
        Some(self.board.leases.clone())
    }

    fn fitness(&self) -> Fitness {
        self.board.fitness.lock().unwrap().entry(self.from).or_default().clone()
    }

    async fn append_entries(
        &self,
        to: ReplicaId,
        _: Member,
        request: AppendEntriesRequest<TypeConfig>,
        within: Duration,
    ) -> Result<AppendEntriesResponse<TypeConfig>, TransportError> {
        self.board.appends.fetch_add(u64::from(!request.entries.is_empty()), Ordering::Relaxed);
        let replica = self.to(to)?;
        let index = request.prev_log_id.map_or(0, |id| id.index);
        self.board.previous.lock().unwrap().entry(to).and_modify(|most| *most = index.max(*most)).or_insert(index);
        self.board.heartbeats.fetch_add(u64::from(request.entries.is_empty()), Ordering::SeqCst);
        let delay = *self.board.delay_of_entries.lock().unwrap();
        let arrived = async {
            if !request.entries.is_empty() && !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            replica.on_append_entries(request).await
        };
        self.answered(to, within, arrived).await
    }

    fn sign(&self, to: ReplicaId, _: Member, vote: &Vote) -> bool {
        self.board.signs.fetch_add(1, Ordering::SeqCst);
        let (line, vote) = (self.clone(), *vote);
        tokio::spawn(async move {
            let delay = *line.board.delay.lock().unwrap();
            tokio::time::sleep(delay).await;
            let is_deaf = line.board.deaf.lock().unwrap().contains(&to);
            if let Some(replica) = line.open_to(to).filter(|_| !is_deaf) {
                replica.on_sign(&vote);
            }
        });
        true
    }

    async fn vote(
        &self,
        to: ReplicaId,
        _: Member,
        request: VoteRequest<TypeConfig>,
        pre: bool,
        within: Duration,
    ) -> Result<VoteResponse<TypeConfig>, TransportError> {
        let replica = self.to(to)?;
        self.answered(to, within, replica.on_vote(request, pre)).await
    }

    async fn read_index(&self, to: ReplicaId, _: Member, within: Duration) -> Result<u64, TransportError> {
        let replica = self.to(to)?;
        self.board.asked.fetch_add(1, Ordering::SeqCst);
        let answer = self.answered(to, within, replica.on_read_index()).await;
        self.board.ahead.fetch_add(self.board.late.load(Ordering::SeqCst), Ordering::SeqCst);
        answer
    }

    async fn transfer_leader(
        &self,
        to: ReplicaId,
        _: Member,
        request: TransferLeaderRequest<TypeConfig>,
        within: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, TransportError> {
        let replica = self.to(to)?;
        self.answered(to, within, replica.on_transfer_leader(request)).await
    }

    async fn snapshot(
        &self,
        to: ReplicaId,
        _: Member,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, TransportError> {
        let replica = self.to(to)?;
        let (snapshot, _folder) = crate::arrived(snapshot).await;
        self.answered(to, PATIENCE, replica.on_snapshot(vote, meta, snapshot)).await
    }
}
