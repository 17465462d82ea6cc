//! One node with real shards, and no peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use thermocline_engine::log::{LogOptions, LogStore};
use thermocline_engine::{Engine, EngineOptions, Environment, KeyRange, Medium, TierSpec};
use thermocline_proto::v1::ShardRoute;
use thermocline_shard::clock::Time;
use thermocline_shard::command::{Command, Split};
use thermocline_shard::evaluation::RecordReader;
use thermocline_shard::host::{Host, HostPlace, LogBounds, Resident};
use thermocline_shard::machine::Snapshot;
use thermocline_shard::operation::{Outcome, span_of};
use thermocline_shard::raft::{Member, Pace, SnapshotMeta, Transport, TransportError, TypeConfig, Vote};
use thermocline_shard::{Epoch, NodeId, ReplicaId, ShardDescriptor, ShardId};
use tokio::time::Instant;

use crate::admission::{AdmissionPool, Limits};
use crate::environment::{Feature, Node, Peers, Topology};
use crate::prefixes::PrefixMap;
use crate::restore_fence::RestoreFence;
use crate::{Call, Context, ErrorKind, KvError, Reader, Result, Store};

pub(super) struct Cluster {
    host: Arc<Host<Engine, NoPeers>>,
    restore_fence: RestoreFence,
    prefixes: ArcSwap<PrefixMap>,
    /// The keys and queries that its shards have been asked for.
    pub(super) reads: AtomicU64,
    _directory: tempfile::TempDir,
}

impl Cluster {
    pub(super) async fn start(boundaries: &[&'static str]) -> Arc<Self> {
        let (directory, started) = (tempfile::tempdir().unwrap(), Instant::now());
        let mut tier = TierSpec::new("hot", 0, Medium::Nvme, directory.path().join("hot"), 1 << 30);
        tier.settings.reserve_bytes = 1 << 20;
        let place = HostPlace {
            node: NodeId(1),
            store: Arc::new(Engine::open(EngineOptions::new(vec![tier], 128 << 20), Environment::system(1)).unwrap()),
            logs: Arc::new(LogStore::open(directory.path().join("log"), LogOptions::default()).unwrap()),
            staging: directory.path().join("staging"),
            pace: Pace::default(),
            log_bounds: LogBounds::default(),
            clock: Arc::new(|| UNIX_EPOCH.elapsed().unwrap().as_millis() as u64),
            steady: Arc::new(move || started.elapsed()),
        };
        let host = Host::open(place, NoPeers).await.unwrap();
        let whole = ShardDescriptor { shard: ShardId(10), range: KeyRange::all(), epoch: Epoch(1), version_base: 0 };
        host.begin(ReplicaId(10), whole).await.unwrap();
        let cluster = Arc::new(Self {
            host,
            restore_fence: RestoreFence::default(),
            prefixes: ArcSwap::default(),
            reads: AtomicU64::new(0),
            _directory: directory,
        });
        tokio::spawn(Arc::new(cluster.store()).resolve_transactions());
        cluster.route(b"").await.unwrap();
        for boundary in boundaries {
            cluster.split(boundary).await;
        }
        cluster
    }

    /// Each store has its own coordinator, as each node would.
    pub(super) fn store(self: &Arc<Self>) -> Store {
        let pool = AdmissionPool::for_any_message(Limits { running: 8, waiting: 1024, bytes: 16 << 20 });
        Store::new(self.clone(), self.clone(), Arc::new(NoPeers), Reader::new(Engine::clone(self.host.store()), pool))
    }

    pub(super) async fn split(self: &Arc<Self>, at: &'static str) {
        let (left, id) = (self.host.owner(at.as_bytes()).unwrap(), 10 + self.host.all().len() as u64);
        let replicas = [(left.replica().id(), ReplicaId(id))].into();
        let split = Split { at: at.into(), epoch: left.descriptor().unwrap().epoch, right: ShardId(id), replicas };
        left.replica().propose(&Command::Split(split)).await.unwrap();
        // The read waits for the new shard's leader.
        self.store().get(Bytes::from(at)).await.unwrap();
        assert_eq!(self.host.owner(at.as_bytes()).unwrap().shard(), ShardId(id));
    }

    pub(super) async fn stop(&self) {
        self.host.stop().await;
    }
}

impl Topology for Cluster {
    fn me(&self) -> NodeId {
        self.host.node()
    }

    fn resident(&self, key: &[u8]) -> Option<Arc<Resident<Engine>>> {
        self.host.owner(key)
    }

    fn resident_of(&self, shard: ShardId) -> Option<Arc<Resident<Engine>>> {
        self.host.of_shard(shard)
    }

    fn residents(&self) -> Vec<Arc<Resident<Engine>>> {
        self.host.all()
    }

    fn local_route(&self, key: &[u8]) -> Option<ShardRoute> {
        let ShardDescriptor { shard, range, epoch, .. } = self.host.owner(key)?.descriptor()?;
        let span = span_of(&range);
        Some(ShardRoute { shard: shard.0, epoch: epoch.0, start: span.start, end: span.end, ..ShardRoute::default() })
    }

    fn cached_route(&self, _: &[u8]) -> Option<ShardRoute> {
        None
    }

    fn route<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<ShardRoute>> {
        Box::pin(async {
            // The shard index has no gaps, whereas a replica opens only after its split.
            loop {
                match self.local_route(key) {
                    Some(route) => return Ok(route),
                    None => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        })
    }

    fn indexed_route<'a>(&'a self, _: &'a [u8]) -> BoxFuture<'a, Option<ShardRoute>> {
        Box::pin(async { None })
    }

    fn forget_route(&self, _: &[u8]) {}
}

impl Node for Cluster {
    fn incarnation(&self) -> u64 {
        7
    }

    fn new_session_id(&self) -> u64 {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        NEXT.fetch_add(1, Ordering::Relaxed)
    }

    fn memory_limit(&self) -> u64 {
        512 << 20
    }

    fn require(&self, _: Feature) -> Result<()> {
        Ok(())
    }

    fn evaluate_with(&self, reader: Arc<dyn RecordReader>) {
        self.host.evaluate_with(reader);
    }

    fn prefixes(&self) -> &ArcSwap<PrefixMap> {
        &self.prefixes
    }

    fn restore_fence(&self) -> &RestoreFence {
        &self.restore_fence
    }

    fn time(&self) -> Time {
        let now_ms = self.host.now_millis();
        Time { earliest_ms: now_ms, latest_ms: now_ms, past_ms: now_ms }
    }

    fn has_time(&self) -> bool {
        true
    }

    fn await_time(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn full_device(&self) -> Option<String> {
        None
    }

    fn fail_over(&self, _: &Resident<Engine>, _: &KvError) -> bool {
        false
    }

    fn count_spilled_read(&self, _: ShardId) {}

    fn count(&self, _: ShardId, writes: bool, _: &Context, keys: &mut dyn Iterator<Item = &[u8]>) {
        self.reads.fetch_add(if writes { 0 } else { keys.count() as u64 }, Ordering::Relaxed);
    }
}

#[derive(Clone)]
struct NoPeers;

impl Peers for NoPeers {
    fn call<'a>(&'a self, _: NodeId, _: &'a Context, _: &'a Call, _: Instant) -> BoxFuture<'a, Result<Outcome>> {
        Box::pin(async { Err(ErrorKind::Unreachable.error("there are no peers")) })
    }

    fn ping(&self, _: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}

type Sent<T> = Result<T, TransportError>;

fn unreachable<T>(to: ReplicaId) -> Sent<T> {
    Err(TransportError::Unreachable { to, reason: "there are no peers".to_owned() })
}

impl Transport for NoPeers {
    async fn append_entries(
        &self,
        to: ReplicaId,
        _: Member,
        _: AppendEntriesRequest<TypeConfig>,
        _: Duration,
    ) -> Sent<AppendEntriesResponse<TypeConfig>> {
        unreachable(to)
    }

    async fn vote(
        &self,
        to: ReplicaId,
        _: Member,
        _: VoteRequest<TypeConfig>,
        _: bool,
        _: Duration,
    ) -> Sent<VoteResponse<TypeConfig>> {
        unreachable(to)
    }

    async fn read_index(&self, to: ReplicaId, _: Member, _: Duration) -> Sent<u64> {
        unreachable(to)
    }

    async fn transfer_leader(
        &self,
        to: ReplicaId,
        _: Member,
        _: TransferLeaderRequest<TypeConfig>,
        _: Duration,
    ) -> Sent<TransferLeaderResponse<TypeConfig>> {
        unreachable(to)
    }

    async fn snapshot(
        &self,
        to: ReplicaId,
        _: Member,
        _: Vote,
        _: SnapshotMeta,
        _: Snapshot,
    ) -> Sent<SnapshotResponse<TypeConfig>> {
        unreachable(to)
    }
}
