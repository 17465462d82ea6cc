//! The node as one of a cluster with shards: its replicas, the wires to the others, and what it knows of them.
//!
//! `book` (who is where), `lines`, `lane`, `mesh`, `routes` (connections), `greeting` (finding each other), `wire`, `appending`,
//! `append_codec`, `sending`, `window`, `limit`, `copies`, `bandwidth`,
//! `arriving`, `service` (what replicas say to each other), `directory`, `routing`, `publishing` (which shard owns a key),
//! `links`, `tunnel`, `relay`, `isolation` (broken links),
//! `features` and `negotiation` (upgrades), `sweeping` (removed replicas), `warming`, `hinting` and `following` (heat and placement hints for followers),
//! `figures` and `counts` (shard statistics), `freshness` (staleness bounds), `fitness` (which nodes are unfit to lead), `integrity` (lost or damaged state),
//! `repair` and `salvage` (damaged replicas), `fence` and `pause` (nodes that a recovery has banned).

mod append_codec;
mod appending;
mod arriving;
mod bandwidth;
mod book;
mod copies;
mod counts;
mod directory;
mod environment;
mod feature_service;
mod features;
mod fence;
mod figures;
mod fitness;
mod following;
mod freshness;
mod greeting;
mod hinting;
mod integrity;
mod isolation;
mod journal;
mod lane;
mod leases;
mod limit;
mod lines;
mod links;
mod mesh;
mod negotiation;
mod pause;
#[cfg(test)]
mod peers_test;
mod publishing;
mod relay;
mod repair;
mod restores;
mod routes;
mod routing;
mod rtt;
mod salvage;
mod sending;
mod service;
mod sweeping;
mod tcp;
mod tunnel;
mod warming;
mod window;
mod wire;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::log::{LogError, LogOptions, LogStore, StorageFailure};
use thermocline_engine::{Clock, Engine, KeyRange};
use thermocline_node_config::MemoryBudget;
use thermocline_proto::FIRST_OWN_KEY;
use thermocline_security::Dialer;
use thermocline_shard::feed::{Journal, JournaledLogs};
use thermocline_shard::fitness::{Cause, Fitness};
use thermocline_shard::host::{Host, HostError, HostPlace, LogBounds, SendRates};
use thermocline_shard::raft::Pace;
use thermocline_shard::{Epoch, ReplicaId, ShardDescriptor, ShardId};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::clock::TrustedClock;

pub(crate) use appending::answer as answer_append;
pub use book::{Book, BookError, NodeEntry};
pub use copies::{Copied, Copies};
pub use directory::{Directory, DirectoryError};
pub(crate) use environment::LocalNode;
pub use feature_service::FeaturesService;
pub use features::{Feature, NotEnabled};
pub(crate) use fence::Fence;
pub use figures::{Figures, SplitKey};
pub(crate) use fitness::FitnessService;
pub(crate) use journal::open_journal;
pub use lines::Lines;
pub(crate) use lines::{LineError, PeerPath, RedisPeer};
pub(crate) use mesh::Mesh;
pub(crate) use relay::RelayService;
pub(crate) use repair::RepairService;
pub(crate) use restores::{RestoreRecords, Slot};
pub use routing::Router;
pub use rtt::RoundTrips;
pub(crate) use salvage::SalvageService;
pub(crate) use service::only_members;
pub use service::{ReplicasService, only_for};
pub use wire::Wire;

/// The replicas of this node.
pub type NodeHost = Host<Engine, Wire>;

/// The first numbers of a cluster are given by whoever initialises it.
const META_REPLICA: ReplicaId = ReplicaId(1);
const FIRST_REPLICA: ReplicaId = ReplicaId(2);
const FIRST_SHARD: ShardId = ShardId(1);
const FIRST_FREE: u64 = 16;
/// Client writes stop this far above the log store's reserve, which leaves room for those in flight.
const LOG_RESERVE_MARGIN: u64 = 8 << 20;
/// What snapshots take together, unless a job says less.
const SNAPSHOT_BYTES_PER_SECOND: u64 = 100 << 20;

/// What a node is told of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The cluster's id: a node of another one is refused.
    pub id: String,
    /// `host:port` of the replicas' listener of some other nodes.
    pub seeds: Vec<String>,
    /// Where the node is.
    pub zone: String,
    /// How others reach the node, where that is not the address it listens on.
    pub advertise: Option<String>,
    /// Where the node's connections to others leave from; `None`: as the system chooses.
    pub source: Option<IpAddr>,
}

/// A node that does not take part in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// Its book cannot be used.
    #[error("cannot load the node's cluster membership file")]
    Book(#[from] BookError),
    /// Its logs cannot be opened.
    #[error("cannot open the Raft log store")]
    Log(#[from] LogError),
    /// Its replicas cannot be read or written.
    #[error("cannot start the replicas")]
    Host(#[from] HostError),
    /// The cluster's own records cannot be written.
    #[error("cannot write the cluster's initial records")]
    Directory(#[from] DirectoryError),
}

/// The node as one of a cluster.
pub struct Cluster {
    /// The cluster's id.
    pub id: String,
    /// Where the node is.
    pub zone: String,
    /// The zone as requests carry it.
    pub(crate) zone_bytes: Bytes,
    /// Its replicas.
    pub host: Arc<NodeHost>,
    /// Who is where.
    pub book: Arc<Book>,
    /// Connections to the others.
    pub lines: Lines,
    /// The cluster's own records.
    pub directory: Directory,
    /// Which shard owns a key.
    pub router: Arc<Router>,
    /// How far away the others are.
    pub trips: Arc<RoundTrips>,
    /// How far the copies are that are sent from here.
    pub copies: Arc<Copies>,
    /// What the shards here hold and how they are used.
    pub figures: Arc<Figures>,
    /// The live records of the replicas here.
    pub(crate) counts: counts::Counts,
    /// The time by which records expire.
    pub(crate) clock: Arc<TrustedClock>,
    /// The recent changes of its replicas.
    pub(crate) journal: Arc<Journal>,
    pub(crate) isolation: isolation::Isolation,
    wire: Wire,
    logs: Arc<LogStore>,
    integrity: integrity::Integrity,
    pause: pause::PauseGuard,
    seeds: Vec<String>,
}

impl Cluster {
    /// Opens the replicas of a node; `me` is how others reach it, its number aside.
    ///
    /// # Errors
    /// When what is on its disks is another cluster's, or cannot be read.
    pub async fn open(
        settings: &ClusterSettings,
        engine: &Engine,
        root: &Path,
        number: u64,
        me: NodeEntry,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, ClusterError> {
        let budget = MemoryBudget::replicated(crate::system::enforced_limit());
        let journal = open_journal(budget.limit, engine, root, false);
        Self::open_within((budget, Dialer::default(), journal), settings, engine, root, number, me, clock).await
    }

    /// As [`open`](Self::open), with the Raft log and snapshots held to their shares of a memory budget.
    pub(crate) async fn open_within(
        (budget, dialer, journal): (MemoryBudget, Dialer, Arc<Journal>),
        settings: &ClusterSettings,
        engine: &Engine,
        root: &Path,
        number: u64,
        me: NodeEntry,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, ClusterError> {
        let integrity = integrity::Integrity::check(root, engine)?;
        let log_room = log_room(engine);
        let book = Arc::new(Book::open(root, &settings.id, number)?);
        book.introduce(NodeEntry { node: book.me().0, ..me });
        let lines = Lines::new(Arc::clone(&book), &settings.id, settings.source).dialling_with(dialer);
        greeting::fetch_fence(&book, &lines, &settings.seeds).await?;
        integrity.check_membership(&book)?;
        let rates = Arc::new(SendRates::default());
        let limit = limit::Limit::new(SNAPSHOT_BYTES_PER_SECOND);
        let copies = Arc::new(Copies::within(budget.snapshots));
        let fitness = Fitness::default();
        let wire =
            Wire::new(lines.clone(), Arc::clone(&rates), limit, Arc::clone(&copies)).with_fitness(fitness.clone());
        let logs = {
            let folder = root.join(integrity::LOG_DIRECTORY);
            let options = LogOptions::within(budget.raft_log, log_room);
            let opened = tokio::task::spawn_blocking(move || LogStore::open(folder, options));
            Arc::new(opened.await.map_err(|_| LogError::Closed)??)
        };
        enable_log_segments(&book, &logs, log_room);
        logs.wait_with(|wait| thermocline_shard::offload::blocking(wait));
        let trusted = Arc::new(TrustedClock::new(Arc::clone(&clock), fitness, book.nodes().len() > 1));
        let pause = pause::PauseGuard::new(Arc::clone(&clock));
        let wall = Arc::clone(&trusted);
        let place = HostPlace {
            node: book.me(),
            store: Arc::new(engine.clone()),
            logs: Arc::new(JournaledLogs::new(Arc::<LogStore>::clone(&logs), Arc::clone(&journal))),
            staging: root.join("snapshots"),
            pace: Pace::default(),
            log_bounds: LogBounds::default(),
            clock: Arc::new(move || wall.time().earliest_ms),
            steady: Arc::new(move || clock.monotonic()),
        };
        let host = Host::open(place, wire.clone()).await?;
        host.limit_logs(log_room);
        host.drive(Arc::new(wire.clone()), rates);
        let directory = Directory::new(Arc::clone(&book), lines.clone());
        let router = Arc::new(Router::new(Arc::clone(&host), Arc::clone(&book), directory.clone()));
        Ok(Arc::new(Self {
            id: settings.id.clone(),
            zone: settings.zone.clone(),
            zone_bytes: settings.zone.clone().into(),
            host,
            book,
            lines,
            directory,
            router,
            trips: Arc::default(),
            copies,
            figures: Arc::default(),
            counts: counts::Counts::default(),
            clock: trusted,
            journal,
            isolation: isolation::Isolation::default(),
            wire,
            logs,
            integrity,
            pause,
            seeds: settings.seeds.clone(),
        }))
    }

    /// Finds the others and tells where shards are, until the token is cancelled.
    pub fn run(self: &Arc<Self>, tasks: &mut JoinSet<()>, stop: &CancellationToken) {
        let upkeep = self.host.upkeep();
        let (cluster, token) = (Arc::clone(self), stop.clone());
        tasks.spawn(upkeep.clone().go_on("greetings", move || greeting::greet(Arc::clone(&cluster), token.clone())));
        let (host, figures, token) = (Arc::clone(&self.host), Arc::clone(&self.figures), stop.clone());
        let measure = move || figures::measure(Arc::clone(&host), Arc::clone(&figures), token.clone());
        tasks.spawn(upkeep.clone().go_on("figures", measure));
        let (cluster, token) = (Arc::clone(self), stop.clone());
        tasks.spawn(upkeep.clone().go_on("counts", move || counts::run(Arc::clone(&cluster), token.clone())));
        let (cluster, token) = (Arc::clone(self), stop.clone());
        tasks.spawn(upkeep.clone().go_on("fitness", move || fitness::announce(Arc::clone(&cluster), token.clone())));
        let (cluster, token) = (Arc::clone(self), stop.clone());
        tasks.spawn(upkeep.clone().go_on("index", move || publishing::publish(Arc::clone(&cluster), token.clone())));
        let (cluster, token) = (Arc::clone(self), stop.clone());
        tasks.spawn(upkeep.clone().go_on("integrity", move || integrity::watch(Arc::clone(&cluster), token.clone())));
        let (cluster, token) = (Arc::clone(self), stop.clone());
        tasks.spawn(upkeep.clone().go_on("pauses", move || pause::watch(Arc::clone(&cluster), token.clone())));
        let (host, directory, token) = (Arc::clone(&self.host), self.directory.clone(), stop.clone());
        let sweep = move || sweeping::sweep(Arc::clone(&host), directory.clone(), token.clone());
        tasks.spawn(upkeep.clone().go_on("sweeping", sweep));
        let (cluster, token) = (Arc::clone(self), stop.clone());
        tasks.spawn(upkeep.clone().go_on("heat", move || warming::warm(Arc::clone(&cluster), token.clone())));
        let (cluster, token) = (Arc::clone(self), stop.clone());
        tasks.spawn(upkeep.clone().go_on("hints", move || hinting::send_hints(Arc::clone(&cluster), token.clone())));
        let (cluster, token) = (Arc::clone(self), stop.clone());
        let negotiate = move || negotiation::negotiate(Arc::clone(&cluster), token.clone());
        tasks.spawn(upkeep.clone().go_on("features", negotiate));
    }

    /// The framed connections to the other nodes.
    pub(crate) const fn mesh(&self) -> &Arc<Mesh> {
        &self.wire.mesh
    }

    /// Why the logs of the replicas take nothing more: none of them can vote or write until the node is started again.
    pub fn log_failure(&self) -> Option<Arc<StorageFailure>> {
        self.logs.failure()
    }

    /// The directory of the Raft logs, and the free space under which the node counts as full.
    pub(crate) fn log_device(&self) -> (PathBuf, u64) {
        (self.logs.directory(), LogOptions::default().reserve_bytes + LOG_RESERVE_MARGIN)
    }

    /// Opens the reserve of the Raft log while the node refuses writes, for the entries that reads need.
    pub(crate) fn set_log_reserve_open(&self, is_open: bool) {
        self.logs.set_reserve_open(is_open);
    }

    /// Whether the Raft log is down to its reserve, which background work must leave to reads.
    pub(crate) fn is_log_under_reserve(&self) -> bool {
        self.host.fitness().has(Cause::DiskFull) && !self.logs.has_room()
    }

    /// Whether the meta group began on this node.
    pub fn began_here(&self) -> bool {
        self.host.resident(META_REPLICA).is_some()
    }

    /// Begins the cluster with this node: the meta group and a first shard of all other keys, each with one replica here.
    /// Whoever asks has made sure that no other node is asked. Done twice it changes nothing.
    /// With `awaits_restore`, clients are fenced before the first shard exists.
    ///
    /// # Errors
    /// When the disks do not take it.
    pub async fn initialize(&self, awaits_restore: bool) -> Result<(), ClusterError> {
        // In the middle of a recovery, the cluster can look half initialized.
        if self.book.fence().is_some() {
            return Ok(());
        }
        let own = KeyRange::new(FIRST_OWN_KEY, "").unwrap_or_else(KeyRange::all);
        let users = KeyRange::new("", FIRST_OWN_KEY).unwrap_or_else(KeyRange::all);
        let shard = |shard, range| ShardDescriptor { shard, range, epoch: Epoch(1), version_base: 0 };
        self.host.begin(META_REPLICA, shard(ShardId::META, own)).await?;
        // The greeting tells the same, only later.
        let member = thermocline_proto::replica::v1::Member {
            replica: META_REPLICA.0,
            node: self.book.me().0,
            role: thermocline_proto::replica::v1::Role::Data.into(),
        };
        self.book.learn(Vec::new(), &[member], 0);
        // Before the first shard: whoever finds both groups takes the cluster for begun, and nobody begins it again.
        self.directory.begin(FIRST_FREE).await?;
        if awaits_restore && self.host.resident(FIRST_REPLICA).is_none() {
            Box::pin(self.fence_until_restored()).await?;
        }
        Ok(self.host.begin(FIRST_REPLICA, shard(FIRST_SHARD, users)).await?)
    }

    /// Gives up the lead of every shard, as far as others can take it, within a time.
    pub async fn hand_over(&self, within: Duration) {
        let until = tokio::time::Instant::now() + within;
        let mut most = 0;
        loop {
            let led = self.host.all().into_iter().filter_map(|resident| {
                let group = resident.replica().group();
                let (mut heirs, less_fit) = (group.other_data_voters(group.replica), self.host.less_fit(&group));
                heirs.retain(|heir| !less_fit.contains(heir));
                (group.leads() && !heirs.is_empty()).then_some((resident, heirs))
            });
            let led: Vec<_> = led.collect();
            most = led.len().max(most);
            if led.is_empty() {
                if most > 0 {
                    tracing::info!(shards = most, "transferred leadership");
                }
                return;
            }
            if tokio::time::Instant::now() >= until {
                return tracing::warn!(
                    shards = led.len(),
                    "leadership transfer timed out; writes to these shards wait for an election"
                );
            }
            for (resident, heirs) in led {
                let Some(to) = resident.replica().successor(&heirs) else { continue };
                if let Err(error) = resident.replica().transfer_to(to).await {
                    tracing::debug!(%error, "a shard was not handed over");
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Switches the Raft log to segments once the node can no longer be rolled back to a build without them.
fn enable_log_segments(book: &Book, logs: &LogStore, log_room: u64) {
    if book.require(features::Feature::LogSegments).is_ok() {
        // Purges start when the logs take a quarter of their room, so few entries outlive three quarters.
        logs.enable_segments((log_room / 4 * 3).max(4 << 20));
    }
}

/// The disk space for the Raft logs' entries. They lie beside the fastest tier, so they get half of that tier's size.
pub(crate) fn log_room(engine: &Engine) -> u64 {
    engine.stats().tiers.first().map_or(u64::MAX, |fastest| fastest.settings.size_bytes / 2)
}
