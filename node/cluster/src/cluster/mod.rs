//! The node as one of a cluster with shards: its replicas, the wires to the others, and what it knows of them.

pub(crate) mod integrity;
mod isolation;
pub mod journal;
mod leases;
pub(crate) mod pause;
pub(crate) mod restores;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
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

use crate::clock::TrustedClock;
use crate::membership::{Book, BookError, Feature, NodeEntry, RoundTrips};
use crate::meta::{Directory, DirectoryError, Router};
use crate::replication::{NodeHost, Wire};
use crate::snapshots::{Copies, Limit};
use crate::statistics::{Counts, Figures};
use crate::transport::{Lines, Mesh};

/// The first numbers of a cluster are given by whoever initialises it.
const META_REPLICA: ReplicaId = ReplicaId(1);
pub(crate) const FIRST_REPLICA: ReplicaId = ReplicaId(2);
pub(crate) const FIRST_SHARD: ShardId = ShardId(1);
const FIRST_FREE: u64 = 16;
/// Client writes stop this far above the log store's reserve, which leaves room for those in flight.
const LOG_RESERVE_MARGIN: u64 = 8 << 20;
/// The default limit of all snapshots that a node sends.
const SNAPSHOT_BYTES_PER_SECOND: u64 = 256 << 20;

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

/// The inputs of [`Cluster::open_with`].
#[doc(hidden)]
pub struct Startup<'a> {
    pub settings: &'a ClusterSettings,
    pub engine: &'a Engine,
    pub root: &'a Path,
    pub number: u64,
    pub me: NodeEntry,
    pub clock: Arc<dyn Clock>,
    pub budget: MemoryBudget,
    pub dialer: Dialer,
    pub has_archive: bool,
    pub snapshot_rate: Option<u64>,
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
    #[doc(hidden)]
    pub zone_bytes: Bytes,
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
    #[doc(hidden)]
    pub counts: Arc<Counts>,
    /// The time by which records expire.
    #[doc(hidden)]
    pub clock: Arc<TrustedClock>,
    /// The recent changes of its replicas.
    #[doc(hidden)]
    pub journal: Arc<Journal>,
    #[doc(hidden)]
    pub isolation: isolation::Isolation,
    pub(crate) wire: Wire,
    pub(crate) logs: Arc<LogStore>,
    integrity: integrity::Integrity,
    pub(crate) pause: pause::PauseGuard,
    pub(crate) seeds: Vec<String>,
}

/// Boxed and never inlined: an `async fn` would compile openraft and the host's tasks again in every crate that awaits it.
#[inline(never)]
fn open_host(
    place: HostPlace<Engine>,
    wire: Wire,
    rates: Arc<SendRates>,
    log_room: u64,
) -> BoxFuture<'static, Result<Arc<NodeHost>, HostError>> {
    Box::pin(async move {
        let host = Host::open(place, wire.clone()).await?;
        host.limit_logs(log_room);
        host.drive(Arc::new(wire), rates);
        Ok(host)
    })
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
        let budget = MemoryBudget::replicated(thermocline_system::enforced_limit());
        let dialer = Dialer::default();
        Self::open_with(Startup {
            settings,
            engine,
            root,
            number,
            me,
            clock,
            budget,
            dialer,
            has_archive: false,
            snapshot_rate: None,
        })
        .await
    }

    /// As [`open`](Self::open), with the Raft log and snapshots held to their shares of a memory budget.
    #[doc(hidden)]
    pub async fn open_with(startup: Startup<'_>) -> Result<Arc<Self>, ClusterError> {
        let Startup { settings, engine, root, number, me, clock, budget, dialer, has_archive, snapshot_rate } = startup;
        let journal = journal::open_journal(budget.limit, engine, root, has_archive);
        let integrity = integrity::Integrity::check(root, engine)?;
        let log_room = log_room(engine);
        let book = Arc::new(Book::open(root, &settings.id, number)?);
        book.introduce(NodeEntry { node: book.me().0, ..me });
        let lines = Lines::new(Arc::clone(&book), &settings.id, settings.source).dialling_with(dialer);
        pause::fetch_fence(&book, &lines, &settings.seeds).await?;
        integrity.check_membership(&book)?;
        let rates = Arc::new(SendRates::default());
        let limit = Limit::new(snapshot_rate.unwrap_or(SNAPSHOT_BYTES_PER_SECOND));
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
        let host = open_host(place, wire.clone(), rates, log_room).await?;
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
            counts: Arc::default(),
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

    /// The framed connections to the other nodes.
    #[doc(hidden)]
    pub const fn mesh(&self) -> &Arc<Mesh> {
        &self.wire.mesh
    }

    /// Why the logs of the replicas take nothing more: none of them can vote or write until the node is started again.
    pub fn log_failure(&self) -> Option<Arc<StorageFailure>> {
        self.logs.failure()
    }

    /// The directory of the Raft logs, and the free space under which the node counts as full.
    #[doc(hidden)]
    pub fn log_device(&self) -> (PathBuf, u64) {
        (self.logs.directory(), LogOptions::default().reserve_bytes + LOG_RESERVE_MARGIN)
    }

    /// Opens the reserve of the Raft log while the node refuses writes, for the entries that reads need.
    #[doc(hidden)]
    pub fn set_log_reserve_open(&self, is_open: bool) {
        self.logs.set_reserve_open(is_open);
    }

    /// Whether the Raft log is down to its reserve, which background work must leave to reads.
    #[doc(hidden)]
    pub fn is_log_under_reserve(&self) -> bool {
        self.host.fitness().has(Cause::DiskFull) && !self.logs.has_room()
    }

    /// Whether the meta group began on this node.
    pub fn began_here(&self) -> bool {
        self.host.resident(META_REPLICA).is_some()
    }

    /// Begins the cluster with this node: the meta group and a first shard of all other keys, each with one replica here.
    /// Whoever asks has made sure that no other node is asked. Done twice it changes nothing.
    ///
    /// # Errors
    /// When the disks do not take it.
    pub async fn initialize(&self) -> Result<(), ClusterError> {
        self.initialize_with(false).await
    }

    /// With `awaits_restore`, clients are fenced before the first shard exists.
    #[doc(hidden)]
    pub async fn initialize_with(&self, awaits_restore: bool) -> Result<(), ClusterError> {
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
pub(crate) fn enable_log_segments(book: &Book, logs: &LogStore, log_room: u64) {
    if book.require(Feature::LogSegments).is_ok() {
        // Purges start when the logs take a quarter of their room, so few entries outlive three quarters.
        logs.enable_segments((log_room / 4 * 3).max(4 << 20));
    }
}

/// The disk space for the Raft logs' entries. They lie beside the fastest tier, so they get half of that tier's size.
pub fn log_room(engine: &Engine) -> u64 {
    engine.stats().tiers.first().map_or(u64::MAX, |fastest| fastest.settings.size_bytes / 2)
}
