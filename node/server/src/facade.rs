//! What the control plane, the probes and the metrics read of a running node, in one place.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_cluster::{Cluster, Feature};
use thermocline_engine::classify::Policy;
use thermocline_engine::{Engine, EngineStats};
use thermocline_proto::v1;
use thermocline_shard::Upkeep;
use thermocline_shard::fitness::Cause;
use thermocline_system::{Load, LoadSampler, space_of};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::admission::AdmissionPool;
use crate::convert;
use crate::health_board::{HealthBoard, NodeHealth};
use crate::memory;
use crate::metrics::snapshot::{self, Facts};
use crate::metrics::{NodeMetrics, ReplicaFigures, StorageFigures};
use crate::owned_range::OwnedRange;
use crate::shard_status;

/// How often the system is asked for the load.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// A running node, as seen by what reports on it.
pub struct Facade {
    /// The node's name.
    pub node: String,
    /// The keys it owns.
    pub range: OwnedRange,
    /// The store.
    pub engine: Engine,
    /// Its replicas and what it knows of the others, where the cluster has shards.
    pub cluster: Option<Arc<Cluster>>,
    /// Whether it serves.
    pub health: HealthBoard,
    /// What goes on in the background as long as it runs.
    pub upkeep: Upkeep,
    /// Counts of the data plane.
    pub metrics: Arc<NodeMetrics>,
    /// Admission of gets and writes.
    pub requests: AdmissionPool,
    /// Admission of scans.
    pub scans: AdmissionPool,
    /// The folders of the tiers, fastest first.
    pub tier_folders: Vec<PathBuf>,
    /// The load, as last sampled.
    pub load: watch::Receiver<Load>,
    /// Since when it serves.
    pub started: Instant,
    /// The generation of the tiers' settings in force; 0: those of the configuration.
    pub tiers_generation: AtomicU64,
    /// The policy in force, as stated; held while it is replaced, so that an older one cannot overtake a newer.
    pub policy: Mutex<Policy>,
    /// Counts changes that a Status stream should tell at once.
    pub changes: watch::Sender<u64>,
}

/// The engine's figures could not be collected.
#[derive(Debug, thiserror::Error)]
pub enum FacadeError {
    /// The figures do not form a valid text.
    #[error("cannot encode the metrics")]
    Metrics(#[from] prometheus::Error),
    /// The runtime is shutting down.
    #[error("cannot read the engine's statistics")]
    Ended(#[from] tokio::task::JoinError),
}

impl Facade {
    /// How storage is: the store, the logs of the replicas, and their devices.
    pub fn storage_health(&self) -> NodeHealth {
        self.store_health().with_disks(self.health.fitness())
    }

    /// What the store and the logs of the replicas say of themselves. Does no I/O.
    pub(crate) fn store_health(&self) -> NodeHealth {
        let logs = self.cluster.as_ref().and_then(|cluster| cluster.log_failure());
        logs.map_or_else(|| self.engine.health().into(), |failure| NodeHealth::without_logs(&failure))
    }

    /// Tells every Status stream that something changed.
    pub fn changed(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    /// While a device hangs these are the last ones that could be read, so that the node can still say what is wrong.
    pub(crate) async fn storage_figures(&self) -> Result<Arc<StorageFigures>, FacadeError> {
        let (engine, folders) = (self.engine.clone(), self.tier_folders.clone());
        let read = move || StorageFigures {
            stats: engine.stats(),
            lsm: engine.lsm_stats(),
            forecasts: engine.forecast(),
            disk_usage: folders.iter().map(|folder| space_of(folder).map(|space| space.used_ratio())).collect(),
        };
        Ok(self.metrics.storage.get(read).await?)
    }

    /// The metrics as text.
    pub async fn metrics_text(self: &Arc<Self>) -> Result<String, FacadeError> {
        let (facade, storage) = (Arc::clone(self), self.storage_figures().await?);
        let text = tokio::task::spawn_blocking(move || {
            let shards =
                facade.cluster.as_deref().map(|cluster| shard_status::statuses(cluster, &[])).unwrap_or_default();
            let facts = facade.facts(&storage, &shards);
            let budget = memory::divide(facts.load.memory_limit_bytes, facade.cluster.is_some());
            let features = Feature::SUPPORTED.iter().map(|feature| (feature.name(), facade.has_enabled(*feature)));
            let text = snapshot::render(&facade.metrics, &facts)? + &snapshot::render_budget(&budget)?;
            let text = text + &snapshot::render_single_copies(&shards)?;
            let text = text + &snapshot::render_queues(&facade.requests, &facts.stats.tiers)?;
            let spilled = facade.cluster.as_ref().map_or(0, |cluster| cluster.figures.spilled_reads());
            let text = text + &snapshot::render_leader_reads(facade.cluster.as_deref().map(Cluster::leases), spilled)?;
            let client_writes = facade.client_writes(&facts.stats);
            let activity = snapshot::render_activity(&facade.metrics, client_writes, &storage.lsm)?;
            let activity = activity + &snapshot::render_fitness(facade.health.fitness())?;
            let residents = facade.cluster.iter().flat_map(|cluster| cluster.host.all());
            let locks = snapshot::render_locks(residents.map(|resident| resident.ledger().locks()).sum())?;
            let text = text + &crate::metrics::clock::render(facade.cluster.as_deref())?;
            Ok::<_, prometheus::Error>(text + &activity + &locks + &snapshot::render_features(features)?)
        });
        Ok(text.await??)
    }

    /// The state as the Status stream tells it.
    pub async fn status(self: &Arc<Self>) -> Result<v1::NodeStatus, FacadeError> {
        let (facade, storage) = (Arc::clone(self), self.storage_figures().await?);
        let status = tokio::task::spawn_blocking(move || facade.read_status(&storage));
        Ok(status.await?)
    }

    /// Keys that clients wrote or deleted. The sum over a cluster counts each once, unlike that of the engines' counters.
    pub(crate) fn client_writes(&self, stats: &EngineStats) -> u64 {
        self.cluster.as_ref().map_or(stats.writes + stats.deletes, |cluster| cluster.figures.client_writes())
    }

    /// A standalone node has no other node to wait for.
    fn has_enabled(&self, feature: Feature) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| cluster.book.require(feature).is_ok())
    }

    fn engine_status(&self, storage: &StorageFigures) -> v1::NodeStatus {
        let mut status = convert::status(&storage.stats, self.policy.lock().paused);
        status.memory_needed_bytes =
            self.engine.memory_needed().map_or(0, |bytes| memory::limit_for_engine(bytes, self.cluster.is_some()));
        for (index, (tier, forecast)) in status.tiers.iter_mut().zip(&storage.forecasts).enumerate() {
            tier.forecast = Some(convert::forecast(forecast, index + 1 == storage.forecasts.len()));
            tier.cost_per_gib_month = self.metrics.tier_prices.lock().get(&tier.name).copied();
        }
        status
    }

    fn read_status(&self, storage: &StorageFigures) -> v1::NodeStatus {
        let stats = &storage.stats;
        let health = self.health.now();
        let unfitness = |(cause, reason): (Cause, String)| v1::Unfitness { cause: cause.label().to_owned(), reason };
        let uptime = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let cluster = self.cluster.as_deref();
        let tiers: Vec<&str> = stats.tiers.iter().map(|tier| tier.name.as_str()).collect();
        let round_trip = |(node, trip, heard): (thermocline_shard::NodeId, Duration, Duration)| v1::RoundTrip {
            node: node.0,
            micros: u64::try_from(trip.as_micros()).unwrap_or(u64::MAX),
            heard_ms_ago: convert::millis(heard),
        };
        v1::NodeStatus {
            node_id: cluster.map_or(0, |cluster| cluster.book.me().0),
            cluster_id: cluster.map(|cluster| cluster.id.clone()).unwrap_or_default(),
            state_damage: cluster.and_then(Cluster::state_damage).unwrap_or_default().to_owned(),
            leaving: self.health.leaving_until.borrow().is_some_and(|until| Instant::now() < until),
            restores: cluster.and_then(|cluster| cluster.book.restores()).map(Into::into),
            fenced_nodes: cluster.map(|cluster| cluster.book.fenced_nodes()).unwrap_or_default(),
            converts_replicas: cluster.is_some(),
            accepts_sorted_imports: cluster.is_some_and(|cluster| !cluster.journal.is_spooling())
                && self.metrics.resources.watch.streams.get() == 0,
            zone: cluster.map(|cluster| cluster.zone.clone()).unwrap_or_default(),
            shards: cluster.map(|cluster| shard_status::statuses(cluster, &tiers)).unwrap_or_default(),
            round_trips: cluster.map(|cluster| cluster.trips.all()).into_iter().flatten().map(round_trip).collect(),
            broken_links: cluster
                .iter()
                .flat_map(|cluster| cluster.book.links.broken())
                .map(|(node, relay)| v1::BrokenLink { node: node.0, relay: relay.map_or(0, |relay| relay.0) })
                .collect(),
            isolated: cluster.is_some_and(|cluster| cluster.isolation.is_isolated()),
            node: self.node.clone(),
            version: crate::VERSION.to_owned(),
            health: health.message().into(),
            health_reason: self.health_reason(&health),
            unfit: self.health.fitness().causes().into_iter().map(unfitness).collect(),
            disk_latency_micros: self.health.disk_latency_micros(),
            tiers_full: self.engine.recent_refusal().map(|refusal| refusal.to_string()).unwrap_or_default(),
            uptime_ms: uptime,
            range_start: self.range.start().to_vec().into(),
            range_end: self.range.end().to_vec().into(),
            tiers_generation: self.tiers_generation.load(Ordering::Relaxed),
            load: Some(v1::DeviceLoad {
                network_bytes_per_second: self.metrics.resources.network_bytes_per_second.load(Ordering::Relaxed),
                ..convert::load(&self.load.borrow())
            }),
            ..self.engine_status(storage)
        }
    }

    /// Why the node does not serve fully, or what is wrong although it does.
    fn health_reason(&self, health: &NodeHealth) -> String {
        let panicked = self.upkeep.panicked();
        if health.reason().is_empty() && !panicked.is_empty() {
            return format!(
                "background tasks panicked and were restarted (see the node's log): {}",
                panicked.join(", ")
            );
        }
        health.reason().to_owned()
    }

    fn facts(&self, storage: &StorageFigures, shards: &[v1::ShardStatus]) -> Facts {
        Facts {
            replicas: ReplicaFigures::of(shards),
            uptime: self.started.elapsed(),
            health: self.health.now(),
            stats: storage.stats.clone(),
            disk_usage: storage.disk_usage.clone(),
            load: *self.load.borrow(),
            pools: vec![("requests", self.requests.state()), ("scans", self.scans.state())],
        }
    }
}

/// Samples the load until the token is cancelled.
pub async fn sample_load(
    sampler: Arc<tokio::sync::Mutex<LoadSampler>>,
    loads: watch::Sender<Load>,
    stop: CancellationToken,
) {
    let mut sampler = sampler.lock().await;
    let mut ticks = tokio::time::interval(LOAD_INTERVAL);
    let mut last = Instant::now();
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let now = Instant::now();
        loads.send_replace(sampler.sample(now.duration_since(last)));
        last = now;
    }
}
