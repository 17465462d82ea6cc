//! Groups of three in this process, over direct calls. Their logs and data are in memory, and nothing waits for a device.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::{Mutex, RwLock};
use thermocline_engine::log::{Purged, StateKey};
use thermocline_engine::{KeyRange, Mutation};
use thermocline_shard::command::{Command, Write};
use thermocline_shard::host::{Proposer, Waiter};
use thermocline_shard::machine::{Answer, MemoryStore, Snapshot};
use thermocline_shard::raft::{
    Durable, Logs, Member, Pace, RaftReplica, ReplicaPlace, SnapshotMeta, Transport, TransportError, TypeConfig, Vote,
};
use thermocline_shard::session::{ClientId, RequestId};
use thermocline_shard::{Epoch, NodeId, ReplicaId, Role, ShardDescriptor, ShardId};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::{Settings, Used};
use crate::profile::sampled;
use crate::report::Report;

const ROLES: [Role; 3] = [Role::Data, Role::Data, Role::Witness];
const VALUE_BYTES: usize = 256;
/// Keys of a writer.
const KEYS: u64 = 100;
const PATIENCE: Duration = Duration::from_secs(60);

type Replica = Arc<RaftReplica<MemoryStore>>;

/// The replicas, by which they reach each other.
#[derive(Clone, Default)]
struct Board(Arc<RwLock<BTreeMap<ReplicaId, Replica>>>);

/// The log of one replica, durable at once.
#[derive(Default)]
struct MemoryLog(Mutex<Held>);

#[derive(Default)]
struct Held {
    entries: BTreeMap<u64, Bytes>,
    purged: Option<Purged>,
    states: BTreeMap<StateKey, Bytes>,
}

/// Measures the processor time of a write.
pub async fn measure(report: &mut Report, settings: &Settings, length: Duration, rounds: usize) -> anyhow::Result<()> {
    let board = Board::default();
    let mut leaders = Vec::new();
    for shard in 0..u64::from(settings.shards) {
        leaders.push(begin(&board, shard).await?);
    }
    let mut costs = Vec::new();
    for round in 0..rounds {
        let (written, stop) = (Arc::<AtomicU64>::default(), watch::Sender::new(false));
        let mut writers = JoinSet::new();
        for leader in &leaders {
            let rate = watch::Sender::new(None).subscribe();
            let proposer = Arc::new(Proposer::start(Arc::clone(leader), rate));
            for number in 0..settings.writers as u64 {
                // Numbers begin anew in each round, and so they need other clients.
                let client = ClientId((u128::from(number) << 64 | round as u128).to_be_bytes());
                writers.spawn(write(Arc::clone(&proposer), client, Arc::clone(&written), stop.subscribe()));
            }
        }
        tokio::time::sleep(length / 5).await;
        let (before, used) = (written.load(Ordering::Relaxed), Used::by("self")?);
        match &settings.profile {
            Some(file) => sampled(file, length, async { Ok(()) }).await?,
            None => tokio::time::sleep(length).await,
        }
        let count = written.load(Ordering::Relaxed) - before;
        costs.push((Used::by("self")?.micros - used.micros) / count.max(1) as f64);
        stop.send_replace(true);
        while let Some(ended) = writers.join_next().await {
            ended.context("a writer stopped")??;
        }
        eprintln!("{count} writes in {length:?}");
    }
    let replicas = std::mem::take(&mut *board.0.write());
    for replica in replicas.into_values() {
        replica.stop().await;
    }
    let name = format!(
        "processor time of consensus for a write of {VALUE_BYTES} B, its three replicas together, in memory, {} shards x {} writes under way",
        settings.shards, settings.writers
    );
    report.single(&name, "us", &costs, "<= 10 us", |cost| cost <= 10.0);
    Ok(())
}

/// Begins a shard; who leads it.
async fn begin(board: &Board, shard: u64) -> anyhow::Result<Replica> {
    let member = |number: usize| Member { node: NodeId(number as u64 + 1), role: ROLES[number] };
    let id = |number: usize| ReplicaId(shard * 3 + number as u64 + 1);
    for (number, role) in ROLES.into_iter().enumerate() {
        let place = ReplicaPlace {
            replica: id(number),
            role,
            store: Arc::new(MemoryStore::default()),
            logs: Arc::new(MemoryLog::default()),
            staging: std::env::temp_dir(),
            pace: Pace::default(),
            news: mpsc::unbounded_channel().0,
            joins: false,
            steady: Arc::new(|| Duration::ZERO),
        };
        let replica = RaftReplica::start(place, board.clone()).await.context("start a replica")?;
        board.0.write().insert(id(number), Arc::new(replica));
    }
    let first = board.replica(id(0))?;
    first.initialize((0..ROLES.len()).map(|number| (id(number), member(number))).collect()).await?;
    let descriptor =
        ShardDescriptor { shard: ShardId(shard), range: KeyRange::all(), epoch: Epoch(1), version_base: 0 };
    let begun = Instant::now();
    while begun.elapsed() < PATIENCE {
        for number in 0..2 {
            let replica = board.replica(id(number))?;
            if replica.leads() && replica.propose(&Command::Begin(descriptor.clone())).await.is_ok() {
                return Ok(replica);
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    bail!("nobody leads shard {shard} after {PATIENCE:?}")
}

/// Writes one after the other until it is told to stop.
async fn write(
    proposer: Arc<Proposer>,
    client: ClientId,
    written: Arc<AtomicU64>,
    stop: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
    for sequence in 1.. {
        if *stop.borrow() {
            break;
        }
        let key = Bytes::from([&client.0[..], &(sequence % KEYS).to_be_bytes()].concat());
        let mutations = vec![Mutation::Put { key, value: value.clone() }];
        let request = Some(RequestId { client, sequence, retry: false });
        let write = Write { request, epoch: Epoch(1), conditions: Vec::new(), mutations };
        let (told, mut outcome) = mpsc::channel(1);
        proposer.write(vec![(write, Waiter { number: 0, told, until: None })]);
        match outcome.recv().await {
            Some((_, Ok(Answer::Written { .. }))) => written.fetch_add(1, Ordering::Relaxed),
            other => bail!("a write was not acknowledged: {other:?}"),
        };
    }
    Ok(())
}

impl Board {
    fn replica(&self, replica: ReplicaId) -> Result<Replica, TransportError> {
        let gone = || TransportError::Unreachable { to: replica, reason: "it has not begun".to_owned() };
        self.0.read().get(&replica).cloned().ok_or_else(gone)
    }
}

fn refused(to: ReplicaId) -> impl Fn(&dyn std::error::Error) -> TransportError {
    move |error| TransportError::Unreachable { to, reason: error.to_string() }
}

impl Transport for Board {
    async fn append_entries(
        &self,
        to: ReplicaId,
        _: Member,
        request: AppendEntriesRequest<TypeConfig>,
        _: Duration,
    ) -> Result<AppendEntriesResponse<TypeConfig>, TransportError> {
        self.replica(to)?.on_append_entries(request).await.map_err(|error| refused(to)(&error))
    }

    fn sign(&self, to: ReplicaId, _: Member, vote: &Vote) -> bool {
        self.replica(to).is_ok_and(|replica| {
            replica.on_sign(vote);
            true
        })
    }

    async fn vote(
        &self,
        to: ReplicaId,
        _: Member,
        request: VoteRequest<TypeConfig>,
        pre: bool,
        _: Duration,
    ) -> Result<VoteResponse<TypeConfig>, TransportError> {
        self.replica(to)?.on_vote(request, pre).await.map_err(|error| refused(to)(&error))
    }

    async fn read_index(&self, to: ReplicaId, _: Member, _: Duration) -> Result<u64, TransportError> {
        self.replica(to)?.on_read_index().await.map_err(|error| refused(to)(&error))
    }

    async fn transfer_leader(
        &self,
        to: ReplicaId,
        _: Member,
        request: TransferLeaderRequest<TypeConfig>,
        _: Duration,
    ) -> Result<TransferLeaderResponse<TypeConfig>, TransportError> {
        self.replica(to)?.on_transfer_leader(request).await.map_err(|error| refused(to)(&error))
    }

    async fn snapshot(
        &self,
        to: ReplicaId,
        _: Member,
        vote: Vote,
        meta: SnapshotMeta,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, TransportError> {
        self.replica(to)?.on_snapshot(vote, meta, snapshot).await.map_err(|error| refused(to)(&error))
    }
}

impl Logs for MemoryLog {
    fn waits(&self) -> bool {
        false
    }

    fn append(&self, _: ReplicaId, entries: Vec<(u64, Bytes)>, done: Durable) {
        self.0.lock().entries.extend(entries);
        done(Ok(()));
    }

    fn truncate_from(&self, _: ReplicaId, index: u64, done: Durable) {
        drop(self.0.lock().entries.split_off(&index));
        done(Ok(()));
    }

    fn purge_to(&self, _: ReplicaId, index: u64, mark: Bytes, done: Durable) {
        let mut held = self.0.lock();
        held.entries = held.entries.split_off(&(index + 1));
        held.purged = Some(Purged { index, mark });
        drop(held);
        done(Ok(()));
    }

    fn save_state(&self, _: ReplicaId, key: StateKey, value: Bytes, done: Durable) {
        self.0.lock().states.insert(key, value);
        done(Ok(()));
    }

    fn remove(&self, _: ReplicaId, done: Durable) {
        *self.0.lock() = Held::default();
        done(Ok(()));
    }

    fn read(&self, _: ReplicaId, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<(u64, Bytes)>> {
        let mut bytes = 0;
        let held = self.0.lock();
        let some = held.entries.range(range).take_while(|(_, entry)| {
            let is_first = bytes == 0;
            bytes += entry.len();
            is_first || bytes <= max_bytes
        });
        Ok(some.map(|(index, entry)| (*index, entry.clone())).collect())
    }

    fn first_index(&self, _: ReplicaId) -> Option<u64> {
        self.0.lock().entries.first_key_value().map(|(index, _)| *index)
    }

    fn last_index(&self, _: ReplicaId) -> Option<u64> {
        self.0.lock().entries.last_key_value().map(|(index, _)| *index)
    }

    fn purged(&self, _: ReplicaId) -> Option<Purged> {
        self.0.lock().purged.clone()
    }

    fn read_state(&self, _: ReplicaId, key: StateKey) -> Option<Bytes> {
        self.0.lock().states.get(&key).cloned()
    }
}
