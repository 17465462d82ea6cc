//! An edge or a validator from start to stop.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use thermocline_proto::v1::security_server::SecurityServer;
use thermocline_system::{Load, LoadSampler, Roots};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::connections::{Acceptor, Connection, Timeouts, protocols, redis};
use super::descriptors::{self, ConnectionLimits};
use super::listener::{Bound, Listeners};
use super::serve::{guarded, reflection, server};
use super::{NodeError, Stopped, seed};
use crate::admission::AdmissionPool;
use crate::args::RequestLimits;
use crate::config::{Announcement, Configuration, Settings};
use crate::health::{self, HealthBoard};
use crate::layers::{self, Context, LayerError, Reporter, StatusService};
use crate::metrics::NodeMetrics;
use crate::ready_file::Addresses;
use crate::security::{Port, Security, SecurityService};
use crate::{facade, memory};

/// A running node without Raft shards.
pub(crate) struct LayerNode {
    pub(crate) addresses: Addresses,
    reporter: Arc<Reporter>,
    /// Ends the gRPC and Redis listeners.
    draining: CancellationToken,
    /// Ends the probes and the layer.
    running: CancellationToken,
    listeners: JoinSet<()>,
    layer: JoinSet<Result<(), LayerError>>,
    background: JoinSet<()>,
}

impl LayerNode {
    /// Returns when the node listens.
    pub(crate) async fn start(
        configuration: Configuration,
        limits: RequestLimits,
        metrics: Arc<NodeMetrics>,
        security: Option<Arc<Security>>,
    ) -> Result<Self, LayerError> {
        let bound =
            Bound::bind(&configuration.settings)?.with_redis(configuration.redis.as_ref().map(|redis| redis.listen))?;
        let announcement = Arc::new(configuration.protocols.announcement.clone());
        let is_edge = configuration.edge.is_some();
        let context = Context {
            budget: memory::budget(&configuration.settings),
            configuration,
            dialer: security.as_ref().map(|security| security.dialer.clone()).unwrap_or_default(),
            metrics,
            requests: AdmissionPool::for_any_message(limits.requests),
            draining: CancellationToken::new(),
        };
        let layer = Box::pin(layers::open(&context)).await?;
        let Context { configuration: Configuration { settings, .. }, budget, metrics, draining, .. } = context;
        let (loads, load) = watch::channel(Load { memory_limit_bytes: budget.limit, ..Load::default() });
        let (health, started) = (HealthBoard::new(layer.health()), Instant::now());
        let mut node = Self {
            addresses: bound.addresses(),
            reporter: Arc::new(Reporter { node: settings.node.clone(), layer, health, metrics, load, started }),
            draining,
            running: CancellationToken::new(),
            listeners: JoinSet::new(),
            layer: JoinSet::new(),
            background: JoinSet::new(),
        };
        node.spawn_tasks(&settings, budget.limit, loads);
        // The peers' share of the descriptors stays free for the layer's own connections.
        let connections = ConnectionLimits::within(descriptors::limit(), budget.connections(), true);
        node.serve(bound.listen()?, connections, is_edge, announcement, security)?;
        Ok(node)
    }

    /// Waits until the layer or a listener ends by itself.
    pub(crate) async fn failed(&mut self) -> LayerError {
        let ended = tokio::select! {
            Some(ended) = self.layer.join_next() => ended,
            Some(ended) = self.listeners.join_next() => ended.map(Ok),
        };
        match ended {
            Ok(Ok(())) => "a task of the node ended although no shutdown was requested".into(),
            Ok(Err(error)) => error,
            Err(error) => NodeError::from(error).into(),
        }
    }

    /// Drains the listeners, and then closes the layer.
    pub(crate) async fn stop(mut self, grace: Duration) -> Result<Stopped, LayerError> {
        self.reporter.health.drain();
        self.draining.cancel();
        let drained = timeout(grace, async { while self.listeners.join_next().await.is_some() {} }).await.is_ok();
        let in_flight = self.reporter.metrics.in_flight();
        self.listeners.shutdown().await;
        self.running.cancel();
        self.background.shutdown().await;
        self.layer.join_next().await.transpose()?.transpose()?;
        Ok(if drained { Stopped::Drained } else { Stopped::CutOff { in_flight } })
    }

    fn spawn_tasks(&mut self, settings: &Settings, memory_limit: u64, loads: watch::Sender<Load>) {
        let (layer, stop) = (Arc::clone(&self.reporter.layer), self.running.clone());
        self.layer.spawn(async move { layer.run(stop).await });
        let directories: Vec<&Path> = settings.tiers.iter().map(|tier| tier.path.as_path()).collect();
        let sampler = LoadSampler::new(Roots::default(), &directories, Some(memory_limit));
        self.background.spawn(facade::sample_load(Arc::new(sampler.into()), loads, self.running.clone()));
        self.background.spawn(memory::trim_near_limit(memory_limit, self.running.clone()));
        self.background.spawn(Arc::clone(&self.reporter).monitor());
    }

    fn serve(
        &mut self,
        listeners: Listeners,
        mut limits: ConnectionLimits,
        is_edge: bool,
        announcement: Arc<Announcement>,
        security: Option<Arc<Security>>,
    ) -> Result<(), NodeError> {
        let (reporter, health) = tonic_health::server::health_reporter();
        self.background.spawn(health::report(self.reporter.health.clone(), reporter, self.draining.clone()));
        let common = Routes::new(health).add_service(reflection()?);
        let status = StatusService { reporter: Arc::clone(&self.reporter), draining: self.draining.clone() };
        let layer = &self.reporter.layer;
        let mut admin = layer.admin_routes(common.clone().add_service(status));
        // Users have no client certificate, which a secured admin port requires.
        let client = layer.client_routes(if security.is_some() { admin.clone() } else { common });
        if let Some(security) = &security {
            admin = admin.add_service(SecurityServer::new(SecurityService(Arc::clone(security))));
            self.background.spawn(Arc::clone(security).reload(self.running.clone()));
        }
        let acceptor = |name, limit, stop: &CancellationToken| {
            Acceptor::new(limit, Timeouts::default(), self.reporter.metrics.resources.listener(name), stop.clone())
        };
        if let Some((listener, proxy)) = listeners.redis.zip(layer.redis()) {
            let (limit, security) = (limits.kv / 2, security.clone());
            limits.kv -= limit;
            let serve =
                move |new: Connection| redis::relay(proxy.clone(), security.clone(), Arc::clone(&announcement), new);
            self.listeners.spawn(acceptor("redis", limit, &self.draining).run(listener, serve));
        }
        let serve = guarded(security.clone(), Port::Client, server(), client);
        let serve = move |new: Connection| serve(if is_edge { new.with_max_age(edge_connection_age()) } else { new });
        self.listeners.spawn(acceptor("kv", limits.kv, &self.draining).run(listeners.kv, serve));
        let serve = guarded(security, Port::Members, server(), admin);
        self.listeners.spawn(acceptor("admin", limits.admin, &self.draining).run(listeners.admin, serve));
        let routes = Arc::clone(&self.reporter).http_routes();
        let serve = move |connection| protocols::http(routes.clone(), connection);
        self.background.spawn(acceptor("http", limits.http, &self.running).run(listeners.http, serve));
        Ok(())
    }
}

#[cfg(feature = "authority")]
impl Context {
    /// Checks the owner of the data directory, and opens the tiered engine.
    pub(crate) async fn open_engine(&self) -> Result<thermocline_engine::Engine, NodeError> {
        let Configuration { settings, tuning, .. } = self.configuration.clone();
        let environment = thermocline_engine::Environment::system(super::seed("engine seed"));
        super::open(settings, tuning, self.budget.engine, environment).await
    }
}

/// A Service balances connections and not calls, so a new edge gets traffic only if clients reconnect. The age is well within the
/// five minutes after which a HorizontalPodAutoscaler removes idle pods.
fn edge_connection_age() -> Duration {
    Duration::from_secs(60) + Duration::from_millis(seed("connection age") % 30_000)
}
