//! A node from start to stop.
//!
//! Start: bind, check whose folder it is, open the store (recovery ends before traffic begins), listen. Stop: say so
//! (health, readiness), take no new connections, let what is in flight end within the grace period, close the store.

mod address_family;
mod connections;
pub(crate) mod descriptors;
pub(crate) mod layered;
mod listener;
mod recovery;
mod redis;
mod relayed;
mod serve;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::OptionFuture;
use parking_lot::Mutex;
use thermocline_cluster::{Book, Cluster, ClusterError, ClusterSettings, NodeEntry, Startup};
use thermocline_engine::log::StorageFailure;
use thermocline_engine::{Engine, Environment, OpenError, Tuning, is_in_use};
use thermocline_maintenance::disks::DiskWatch;
use thermocline_system::{LoadSampler, NetworkSampler, Roots, SaturationSampler};
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::admission::AdmissionPool;
use crate::args::RequestLimits;
use crate::config::{Configuration, Protocols, Settings};
use crate::facade::{self, Facade};
use crate::health::{self, HealthBoard};
use crate::identity::{self, IdentityError, Owner};
use crate::memory;
use crate::metrics::NodeMetrics;
use crate::ready_file::Addresses;
use crate::security::Security;
use crate::service::admin::MoveBoard;

use descriptors::ConnectionLimits;
use listener::Bound;

const SATURATION_INTERVAL: Duration = Duration::from_secs(1);

/// A node that did not start, or did not end well.
#[derive(Debug, Error)]
pub enum NodeError {
    /// An address is taken, or not this machine's.
    #[error("cannot listen on {address} ({field})")]
    Bind {
        /// The field of the configuration.
        field: &'static str,
        /// The address.
        address: std::net::SocketAddr,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// The folder is another node's.
    #[error("cannot use the data directory")]
    Identity(#[from] IdentityError),
    /// Its part in the cluster cannot be taken up.
    #[error("cannot join the cluster")]
    Cluster(#[from] ClusterError),
    /// The store does not open.
    #[error("cannot open the store")]
    Open(#[source] Box<OpenError>),
    /// The store does not close.
    #[error("the store did not close cleanly; writes acknowledged as buffered may be lost")]
    Close(#[source] Box<thermocline_engine::EngineError>),
    /// The metrics contradict themselves.
    #[error("cannot register the metrics")]
    Metrics(#[from] prometheus::Error),
    /// The descriptor set cannot be served.
    #[error("cannot set up gRPC reflection")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// A listener ended by itself.
    #[error("{listener} stopped: {reason}")]
    Ended {
        /// Which.
        listener: &'static str,
        /// Why.
        reason: String,
    },
    /// The logs of the replicas take nothing more: none of them can vote or write.
    #[error(
        "the Raft log store is no longer writable; after a restart the node recovers from the entries already written"
    )]
    Logs(#[source] Arc<StorageFailure>),
    /// The runtime lost a task.
    #[error("a task of the node panicked or was cancelled")]
    Lost(#[from] tokio::task::JoinError),
}

/// How a stop ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    /// Everything in flight ended.
    Drained,
    /// The grace period passed first; what was in flight was cut off.
    CutOff {
        /// Calls of the data plane that were under way.
        in_flight: i64,
    },
}

/// A node that serves.
pub struct Node {
    facade: Arc<Facade>,
    disks: DiskWatch,
    addresses: Addresses,
    moves: Arc<MoveBoard>,
    protocols: Protocols,
    security: Option<Arc<Security>>,
    /// Ends the gRPC listeners and every stream without an end of its own.
    accepting: CancellationToken,
    /// Ends the admin HTTP and what runs in the background; probes are answered until the drain is over.
    running: CancellationToken,
    servers: JoinSet<Result<(), NodeError>>,
    background: JoinSet<()>,
}

impl Node {
    /// Starts a node; returns when it serves.
    pub async fn start(settings: Settings, limits: RequestLimits) -> Result<Self, NodeError> {
        Self::start_tuned(settings, Tuning::default(), limits).await
    }

    /// As [`start`](Self::start), with further settings of the engine.
    pub async fn start_tuned(settings: Settings, tuning: Tuning, limits: RequestLimits) -> Result<Self, NodeError> {
        let configuration = Configuration::plain(settings, tuning);
        Self::start_secured(configuration, limits, NodeMetrics::new()?, None).await
    }

    /// `security` has been opened from the configuration's security directory.
    pub(crate) async fn start_secured(
        configuration: Configuration,
        limits: RequestLimits,
        metrics: Arc<NodeMetrics>,
        security: Option<Arc<Security>>,
    ) -> Result<Self, NodeError> {
        let Configuration {
            settings,
            mut tuning,
            archive,
            redis,
            checkpoint_directory,
            read_confirmation,
            snapshot_rate,
            protocols,
            ..
        } = configuration;
        let bound = Bound::bind(&settings).and_then(|bound| bound.with_redis(redis.map(|redis| redis.listen)));
        let bound = bound.map_err(|error| cause(error, &settings.root))?;
        let addresses = bound.addresses();
        // The WAL and the Raft log are under the root, which may have a device of its own.
        let folders: Vec<&Path> =
            settings.tiers.iter().map(|tier| tier.path.as_path()).chain([settings.root.as_path()]).collect();
        let memory_limit = settings.memory_limit.map(crate::config::ByteSize::bytes);
        let budget = memory::budget(&settings);
        let environment = Environment::system(seed("engine seed"));
        let moves = Arc::new(MoveBoard::of_start(environment.clock.wall()));
        let clock = Arc::clone(&environment.clock);
        let is_elastic = memory::is_elastic(budget.limit);
        tuning.is_elastic = is_elastic;
        let engine = open(settings.clone(), tuning, budget.engine, environment).await?;
        if is_elastic && let Err(error) = memory::governor::start(budget.limit, engine.elastic_cache()) {
            tracing::warn!(%error, "cannot watch the resident size; the row cache keeps its initial capacity");
        }
        let cluster = match &settings.shards {
            None => None,
            Some(shards) => {
                let me = entry(&settings, shards, &addresses);
                let dialer = security.as_ref().map(|security| security.dialer.clone()).unwrap_or_default();
                let (engine, root, number, has_archive) =
                    (&engine, &settings.root, seed("node number"), archive.is_some());
                let startup = Startup {
                    settings: shards,
                    engine,
                    root,
                    number,
                    me,
                    clock,
                    budget,
                    dialer,
                    has_archive,
                    snapshot_rate,
                };
                Some(Box::pin(Cluster::open_with(startup)).await?)
            }
        };
        // After the store was opened, for the folders exist from then on.
        let sampler = LoadSampler::new(Roots::default(), &folders, memory_limit);
        let (loads, load) = watch::channel(thermocline_system::Load {
            memory_limit_bytes: budget.limit,
            ..thermocline_system::Load::default()
        });
        let fitness = cluster.as_ref().map(|cluster| cluster.host.fitness().clone()).unwrap_or_default();
        let tier_names = settings.tiers.iter().map(|tier| tier.name.clone()).collect();
        metrics.slow_log.start(thermocline_engine::SystemClock::default(), tier_names);
        let facade = Arc::new(Facade {
            node: settings.node.clone(),
            range: settings.range.clone(),
            health: HealthBoard::new(engine.health().into()).with_fitness(fitness),
            engine,
            upkeep: cluster.as_ref().map(|cluster| cluster.host.upkeep().clone()).unwrap_or_default(),
            cluster,
            metrics,
            requests: AdmissionPool::for_any_message(limits.requests),
            scans: AdmissionPool::for_any_message(limits.scans),
            tier_folders: settings.tiers.iter().map(|tier| tier.path.clone()).collect(),
            load,
            started: Instant::now(),
            tiers_generation: AtomicU64::new(0),
            policy: Mutex::new(settings.engine_options(budget.engine).policy),
            changes: watch::Sender::new(0),
        });
        // A first reading, for the case that a device hangs before anybody asks.
        drop(facade.storage_figures().await);
        let disks = health::watch_disks(Arc::clone(&facade))
            .map_err(|error| NodeError::Ended { listener: "the disk probes", reason: error.to_string() })?;
        let mut node = Self {
            facade,
            disks,
            addresses,
            moves,
            protocols,
            security,
            accepting: CancellationToken::new(),
            running: CancellationToken::new(),
            servers: JoinSet::new(),
            background: JoinSet::new(),
        };
        let upkeep = node.facade.upkeep.clone();
        if let Some(security) = node.security.clone() {
            let token = node.running.clone();
            node.background
                .spawn(upkeep.clone().go_on("security", move || Arc::clone(&security).reload(token.clone())));
        }
        let (storage, token) = (Arc::clone(&node.facade), node.running.clone());
        node.background
            .spawn(upkeep.clone().go_on("health", move || health::monitor(Arc::clone(&storage), token.clone())));
        let token = node.running.clone();
        node.background
            .spawn(upkeep.clone().go_on("memory", move || memory::trim_near_limit(budget.limit, token.clone())));
        let (sampler, token) = (Arc::new(tokio::sync::Mutex::new(sampler)), node.running.clone());
        let sample = move || facade::sample_load(Arc::clone(&sampler), loads.clone(), token.clone());
        node.background.spawn(upkeep.clone().go_on("load", sample));
        let sampler = Arc::new(Mutex::new(SaturationSampler::new(&Roots::default(), &folders)));
        let (metrics, token) = (Arc::clone(&node.facade.metrics), node.running.clone());
        let sample = move || sample_saturation(Arc::clone(&sampler), Arc::clone(&metrics), token.clone());
        node.background.spawn(upkeep.go_on("saturation", sample));
        if let Some(cluster) = node.facade.cluster.clone() {
            cluster.run(&mut node.background, &node.running);
            let confirm = node.running.clone().run_until_cancelled_owned(cluster.confirm_reads_by(read_confirmation));
            node.background.spawn(async { confirm.await.unwrap_or_default() });
        }
        let open_files = descriptors::limit();
        let connections = ConnectionLimits::within(open_files, budget.connections(), settings.shards.is_some());
        tracing::debug!(open_files, ?connections, "connection limits");
        node.serve(bound.listen()?, settings.engine_durability(), connections, checkpoint_directory, archive.as_ref())?;
        Ok(node)
    }

    /// Where it listens.
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Waits for what only a new start mends: a listener that ended by itself, or logs of replicas that failed.
    pub async fn failed(&mut self) -> NodeError {
        let (facade, disks) = (Arc::clone(&self.facade), self.disks.disks());
        tokio::select! {
            error = ended(&mut self.servers) => error,
            Some(error) = OptionFuture::from(facade.cluster.as_deref().map(Cluster::fenced)) => error.into(),
            failure = recovery::logs_failed(&facade, disks) => NodeError::Logs(failure),
        }
    }

    /// Waits until storage has failed in a way that a restart repairs.
    pub(crate) fn restart_due(&self) -> impl Future<Output = ()> + use<> {
        recovery::restart_due(Arc::clone(&self.facade), self.disks.disks())
    }

    /// Drains and closes; nothing acknowledged is lost, whether or not all of it ends in time.
    pub async fn stop(mut self, grace: Duration) -> Result<Stopped, NodeError> {
        let deadline = Instant::now() + grace;
        self.facade.health.drain();
        if let Some(cluster) = &self.facade.cluster {
            // Others lead before this one is gone: clients then wait for no election.
            cluster.hand_over(grace / 4).await;
        }
        self.accepting.cancel();
        self.moves.cancel_all();
        let drained = timeout_at(deadline, self.drain()).await.is_ok();
        let in_flight = self.facade.metrics.in_flight();
        self.running.cancel();
        self.servers.shutdown().await;
        self.background.shutdown().await;
        if let Some(cluster) = &self.facade.cluster {
            cluster.host.stop().await;
        }
        let engine = self.facade.engine.clone();
        drop(self);
        // Waits for calls that still run, then writes what is only in memory.
        tokio::task::spawn_blocking(move || engine.close())
            .await?
            .map_err(|error| NodeError::Close(Box::new(error)))?;
        Ok(if drained { Stopped::Drained } else { Stopped::CutOff { in_flight } })
    }

    /// Until the gRPC listeners have ended and the engine has no calls any more.
    async fn drain(&mut self) {
        // The admin HTTP and the replicas' listener go on.
        let going_on = if self.addresses.peer.is_some() { 2 } else { 1 };
        while self.servers.len() > going_on {
            if let Some(Ok(Err(error))) = self.servers.join_next().await {
                tracing::warn!(error = %crate::telemetry::chain(&error), "a listener failed during shutdown");
            }
        }
        let forever = Duration::from_secs(u32::MAX.into());
        self.facade.requests.drained(forever).await;
        self.facade.scans.drained(forever).await;
        self.moves.drained().await;
    }
}

/// Why an address is taken: mostly since the same node runs already.
fn cause(error: NodeError, root: &Path) -> NodeError {
    if is_in_use(root) { NodeError::Open(Box::new(OpenError::InUse { path: root.to_owned() })) } else { error }
}

async fn ended(servers: &mut JoinSet<Result<(), NodeError>>) -> NodeError {
    match servers.join_next().await {
        Some(Ok(Err(error))) => error,
        Some(Err(error)) => error.into(),
        Some(Ok(Ok(()))) => NodeError::Ended { listener: "a listener", reason: "no shutdown was requested".to_owned() },
        None => std::future::pending().await,
    }
}

async fn sample_saturation(sampler: Arc<Mutex<SaturationSampler>>, metrics: Arc<NodeMetrics>, stop: CancellationToken) {
    let mut network = NetworkSampler::new(&Roots::default());
    let mut last = Instant::now();
    while stop.run_until_cancelled(tokio::time::sleep(SATURATION_INTERVAL)).await.is_some() {
        let elapsed = std::mem::replace(&mut last, Instant::now()).elapsed();
        metrics.resources.io_saturation.set(sampler.lock().sample(elapsed));
        metrics.resources.network_bytes_per_second.store(network.sample(elapsed), Ordering::Relaxed);
    }
}

/// Opens the store on a blocking thread: recovery may take a while.
async fn open(settings: Settings, tuning: Tuning, memory: u64, environment: Environment) -> Result<Engine, NodeError> {
    tokio::task::spawn_blocking(move || {
        let owner = Owner { cluster: settings.cluster.clone(), node: settings.node.clone() };
        let marked = identity::check(&settings.root, &owner)?;
        // Before the store is opened: that replays its log and moves its data.
        if let Some(shards) = &settings.shards {
            Book::check(&settings.root, &shards.id).map_err(ClusterError::from)?;
        }
        let engine = Engine::open_tuned(settings.engine_options(memory), &tuning, environment)
            .map_err(|error| NodeError::Open(Box::new(error)))?;
        if !marked {
            identity::mark(&settings.root, &owner)?;
        }
        Ok(engine)
    })
    .await?
}

/// A number of the system's randomness: the standard library draws the keys of its hash maps from there.
fn seed(what: &str) -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(what)
}

/// How others reach the node.
fn entry(settings: &Settings, shards: &ClusterSettings, addresses: &Addresses) -> NodeEntry {
    let reached = |address: std::net::SocketAddr| match &shards.advertise {
        None => address.to_string(),
        Some(host) => format!("{host}:{}", address.port()),
    };
    NodeEntry {
        node: 0,
        name: settings.node.clone(),
        zone: shards.zone.clone(),
        kv: reached(addresses.kv),
        admin: reached(addresses.admin),
        peer: addresses.peer.map(reached).unwrap_or_default(),
        revision: 0,
    }
}
