//! Replicas of one group in one process.

mod switchboard;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use thermocline_engine::log::{BatchFacts, Fault, LogOptions, LogStore};
use thermocline_engine::{Engine, EngineOptions, Environment, KeyRange, LogicalHash, Medium, Mutation, TierSpec};
use thermocline_harness::eventually;
use thermocline_shard::command::{Command, Write, Writes};
use thermocline_shard::fitness::Fitness;
use thermocline_shard::machine::{Answer, Applied, ShardStore, Snapshot};
use thermocline_shard::raft::{Leases, Member, Pace, RaftReplica, ReplicaPlace, SnapshotMeta, SteadyClock, Vote};
use thermocline_shard::session::{ClientId, RequestId};
use thermocline_shard::{Epoch, NodeId, ReplicaId, Role, ShardDescriptor, ShardId};

use self::switchboard::{Line, Switchboard};

/// Nothing here takes as long on the slowest machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// The device under a replica's log.
#[derive(Default)]
struct Disk {
    is_stalled: AtomicBool,
}

impl Fault for Disk {
    fn before_write(&self, _: BatchFacts) -> std::io::Result<()> {
        while self.is_stalled.load(Ordering::SeqCst) {
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

/// No write to a replica's log completes until this is dropped.
pub struct Stall(Arc<Disk>);

impl Drop for Stall {
    fn drop(&mut self) {
        self.0.is_stalled.store(false, Ordering::SeqCst);
    }
}

struct Place {
    disk: Arc<Disk>,
    folder: tempfile::TempDir,
    role: Role,
    joins: bool,
    engine: Arc<Engine>,
    logs: Arc<LogStore>,
}

/// The group.
pub struct Group {
    board: Switchboard,
    places: BTreeMap<ReplicaId, Place>,
    sequence: Mutex<u64>,
    began: Instant,
    pace: Pace,
}

fn engine(folder: &Path) -> Engine {
    let tier = |name: &str, rank, medium| TierSpec::new(name, rank, medium, folder.join(name), 1 << 30);
    let tiers = vec![tier("hot", 0, Medium::Nvme), tier("cold", 20, Medium::Hdd)];
    let options = EngineOptions { background_moves: false, ..EngineOptions::new(tiers, 64 << 20) };
    Engine::open(options, Environment::system(1)).unwrap()
}

fn write(key: &str, sequence: u64, retry: bool) -> Command {
    let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), Bytes::from_static(b"value"));
    let request = Some(RequestId { client: ClientId([1; 16]), sequence, retry });
    let mutations = vec![Mutation::Put { key, value }];
    let write = Write { request, epoch: Epoch(1), conditions: Vec::new(), mutations };
    Command::Writes(Writes { at_millis: 1000, writes: vec![write] })
}

/// A write of a client that is not the group's.
pub fn put(key: &str) -> Command {
    let Command::Writes(mut writes) = write(key, 0, false) else { unreachable!() };
    writes.writes[0].request = None;
    Command::Writes(writes)
}

/// The same write again.
pub fn retry_of(sequence: u64, key: &str) -> Command {
    write(key, sequence, true)
}

impl Group {
    pub fn member(replica: ReplicaId, role: Role) -> Member {
        Member { node: NodeId(replica.0), role }
    }

    pub async fn start(members: &[(ReplicaId, Role)]) -> Self {
        Self::start_at(Pace::default(), members).await
    }

    pub async fn start_at(pace: Pace, members: &[(ReplicaId, Role)]) -> Self {
        let (board, places) = (Switchboard::default(), BTreeMap::new());
        let mut group = Self { board, places, sequence: Mutex::new(0), began: Instant::now(), pace };
        for (replica, role) in members {
            group.add(*replica, *role).await;
        }
        let first = group.replica(members[0].0);
        let all = members.iter().map(|(replica, role)| (*replica, Self::member(*replica, *role))).collect();
        first.initialize(all).await.unwrap();
        let shard = ShardDescriptor { shard: ShardId(1), range: KeyRange::all(), epoch: Epoch(1), version_base: 0 };
        let begin = Command::Begin(shard);
        eventually("the shard begins", async || first.propose(&begin).await.ok()).await;
        group
    }

    /// Makes a replica that belongs to nothing yet, and takes a log from its beginning as the first members of a group do.
    pub async fn add(&mut self, replica: ReplicaId, role: Role) {
        self.make(replica, role, false).await;
    }

    /// Makes a replica as nodes do that are asked for one.
    pub async fn add_joining(&mut self, replica: ReplicaId, role: Role) {
        self.make(replica, role, true).await;
    }

    async fn make(&mut self, replica: ReplicaId, role: Role, joins: bool) {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("staging")).unwrap();
        let engine = Arc::new(engine(folder.path()));
        let disk = Arc::<Disk>::default();
        let options = LogOptions { fault: Some(Arc::<Disk>::clone(&disk)), ..LogOptions::default() };
        let logs = Arc::new(LogStore::open(folder.path().join("log"), options).unwrap());
        self.places.insert(replica, Place { disk, folder, role, joins, engine, logs });
        self.run(replica).await;
    }

    async fn run(&self, replica: ReplicaId) {
        let place = &self.places[&replica];
        let line = Line { from: replica, board: self.board.clone() };
        let started = RaftReplica::start(
            ReplicaPlace {
                replica,
                role: place.role,
                store: Arc::clone(&place.engine),
                logs: place.logs.clone(),
                staging: place.folder.path().join("staging"),
                pace: self.pace,
                news: tokio::sync::mpsc::unbounded_channel().0,
                joins: place.joins,
                steady: self.steady(),
            },
            line,
        );
        let started = Arc::new(started.await.unwrap());
        self.board.replicas.lock().unwrap().insert(replica, started);
    }

    fn steady(&self) -> SteadyClock {
        let (began, ahead) = (self.began, Arc::clone(&self.board.ahead));
        Arc::new(move || began.elapsed() + Duration::from_secs(ahead.load(Ordering::SeqCst)))
    }

    /// From now on the clock by which states are old is so much further, as after a long pause.
    pub fn pass(&self, time: Duration) {
        self.board.ahead.fetch_add(time.as_secs(), Ordering::SeqCst);
    }

    /// From now on answers of how far a read has to see are on their way for so long.
    pub fn answer_late(&self, time: Duration) {
        self.board.late.store(time.as_secs(), Ordering::SeqCst);
    }

    /// How often leaders were asked how far a read has to see.
    pub fn asked(&self) -> u64 {
        self.board.asked.load(Ordering::SeqCst)
    }

    /// Signs of life that were answered, if they arrived.
    pub fn heartbeats(&self) -> u64 {
        self.board.heartbeats.load(Ordering::SeqCst)
    }

    /// Signs of life that nobody answers.
    pub fn signs(&self) -> u64 {
        self.board.signs.load(Ordering::SeqCst)
    }

    /// How many messages with entries were sent.
    pub fn appends(&self) -> u64 {
        self.board.appends.load(Ordering::SeqCst)
    }

    /// The highest index that a replica was sent as `prev_log_id`. In a heartbeat, that is openraft's match index.
    pub fn highest_previous(&self, replica: ReplicaId) -> u64 {
        self.board.previous.lock().unwrap()[&replica]
    }

    pub fn replica(&self, replica: ReplicaId) -> Arc<RaftReplica<Engine>> {
        self.board.replicas.lock().unwrap()[&replica].clone()
    }

    pub const fn leases(&self) -> &Leases {
        &self.board.leases
    }

    pub fn fitness(&self, replica: ReplicaId) -> Fitness {
        self.board.fitness.lock().unwrap()[&replica].clone()
    }

    /// Gives every node the fitness reports of those that run.
    pub fn exchange_fitness(&self) {
        let running: Vec<ReplicaId> = self.board.replicas.lock().unwrap().keys().copied().collect();
        for from in &running {
            for to in running.iter().filter(|to| *to != from) {
                self.fitness(*to).hear(NodeId(from.0), self.fitness(*from).own_report());
            }
        }
    }

    pub fn store(&self, replica: ReplicaId) -> &Engine {
        &self.places[&replica].engine
    }

    /// Ends a replica; its folders stay.
    pub async fn kill(&mut self, replica: ReplicaId) {
        let ended = self.board.replicas.lock().unwrap().remove(&replica).unwrap();
        ended.stop().await;
    }

    pub async fn restart(&mut self, replica: ReplicaId) {
        self.run(replica).await;
    }

    pub fn cut(&self, replica: ReplicaId) {
        self.board.cut.lock().unwrap().insert(replica);
    }

    pub fn join(&self, replica: ReplicaId) {
        self.board.cut.lock().unwrap().remove(&replica);
    }

    /// One is heard by the others and hears nothing from now on.
    pub fn deafen(&self, replica: ReplicaId) {
        self.board.deaf.lock().unwrap().insert(replica);
    }

    /// It hears again.
    pub fn undeafen(&self, replica: ReplicaId) {
        self.board.deaf.lock().unwrap().remove(&replica);
    }

    /// Stalls the disk under a replica's log.
    pub fn stall(&self, replica: ReplicaId) -> Stall {
        let disk = Arc::clone(&self.places[&replica].disk);
        disk.is_stalled.store(true, Ordering::SeqCst);
        Stall(disk)
    }

    /// Puts the device of a replica's log under its reserve, or gives it room again.
    pub fn fill_up(&self, replica: ReplicaId, is_full: bool) {
        self.places[&replica].logs.set_reserve(if is_full { u64::MAX } else { 0 });
    }

    /// The last index in a replica's log, durable or not.
    pub fn last_index(&self, replica: ReplicaId) -> Option<u64> {
        self.places[&replica].logs.last_index(replica.0)
    }

    /// Every message takes so long from now on, one way.
    pub fn delay(&self, delay: Duration) {
        *self.board.delay.lock().unwrap() = delay;
    }

    /// Messages with entries take so much longer from now on.
    pub fn delay_entries(&self, delay: Duration) {
        *self.board.delay_of_entries.lock().unwrap() = delay;
    }

    /// Who leads, as those say who can be reached.
    pub async fn leader(&self) -> ReplicaId {
        eventually("somebody leads", async || {
            let replicas: Vec<_> = self.board.replicas.lock().unwrap().values().cloned().collect();
            // One that was cut off may still believe that it leads.
            let mut newest = None;
            for replica in replicas {
                let cut = self.board.cut.lock().unwrap().contains(&replica.id());
                let deaf = self.board.deaf.lock().unwrap().contains(&replica.id());
                if !cut && !deaf && replica.leader().await == Some(replica.id()) {
                    newest = newest.max(Some((replica.term(), replica.id())));
                }
            }
            newest.map(|(_, leader)| leader)
        })
        .await
    }

    /// Writes, wherever the leader is; the same request until it is acknowledged.
    pub async fn put(&self, key: &str) {
        let sequence = self.next();
        let mut retry = false;
        eventually("the write is acknowledged", async || {
            let leader = self.leader().await;
            // It may have been killed since.
            let replica = self.board.replicas.lock().unwrap().get(&leader).cloned()?;
            let command = write(key, sequence, retry);
            let proposed = tokio::time::timeout(Duration::from_secs(2), replica.propose(&command)).await;
            retry = true;
            match proposed {
                Ok(Ok(Applied::Writes(answers))) => {
                    assert!(matches!(answers[..], [Answer::Written { .. }]), "{answers:?}");
                    Some(())
                }
                // A witness leads until it has handed over: it answers nothing.
                Ok(Ok(_)) | Ok(Err(_)) | Err(_) => None,
            }
        })
        .await;
    }

    pub async fn put_at(&self, replica: ReplicaId, key: &str) {
        let sequence = self.next();
        self.replica(replica).propose(&write(key, sequence, false)).await.unwrap();
    }

    fn next(&self) -> u64 {
        let mut sequence = self.sequence.lock().unwrap();
        *sequence += 1;
        *sequence - 1
    }

    pub fn hash(&self, replica: ReplicaId) -> LogicalHash {
        ShardStore::logical_hash(self.store(replica), &KeyRange::all()).unwrap()
    }

    pub fn version_of(&self, key: &str) -> u64 {
        let records = self.places.values().filter_map(|place| place.engine.get(key.as_bytes()).unwrap());
        records.map(|record| record.version).max().unwrap()
    }

    /// Waits until these have applied what the leader has.
    pub async fn settled(&self, replicas: &[ReplicaId]) {
        eventually("they have applied everything", async || {
            let leader = self.leader().await;
            let last = self.places[&leader].logs.last_index(leader.0)?;
            replicas.iter().all(|replica| self.replica(*replica).applied() >= Some(last)).then_some(())
        })
        .await;
    }

    /// Has a replica let go of all of its log that it may.
    pub async fn forget_log(&self, replica: ReplicaId) {
        let last = self.replica(replica).applied().unwrap();
        self.replica(replica).shorten_log().await.unwrap();
        let logs = &self.places[&replica].logs;
        eventually("the log is shorter", async || {
            self.replica(replica).purge_log(last).await.unwrap();
            logs.purged(replica.0).filter(|purged| purged.index >= last)
        })
        .await;
    }

    pub async fn snapshot_of(&self, replica: ReplicaId) -> (Vote, SnapshotMeta, Snapshot) {
        let folder = self.places[&replica].folder.path().join("staging/taken");
        let (vote, meta, mut snapshot) = self.replica(replica).take_snapshot().await.unwrap();
        snapshot.data.gather_in(&folder).unwrap();
        (vote, meta, snapshot)
    }

    pub async fn stop(self) {
        let replicas: Vec<_> = std::mem::take(&mut *self.board.replicas.lock().unwrap()).into_values().collect();
        for replica in replicas {
            replica.stop().await;
        }
    }
}
