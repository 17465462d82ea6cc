//! How replicas reach each other: openraft's calls over whatever carries messages between nodes.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyerror::AnyError;
use futures::Stream;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;

use super::append_timeout::AppendTimeout;
use super::leisure::Leisure;
use super::notices::{Awaited, with_fewer_notices};
use super::reversion::FollowerProgress;
use super::standby::{Backoff, SmallWrites, Standby};
use super::state_machine::SnapshotData;
use super::types::{Member, SnapshotMeta, TypeConfig, Vote, payload_bytes};
use crate::fitness::Fitness;
use crate::machine::{ShardStore, Snapshot};
use crate::operation::Outcome;
use crate::{ReplicaId, Role};

type Rpc = RPCError<TypeConfig>;
type OpenraftSnapshot<S> = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData<S>>;

/// A call that brought no answer. Whether it arrived is not known.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The node cannot be reached, or does not have the replica.
    #[error("{to} cannot be reached: {reason}")]
    Unreachable {
        /// Who was called.
        to: ReplicaId,
        /// Why.
        reason: String,
    },
    /// No answer came in time.
    #[error("{to} did not respond within {after:?}")]
    Silent {
        /// Who was called.
        to: ReplicaId,
        /// How long was waited.
        after: Duration,
    },
}

/// What carries messages to replicas on other nodes. Each call ends within the time given to it.
pub trait Transport: Clone + Send + Sync + 'static {
    /// Entries of the log, or none: a heartbeat.
    fn append_entries(
        &self,
        to: ReplicaId,
        member: Member,
        request: AppendEntriesRequest<TypeConfig>,
        within: Duration,
    ) -> impl Future<Output = Result<AppendEntriesResponse<TypeConfig>, TransportError>> + Send;

    /// Says that the leader of a vote lives, without waiting for anything: it is not answered and may be lost. `false` where that
    /// cannot be said; a heartbeat goes out instead.
    fn sign(&self, _to: ReplicaId, _member: Member, _vote: &Vote) -> bool {
        false
    }

    /// Tells a follower that it has lost entries which it acknowledged, without waiting for anything. It may be lost, and is repeated.
    fn fence(&self, _to: ReplicaId, _member: Member, _vote: &Vote) {}

    /// A candidate asks for a vote; with `pre`, whether it would get one.
    fn vote(
        &self,
        to: ReplicaId,
        member: Member,
        request: VoteRequest<TypeConfig>,
        pre: bool,
        within: Duration,
    ) -> impl Future<Output = Result<VoteResponse<TypeConfig>, TransportError>> + Send;

    /// Asks the leader up to which entry a read has to see ([`on_read_index`](super::RaftReplica::on_read_index)).
    fn read_index(
        &self,
        to: ReplicaId,
        member: Member,
        within: Duration,
    ) -> impl Future<Output = Result<u64, TransportError>> + Send;

    /// The leader asks the receiver to lead.
    fn transfer_leader(
        &self,
        to: ReplicaId,
        member: Member,
        request: TransferLeaderRequest<TypeConfig>,
        within: Duration,
    ) -> impl Future<Output = Result<TransferLeaderResponse<TypeConfig>, TransportError>> + Send;

    /// A replica's whole state. Resumed by the transport, and throttled; it takes as long as it takes.
    fn snapshot(
        &self,
        to: ReplicaId,
        member: Member,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: Snapshot,
    ) -> impl Future<Output = Result<SnapshotResponse<TypeConfig>, TransportError>> + Send;

    /// Requests the outcomes of a committed entry that this replica could not apply. By default there are none.
    fn outcomes(
        &self,
        _from: ReplicaId,
        _member: Member,
        _index: u64,
        _within: Duration,
    ) -> impl Future<Output = Option<Vec<Outcome>>> + Send {
        std::future::ready(None)
    }

    /// Whether all of a snapshot that is sent to a replica may be there already.
    fn may_have_arrived(&self, _: ReplicaId) -> bool {
        true
    }

    /// The fitness of this node, and of its peers as they report it over this transport. By default all are fit.
    fn fitness(&self) -> Fitness {
        Fitness::default()
    }

    /// Makes this node's replicas grant leader leases, which needs a running [`SteadyClock`](super::SteadyClock). By default they do not.
    #[doc(hidden)]
    fn leases(&self) -> Option<super::Leases> {
        None
    }
}

/// The snapshots that a replica sends.
#[derive(Debug, Default)]
pub struct Copying {
    /// By receiver, the number of the last one, and the entry that the receiver will be taken to have with it.
    to: Mutex<BTreeMap<ReplicaId, (u64, u64)>>,
    begun: AtomicU64,
}

impl Copying {
    /// The entry behind which a replica that is sent one will want the log.
    pub(super) fn from(&self, replica: ReplicaId) -> Option<u64> {
        self.to.lock().get(&replica).map(|(_, from)| *from)
    }

    /// One begins, with which a replica will be taken to have the log up to `from`; its number.
    fn begin(&self, replica: ReplicaId, from: u64) -> u64 {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        self.to.lock().insert(replica, (number, from));
        number
    }

    /// As [`begin`](Self::begin), until the guard is dropped.
    pub(super) fn track(self: &Arc<Self>, to: ReplicaId, from: u64) -> Sent {
        Sent { copying: Arc::clone(self), number: self.begin(to, from), to }
    }

    /// One has ended. The next one to the same replica may have begun.
    fn end(&self, replica: ReplicaId, number: u64) {
        let mut to = self.to.lock();
        if to.get(&replica).is_some_and(|(last, _)| *last == number) {
            to.remove(&replica);
        }
    }
}

/// Makes the connections of one replica's group.
pub struct Network<S, T> {
    transport: T,
    unheard: Arc<AtomicBool>,
    silent: Option<Arc<AtomicBool>>,
    copying: Arc<Copying>,
    leisure: Arc<Leisure>,
    standby: Option<Standby>,
    awaited: Option<Awaited>,
    /// Shared by all peers.
    progress: Option<Arc<Mutex<FollowerProgress>>>,
    store: std::marker::PhantomData<fn() -> S>,
}

/// What one replica says to another.
pub struct Peer<S, T> {
    to: ReplicaId,
    member: Member,
    transport: T,
    unheard: Arc<AtomicBool>,
    silent: Option<Arc<AtomicBool>>,
    copying: Arc<Copying>,
    leisure: Arc<Leisure>,
    awaited: Awaited,
    progress: Arc<Mutex<FollowerProgress>>,
    /// Set if the peer is a witness.
    standby: Option<Standby>,
    backoff: Backoff,
    timeout: AppendTimeout,
    store: std::marker::PhantomData<fn() -> S>,
}

impl<S, T> Network<S, T> {
    /// Connections over a transport. While no quorum answers the
    /// replica, `unheard`, it sends no entries. `copying` tells who is being sent a snapshot, `leisure` who is in no hurry.
    pub const fn new(transport: T, unheard: Arc<AtomicBool>, copying: Arc<Copying>, leisure: Arc<Leisure>) -> Self {
        Self {
            transport,
            unheard,
            silent: None,
            copying,
            leisure,
            standby: None,
            awaited: None,
            progress: None,
            store: std::marker::PhantomData,
        }
    }

    /// Sends no heartbeats while `silent` is set, including those that openraft starts for reads.
    pub(super) fn silenced_by(self, silent: Arc<AtomicBool>) -> Self {
        Self { silent: Some(silent), ..self }
    }

    /// Sends the commit index at once while follower reads wait for it.
    pub(super) fn hurried_by(self, awaited: Awaited) -> Self {
        Self { awaited: Some(awaited), ..self }
    }

    /// Records the followers' acknowledgements in `progress`.
    pub(super) fn recording(self, progress: Arc<Mutex<FollowerProgress>>) -> Self {
        Self { progress: Some(progress), ..self }
    }

    /// Sends fewer messages to a witness that commits and reads do not wait for.
    pub(super) fn sparing_witnesses(self, standby: Standby) -> Self {
        Self { standby: Some(standby), ..self }
    }
}

impl<S: ShardStore, T: Transport> RaftNetworkFactory<TypeConfig> for Network<S, T> {
    type Network = Peer<S, T>;

    async fn new_client(&mut self, to: ReplicaId, member: &Member) -> Peer<S, T> {
        let transport = self.transport.clone();
        let (unheard, copying) = (Arc::clone(&self.unheard), Arc::clone(&self.copying));
        let (leisure, silent) = (Arc::clone(&self.leisure), self.silent.clone());
        let standby = self.standby.clone().filter(|_| member.role == Role::Witness);
        Peer {
            to,
            member: *member,
            transport,
            unheard,
            silent,
            copying,
            leisure,
            standby,
            backoff: Backoff::default(),
            timeout: AppendTimeout::default(),
            awaited: self.awaited.clone().filter(|_| member.role == Role::Data).unwrap_or_default(),
            progress: Arc::clone(self.progress.get_or_insert_default()),
            store: std::marker::PhantomData,
        }
    }
}

fn unreachable(error: impl std::error::Error + 'static) -> Unreachable<TypeConfig> {
    Unreachable::new(&AnyError::new(&error))
}

impl<S: ShardStore, T: Transport> RaftNetworkV2<TypeConfig> for Peer<S, T> {
    type SnapshotData = SnapshotData<S>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, Rpc> {
        let held = if request.entries.is_empty() { self.silent.as_ref() } else { Some(&self.unheard) };
        if held.is_some_and(|held| held.load(Ordering::Relaxed)) {
            let reason = "this leader has lost contact with its quorum and has stopped sending".to_owned();
            return Err(unreachable(TransportError::Unreachable { to: self.to, reason }).into());
        }
        let (entries, bytes) = (request.entries.len(), payload_bytes(&request.entries));
        let within = self.timeout.of(option.hard_ttl(), bytes);
        let small = self.standby.as_ref().and_then(|_| SmallWrites::of(&request.entries));
        let (vote, previous) = (request.vote, request.prev_log_id.map(|id| id.index));
        let last = request.entries.last().map(|entry| entry.log_id.index).or(previous);
        let must_match = previous.is_some_and(|index| self.progress.lock().has_acknowledged(vote, self.to, index));
        let sent_at = tokio::time::Instant::now();
        let call = std::pin::pin!(self.transport.append_entries(self.to, self.member, request, within));
        let answer = match &mut self.standby {
            Some(standby) => standby.hedge.send(entries, call).await,
            None => call.await,
        };
        self.timeout.record(sent_at.elapsed());
        match (&answer, last) {
            (Ok(AppendEntriesResponse::Success), Some(last)) => self.progress.lock().record(vote, self.to, last),
            // openraft must not see this response: it would count the follower as a part of its quorum.
            (Ok(AppendEntriesResponse::Conflict), _) if must_match => {
                self.transport.fence(self.to, self.member, &vote);
                let reason = "its log lacks entries that it has acknowledged, so its node must be replaced".to_owned();
                return Err(unreachable(TransportError::Unreachable { to: self.to, reason }).into());
            }
            _ => {}
        }
        // openraft makes the next request when it has this answer, of all that has gathered by then.
        if let Some(pause) = self.leisure.pause_after(self.to, entries, bytes) {
            tokio::time::sleep(pause).await;
        } else if let (Some(standby), Some(sent), true) = (&self.standby, small, answer.is_ok()) {
            self.backoff.note_response(sent_at.elapsed());
            standby.committed.pause_after(sent, &mut self.backoff, &standby.steady).await;
        }
        answer.map_err(|error| unreachable(error).into())
    }

    // A request is sent when the one before was answered. With several on their way one may overtake another, over a connection that
    // is made anew at the latest; the follower then refuses it for the gap before it, and the leader, which hears of the gap after it
    // heard of the entries, takes its follower's log for lost and ends.
    fn stream_append<'s, R>(
        &'s mut self,
        requests: R,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, Rpc>>, Rpc>>
    where
        R: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let requests = with_fewer_notices(requests, self.awaited.clone());
        stream_append_sequential(self, Box::pin(requests), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Rpc> {
        let answer = self.transport.vote(self.to, self.member, request, false, option.hard_ttl()).await;
        answer.map_err(|error| unreachable(error).into())
    }

    // Without this a pre-vote counts as granted by everybody, and one that was cut off would end the leader's term when it
    // comes back.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Rpc> {
        let answer = self.transport.vote(self.to, self.member, request, true, option.hard_ttl()).await;
        answer.map_err(|error| unreachable(error).into())
    }

    // Without this a transfer waits for an election.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Rpc> {
        let answer = self.transport.transfer_leader(self.to, self.member, request, option.hard_ttl()).await;
        answer.map_err(|error| unreachable(error).into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: OpenraftSnapshot<S>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let from = snapshot.meta.last_log_id.as_ref().map_or(0, |id| id.index);
        let SnapshotData::Source(source) = snapshot.snapshot else {
            let received = std::io::Error::other("a received snapshot cannot be forwarded");
            return Err(unreachable(received).into());
        };
        // What it gets is newer, but openraft sends it entries from here on.
        let _ends = self.copying.track(self.to, from);
        let sent = async {
            // Of now, not of when openraft asked: the receiver is told what it really gets.
            let (meta, taken) = source.take_now().await.map_err(unreachable)?;
            let sent = self.transport.snapshot(self.to, self.member, vote, meta, taken).await;
            if sent.as_ref().is_ok_and(|response| response.vote == vote) {
                self.progress.lock().record(vote, self.to, from);
            }
            sent.map_err(|error| StreamingError::from(unreachable(error)))
        };
        tokio::select! {
            sent = sent => sent,
            closed = cancel => Err(closed.into()),
        }
    }
}

/// A snapshot that is being sent: until it was, or nobody waits for it any more.
pub(super) struct Sent {
    copying: Arc<Copying>,
    number: u64,
    to: ReplicaId,
}

impl Drop for Sent {
    fn drop(&mut self) {
        self.copying.end(self.to, self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_ends_late_is_not_taken_for_the_next_one_to_the_same_replica() {
        let (copying, to) = (Copying::default(), ReplicaId(7));
        let (first, second) = (copying.begin(to, 5), copying.begin(to, 9));
        copying.end(to, first);
        assert_eq!(copying.from(to), Some(9));
        copying.end(to, second);
        assert_eq!(copying.from(to), None);
    }
}
