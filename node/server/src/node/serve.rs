//! Puts the services behind the sockets.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use thermocline_changes::{Archiver, Backups, Cuts, Feed, Watches};
use thermocline_cluster::frames::Handler;
use thermocline_cluster::{
    FeaturesService, FitnessService, FrameService, Mesh, RelayService, RepairService, ReplicasService, SalvageService,
    ShardCallsService, only_members,
};
use thermocline_engine::Durability;
use thermocline_maintenance::clocks::ClocksService;
use thermocline_maintenance::expiry;
use thermocline_maintenance::key_eviction::KeyEviction;
use thermocline_maintenance::recovery::RecoveryService;
use thermocline_maintenance::scrub::Scrubber;
use thermocline_node_config::ArchiveConfig;
use thermocline_proto::replica::v1::cut_peers_server::CutPeersServer;
use thermocline_proto::replica::v1::eviction_peers_server::EvictionPeersServer;
use thermocline_proto::replica::v1::features_server::FeaturesServer;
use thermocline_proto::replica::v1::feed_server::FeedServer;
use thermocline_proto::replica::v1::fitness_reports_server::FitnessReportsServer;
use thermocline_proto::replica::v1::redis_peers_server::RedisPeersServer;
use thermocline_proto::replica::v1::relay_server::RelayServer;
use thermocline_proto::replica::v1::repair_server::RepairServer;
use thermocline_proto::replica::v1::replicas_server::ReplicasServer;
use thermocline_proto::replica::v1::salvage_server::SalvageServer;
use thermocline_proto::replica::v1::shard_calls_server::ShardCallsServer;
use thermocline_proto::v1::admin_server::AdminServer;
use thermocline_proto::v1::archive_server::ArchiveServer;
use thermocline_proto::v1::backups_server::BackupsServer;
use thermocline_proto::v1::capacity_server::CapacityServer;
use thermocline_proto::v1::clocks_server::ClocksServer;
use thermocline_proto::v1::cuts_server::CutsServer;
use thermocline_proto::v1::kv_server::KvServer;
use thermocline_proto::v1::prefixes_server::PrefixesServer;
use thermocline_proto::v1::reads_server::ReadsServer;
use thermocline_proto::v1::records_server::RecordsServer;
use thermocline_proto::v1::recovery_server::RecoveryServer;
use thermocline_proto::v1::restores_server::RestoresServer;
use thermocline_proto::v1::scrub_server::ScrubServer;
use thermocline_proto::v1::security_server::SecurityServer;
use thermocline_proto::v1::slow_log_server::SlowLogServer;
use thermocline_proto::v1::statistics_server::StatisticsServer;
use thermocline_proto::v1::transfer_server::TransferServer;
use thermocline_proto::{DESCRIPTOR_SET, MAX_BACKUP_MESSAGE_BYTES};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic_health::server::HealthReporter;

use super::connections::{Acceptor, Connection, Timeouts, protocols};
use super::descriptors::ConnectionLimits;
use super::listener::Listeners;
use super::{Node, NodeError, seed};
use crate::metrics::Metered;
use crate::prefetch::Chains;
use crate::redis::PeersService;
use crate::security::{Port, Security, SecurityService};
use crate::service::admin::{AdminService, CapacityService, PrefixesService, StatisticsService};
use crate::service::backups::BackupsService;
use crate::service::feed::{ArchiveService, FeedService, WatchService};
use crate::service::kv::{Counted, DataPlane, KvService, Plane, ReadsService, ShardPlane, TransferService};
use crate::service::limits::{ARRIVAL, MAX_MESSAGE_BYTES};
use crate::service::records::RecordsService;
use crate::{health, http};

/// Calls of one connection that are read at once. What they all hold together is bounded by [`Counted`] while they
/// arrive, and by admission from then on.
const CALLS_PER_CONNECTION: usize = 256;
/// A client whose machine has vanished is noticed after this and the time of the answer.
const KEEPALIVE: Duration = Duration::from_secs(30);
const KEEPALIVE_ANSWER: Duration = Duration::from_secs(10);
/// Windows of a stream and a connection: a batch of the largest size passes without waiting for every 64 KiB of it.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// A client's largest write grows by the framing of its log entry, and followers must still accept it. A snapshot can carry
/// the locks of such a write, and 16 MiB of stored replies.
const MAX_PEER_MESSAGE_BYTES: usize = MAX_MESSAGE_BYTES + (24 << 20);

impl Node {
    pub(super) fn serve(
        &mut self,
        listeners: Listeners,
        durability: Durability,
        mut limits: ConnectionLimits,
        checkpoint_directory: Option<PathBuf>,
        archive: Option<&ArchiveConfig>,
    ) -> Result<(), NodeError> {
        let facade = Arc::clone(&self.facade);
        let plane = Arc::new(DataPlane {
            engine: facade.engine.clone(),
            range: facade.range.clone(),
            durability,
            requests: facade.requests.clone(),
            scans: facade.scans.clone(),
            metrics: Arc::clone(&facade.metrics),
        });
        let shards = facade.cluster.clone().map(|cluster| {
            let chains = Chains::new(facade.load.borrow().memory_limit_bytes, seed("prefetch"));
            Arc::new(ShardPlane::with_chains(cluster, Arc::clone(&plane), chains))
        });
        let plane = shards.clone().map_or(Plane::Alone(plane), Plane::Shards);
        let store = shards.as_ref().map(|plane| Arc::clone(&plane.store));
        let watches = facade.cluster.clone().zip(store.clone()).map(|(cluster, store)| {
            let (metrics, memory_limit) = (&facade.metrics.resources.watch, facade.load.borrow().memory_limit_bytes);
            Watches::new(Feed::new(cluster, store), metrics.clone(), memory_limit, self.accepting.clone())
        });
        let redis = listeners.redis.zip(shards.as_deref()).zip(watches.clone());
        let redis =
            redis.and_then(|((listener, plane), watches)| self.serve_redis(listener, plane, watches, &mut limits));
        let reads = shards.map(|plane| ReadsServer::new(ReadsService(plane)));
        let transfer = TransferService::new(plane.clone(), self.accepting.clone(), || seed("import"));
        let transfer = TransferServer::new(transfer).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let transfer = Counted::new(transfer, facade.requests.clone(), ARRIVAL);
        let mut kv = KvService::new(plane, Arc::clone(&facade.metrics));
        kv.batch_get_limit = self.protocols.batch_get_limit;
        let kv = KvServer::new(kv).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let kv = Counted::new(kv, facade.requests.clone(), ARRIVAL);
        let kv = Metered::new(kv, Arc::clone(&facade.metrics));
        let statistics = StatisticsServer::new(StatisticsService::new(Arc::clone(&facade)));
        let admin = AdminService::new(Arc::clone(&facade), Arc::clone(&self.moves), self.accepting.clone());
        let admin = Arc::new(admin.with_checkpoint_directory(checkpoint_directory));
        let replicated = facade.cluster.clone().zip(store.clone());
        if let Some((cluster, store)) = replicated.clone() {
            let sweeping = expiry::run(cluster, store, redis.clone(), facade.metrics.resources.expiry.clone());
            self.background.spawn(self.accepting.clone().run_until_cancelled_owned(sweeping).map(drop));
        }
        let eviction = replicated.clone().map(|(cluster, store)| {
            let eviction =
                KeyEviction::new(cluster, store, redis.clone(), facade.metrics.resources.evicted_keys.clone());
            self.background.spawn(self.running.clone().run_until_cancelled_owned(eviction.clone().run()).map(drop));
            EvictionPeersServer::new(eviction)
        });
        let clocks = replicated
            .clone()
            .map(|(cluster, store)| ClocksServer::new(ClocksService::new(cluster, store, self.accepting.clone())));
        let (metrics, stop) = (&facade.metrics.resources, self.accepting.clone());
        let changes = replicated.map(|(cluster, store)| {
            Arc::new(BackupsService {
                cluster_id: cluster.id.clone(),
                cuts: Cuts::new(Arc::clone(&cluster), metrics.cut_pause.clone(), seed("cuts")),
                feed: Feed::new(Arc::clone(&cluster), Arc::clone(&store)),
                backups: Backups::new(cluster, store, admin.clone(), metrics.last_backup.clone(), stop.clone()),
                stop,
            })
        });
        let admin = AdminServer::from_arc(admin);
        let feed = changes.as_ref().map(|changes| changes.feed.clone());
        let archive = archive.zip(feed.clone()).map(|(config, feed)| self.start_archive(config, feed));
        let archive = archive.transpose()?.map(ArchiveServer::new);
        let scrub = facade.cluster.clone().map(|cluster| {
            let scrubber = Scrubber::new(cluster, facade.metrics.resources.scrub.clone());
            scrubber.run(&mut self.background, &self.accepting);
            ScrubServer::from_arc(scrubber)
        });
        let recovery = facade.cluster.clone().map(|cluster| RecoveryServer::new(RecoveryService(cluster)));
        let prefixes = facade.cluster.clone().map(|cluster| PrefixesServer::new(PrefixesService::new(cluster)));
        let with_admin_api = |routes: Routes| {
            let routes = routes.add_service(admin.clone()).add_service(statistics.clone());
            let routes = routes.add_service(SlowLogServer::from_arc(Arc::clone(&facade.metrics.slow_log)));
            let routes = recovery.iter().cloned().fold(routes, Routes::add_service);
            let routes = prefixes.iter().cloned().fold(routes, Routes::add_service);
            let routes = scrub.iter().cloned().fold(routes, Routes::add_service);
            let routes = clocks.iter().cloned().fold(routes, Routes::add_service);
            let routes = archive.iter().cloned().fold(routes, Routes::add_service);
            let Some(changes) = changes.clone() else { return routes };
            let limit = MAX_BACKUP_MESSAGE_BYTES;
            routes
                .add_service(BackupsServer::from_arc(Arc::clone(&changes)).max_decoding_message_size(limit))
                .add_service(CutsServer::from_arc(Arc::clone(&changes)).max_decoding_message_size(limit))
                .add_service(RestoresServer::from_arc(changes))
        };

        let (reporter, service) = tonic_health::server::health_reporter();
        self.report(reporter);
        let mut routes = Routes::new(kv).add_service(service).add_service(reflection()?);
        routes = routes.add_service(Metered::new(transfer, Arc::clone(&facade.metrics)));
        if let Some(frontend) = redis.clone() {
            routes = routes.add_service(self.relayed_sessions(frontend, limits.kv));
        }
        if let Some(reads) = reads {
            let reads = Counted::new(reads, facade.requests.clone(), ARRIVAL);
            routes = routes.add_service(Metered::new(reads, Arc::clone(&facade.metrics)));
        }
        if let Some(store) = store.clone() {
            let resolving = self.running.clone().run_until_cancelled_owned(Arc::clone(&store).resolve_transactions());
            self.background.spawn(resolving.map(drop));
            let records = RecordsServer::new(RecordsService { store, metrics: Arc::clone(&facade.metrics) });
            let records =
                Counted::new(records.max_decoding_message_size(MAX_MESSAGE_BYTES), facade.requests.clone(), ARRIVAL);
            routes = routes.add_service(Metered::new(records, Arc::clone(&facade.metrics)));
        }
        if let Some((feed, watches)) = feed.zip(watches) {
            let upkeep = self.running.clone().run_until_cancelled_owned(feed.maintain_retention());
            self.background.spawn(upkeep.map(drop));
            routes = WatchService(watches).add_to(routes, &facade);
        }
        if self.security.is_some() {
            // Users have no client certificate, which the admin port requires.
            routes = with_admin_api(routes);
        }
        let acceptor = self.acceptor("kv", limits.kv, &self.accepting);
        self.listen(acceptor, listeners.kv, self.grpc(Port::Client, server(), routes));

        let (reporter, service) = tonic_health::server::health_reporter();
        self.report(reporter);
        let mut routes = with_admin_api(Routes::new(service).add_service(reflection()?));
        routes = routes.add_service(CapacityServer::new(CapacityService(Arc::clone(&facade))));
        if let Some(security) = &self.security {
            routes = routes.add_service(SecurityServer::new(SecurityService(Arc::clone(security))));
        }
        let acceptor = self.acceptor("admin", limits.admin, &self.accepting);
        self.listen(acceptor, listeners.admin, self.grpc(Port::Members, server(), routes));

        if let (Some(cluster), Some((store, changes)), Some(listener)) =
            (&facade.cluster, store.zip(changes), listeners.peer)
        {
            let service =
                ReplicasService::new(Arc::clone(&cluster.host), facade.engine.clone(), Arc::clone(&cluster.book))
                    .with_clock(Arc::clone(&cluster.clock));
            let service = ReplicasServer::new(service).max_decoding_message_size(MAX_PEER_MESSAGE_BYTES);
            let only_ours = only_members(cluster.id.clone(), Arc::clone(&cluster.book));
            let features = InterceptedService::new(FeaturesServer::new(FeaturesService::default()), only_ours.clone());
            let handler: Arc<dyn Handler> =
                Arc::new(FrameService { store: Arc::clone(&store), host: Arc::clone(&cluster.host) });
            let mesh = Arc::clone(cluster.mesh());
            self.background.spawn(mesh.start(cluster.id.clone(), handler, limits.peer, self.running.clone()));
            let calls = ShardCallsServer::new(ShardCallsService { store, stop: self.running.clone() });
            let calls =
                InterceptedService::new(calls.max_decoding_message_size(MAX_PEER_MESSAGE_BYTES), only_ours.clone());
            let feed = InterceptedService::new(FeedServer::new(FeedService(changes.feed.clone())), only_ours.clone());
            let redis = PeersService { frontend: redis, cluster: Arc::clone(cluster), stop: self.accepting.clone() };
            let redis = RedisPeersServer::new(redis).max_decoding_message_size(MAX_PEER_MESSAGE_BYTES);
            let redis = InterceptedService::new(redis, only_ours.clone());
            let fitness = FitnessReportsServer::new(FitnessService(Arc::clone(cluster)));
            let fitness = InterceptedService::new(fitness, only_ours.clone());
            let repair = RepairServer::new(RepairService(Arc::clone(cluster)));
            let repair = InterceptedService::new(repair, only_ours.clone());
            let salvage = SalvageServer::new(SalvageService(Arc::clone(cluster)));
            let salvage = InterceptedService::new(salvage, only_ours.clone());
            let relay = RelayServer::new(RelayService::new(cluster.lines.clone(), limits.peer, self.running.clone()));
            let relay = InterceptedService::new(relay, only_ours.clone());
            let cuts = CutPeersServer::from_arc(changes).max_decoding_message_size(MAX_PEER_MESSAGE_BYTES);
            let cuts = InterceptedService::new(cuts, only_ours.clone());
            let eviction = eviction.map(|eviction| InterceptedService::new(eviction, only_ours.clone()));
            let service = InterceptedService::new(service, only_ours);
            // Until the very end: others need this node's votes while they take over what it led.
            let acceptor = self.acceptor("peer", limits.peer, &self.running);
            let routes =
                Routes::new(service).add_service(features).add_service(feed).add_service(calls).add_service(redis);
            let routes = routes.add_service(fitness).add_service(repair).add_service(salvage).add_service(relay);
            let routes = eviction.into_iter().fold(routes.add_service(cuts), Routes::add_service);
            self.listen(acceptor, listener, peer_port(self.security.clone(), mesh, routes));
        }

        let routes = http::routes(Arc::clone(&facade));
        let acceptor = self.acceptor("http", limits.http, &self.running);
        self.listen(acceptor, listeners.http, move |connection| protocols::http(routes.clone(), connection));
        Ok(())
    }

    fn start_archive(&mut self, config: &ArchiveConfig, feed: Feed) -> Result<ArchiveService, NodeError> {
        let archiver = Archiver::new(config, feed, self.facade.metrics.resources.archive.clone())
            .map_err(|error| NodeError::Ended { listener: "the archive client", reason: error.to_string() })?;
        archiver.run(&mut self.background, &self.running);
        Ok(ArchiveService(archiver))
    }

    pub(super) fn acceptor(&self, listener: &'static str, limit: u64, stop: &CancellationToken) -> Acceptor {
        Acceptor::new(limit, Timeouts::default(), self.facade.metrics.resources.listener(listener), stop.clone())
    }

    pub(super) fn listen<F>(
        &mut self,
        acceptor: Acceptor,
        listener: TcpListener,
        serve: impl Fn(Connection) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        self.servers.spawn(acceptor.run(listener, serve).map(Ok));
    }

    fn report(&mut self, reporter: HealthReporter) {
        let board = self.facade.health.clone();
        self.background.spawn(health::report(board, reporter, self.accepting.clone()));
    }

    fn grpc(
        &self,
        port: Port,
        server: Server,
        routes: Routes,
    ) -> impl Fn(Connection) -> BoxFuture<'static, ()> + use<> {
        guarded(self.security.clone(), port, server, routes)
    }
}

/// Serves the connections of a gRPC port, behind TLS and authentication if the node has them.
pub(super) fn guarded(
    security: Option<Arc<Security>>,
    port: Port,
    server: Server,
    routes: Routes,
) -> impl Fn(Connection) -> BoxFuture<'static, ()> {
    let routes = routes.prepare();
    move |connection| match security.clone() {
        Some(security) => {
            protocols::secured_grpc(server.clone(), routes.clone(), None, security, port, connection).boxed()
        }
        None => protocols::grpc(server.clone(), routes.clone(), connection).boxed(),
    }
}

/// As [`guarded`], for the port that serves frames too.
fn peer_port(
    security: Option<Arc<Security>>,
    mesh: Arc<Mesh>,
    routes: Routes,
) -> impl Fn(Connection) -> BoxFuture<'static, ()> {
    let routes = routes.prepare();
    move |connection| {
        let (server, routes, mesh) = (peer_server(), routes.clone(), Arc::clone(&mesh));
        match security.clone() {
            Some(security) => {
                protocols::secured_grpc(server, routes, Some(mesh), security, Port::Members, connection).boxed()
            }
            None => protocols::grpc_or_frames(server, routes, mesh, connection).boxed(),
        }
    }
}

pub(super) fn server() -> Server {
    Server::builder()
        .concurrency_limit_per_connection(CALLS_PER_CONNECTION)
        // Further calls wait in the client: here their bodies would wait uncounted.
        .max_concurrent_streams(u32::try_from(CALLS_PER_CONNECTION).ok())
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE_ANSWER))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
}

/// Other nodes are trusted not to overrun this one, and a vote must not wait behind a snapshot.
fn peer_server() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE_ANSWER))
        .initial_stream_window_size(CONNECTION_WINDOW)
        .initial_connection_window_size(4 * CONNECTION_WINDOW)
}

pub(super) fn reflection() -> Result<
    tonic_reflection::server::v1::ServerReflectionServer<impl tonic_reflection::server::v1::ServerReflection>,
    NodeError,
> {
    Ok(tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1()?)
}
