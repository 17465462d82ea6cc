//! Nodes in one process, with real connections between them.
#![allow(clippy::unwrap_used)]
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineOptions, Environment, KeyRange, Medium, TierSpec};
use thermocline_proto::replica::v1 as proto;
use thermocline_proto::replica::v1::replicas_server::ReplicasServer;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::raft::{Transport, message};
use thermocline_shard::{Epoch, NodeId, ShardDescriptor};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::cluster::{Cluster, ClusterSettings, FIRST_REPLICA, FIRST_SHARD};
use crate::frames::{Event, Handler, Hello, Method, Responder};
use crate::membership::NodeEntry;
use crate::replication::appending::Appending;
use crate::replication::{ReplicasService, only_for};
use crate::tasks::greeting;

/// A bound for hangs, not for speed.
const TIMEOUT: Duration = Duration::from_secs(60);
const FOLLOWER: NodeId = NodeId(2);

/// A node that serves `Replicas` until it is dropped.
struct Node {
    cluster: Arc<Cluster>,
    tasks: JoinSet<()>,
    _folder: tempfile::TempDir,
}

impl Node {
    async fn start(id: NodeId, listener: TcpListener, advertised: String) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let tier = TierSpec::new("hot", 0, Medium::Nvme, folder.path().join("hot"), 1 << 30);
        let environment = Environment::system(7);
        let clock = Arc::clone(&environment.clock);
        let engine = Engine::open(EngineOptions::new(vec![tier], 64 << 20), environment).unwrap();
        let source = Some(listener.local_addr().unwrap().ip());
        let settings =
            ClusterSettings { id: "c".to_owned(), seeds: Vec::new(), zone: String::new(), advertise: None, source };
        let [name, zone, kv, admin] = [const { String::new() }; 4];
        let me = NodeEntry { node: id.0, name, zone, kv, admin, peer: advertised, revision: 0 };
        let cluster = Box::pin(Cluster::open(&settings, &engine, folder.path(), id.0, me, clock)).await.unwrap();
        let service = ReplicasService::new(Arc::clone(&cluster.host), engine, Arc::clone(&cluster.book));
        let service = InterceptedService::new(ReplicasServer::new(service), only_for("c".to_owned(), id));
        let mut tasks = JoinSet::new();
        let router = Server::builder().add_service(service);
        tasks.spawn(async move { router.serve_with_incoming(TcpIncoming::from(listener)).await.unwrap() });
        Self { cluster, tasks, _folder: folder }
    }

    async fn leader() -> Self {
        let (listener, address) = listen(1, 0).await;
        Self::start(NodeId(1), listener, address.to_string()).await
    }

    fn learn(&self, other: &Self) {
        self.cluster.book.learn(other.cluster.book.nodes(), &[], 0);
    }

    fn greet(&mut self) {
        self.tasks.spawn(greeting::greet(Arc::clone(&self.cluster), CancellationToken::new()));
    }

    /// Whether the follower's node responds to a request with this many bytes of entries. It has no replica, and says so.
    async fn reaches_follower(&self, appending: &Appending, bytes: usize) -> bool {
        let entries = (bytes > 0).then(|| bytes::Bytes::from(vec![0; bytes])).into_iter().collect();
        let request = proto::AppendRequest { to: 9, entries, ..proto::AppendRequest::default() };
        let refusal = appending.append(&self.cluster.lines, self.cluster.mesh(), FOLLOWER, request).await.unwrap_err();
        refusal.message().contains("is not on this node")
    }
}

async fn listen(host: u8, port: u16) -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), port)).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.unwrap()
}

/// A link that carries the first 256 KiB of each connection to `target`, and the rest once `released` is cancelled.
async fn slow_link(listener: TcpListener, target: SocketAddr, full: Arc<Notify>, released: CancellationToken) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        let (mut from_far, mut to_far) = TcpStream::connect(target).await.unwrap().into_split();
        let (mut from_near, mut to_near) = near.into_split();
        let (full, released) = (Arc::clone(&full), released.clone());
        connections.spawn(async move { tokio::io::copy(&mut from_far, &mut to_near).await.map(drop) });
        connections.spawn(async move {
            tokio::io::copy(&mut (&mut from_near).take(256 << 10), &mut to_far).await?;
            full.notify_one();
            released.cancelled().await;
            tokio::io::copy(&mut from_near, &mut to_far).await?;
            to_far.shutdown().await
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_and_small_entries_overtake_a_large_entry_on_a_slow_link() {
    let ((listener, address), (link, advertised)) = (listen(1, 0).await, listen(1, 0).await);
    let (leader, mut follower) = (Node::leader().await, Node::start(FOLLOWER, listener, advertised.to_string()).await);
    let (full, released) = (Arc::<Notify>::default(), CancellationToken::new());
    follower.tasks.spawn(slow_link(link, address, Arc::clone(&full), released.clone()));
    leader.learn(&follower);
    let appending = Appending::default();

    let others = async {
        full.notified().await;
        assert!(leader.reaches_follower(&appending, 0).await, "a heartbeat");
        assert!(leader.reaches_follower(&appending, 1000).await, "a small entry");
        released.cancel();
    };
    let (large, ()) = in_time(futures::future::join(leader.reaches_follower(&appending, 3 << 20), others)).await;
    assert!(large);
}

/// The name `localhost` stands for a stale DNS record: it resolves to a listener that never responds, and the node is elsewhere.
async fn moved_listener() -> (TcpListener, TcpListener, String) {
    loop {
        let (stale, address) = listen(1, 0).await;
        if let Ok(moved) = TcpListener::bind((Ipv4Addr::new(127, 0, 0, 78), address.port())).await {
            return (stale, moved, format!("localhost:{}", address.port()));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_new_ip_address_is_reached_and_heard_while_its_name_has_the_old_one() {
    let (_stale, moved, name) = moved_listener().await;
    let (mut leader, mut follower) = (Node::leader().await, Node::start(FOLLOWER, moved, name).await);
    leader.learn(&follower);
    follower.learn(&leader);
    leader.cluster.book.note_caller(FOLLOWER, Ipv4Addr::LOCALHOST.into());
    leader.greet();
    follower.greet();

    let appending = Appending::default();
    in_time(async {
        while !leader.reaches_follower(&appending, 0).await || leader.cluster.trips.all().is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!(leader.cluster.trips.all()[0].0, FOLLOWER);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_address_at_which_another_node_answers_is_not_used() {
    let (_stale, moved, name) = moved_listener().await;
    let ip = moved.local_addr().unwrap().ip();
    let (leader, other) = (Node::leader().await, Node::start(NodeId(3), moved, name.clone()).await);
    let entry = NodeEntry { node: FOLLOWER.0, kv: name.clone(), ..other.cluster.book.nodes().remove(0) };
    leader.cluster.book.learn(vec![entry], &[], 0);

    assert!(!greeting::try_source(&leader.cluster, FOLLOWER, ip).await);
    assert_eq!(leader.cluster.lines.kv_address(FOLLOWER).unwrap(), name);
    assert!(leader.cluster.trips.all().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_learns_the_fence_of_a_restore_from_its_voters() {
    let (listener, address) = listen(1, 0).await;
    let (candidate, voter) = (Node::leader().await, Node::start(FOLLOWER, listener, address.to_string()).await);
    let keys = KeyRange::new("", FIRST_OWN_KEY).unwrap();
    let shard = ShardDescriptor { shard: FIRST_SHARD, range: keys.clone(), epoch: Epoch(1), version_base: 0 };
    voter.cluster.host.begin(FIRST_REPLICA, shard).await.unwrap();
    let restore = v1::RestoreState { keys: Some(v1::RestoredKeys::default()), ..v1::RestoreState::default() };
    voter.cluster.book.learn_restores(Some(&v1::UnfinishedRestores { revision: 1, restores: vec![restore] }));
    candidate.learn(&voter);
    let is_fenced = || candidate.cluster.book.restore_fence.blocks_scan(&keys);
    assert!(!is_fenced());

    let request = proto::VoteRequest { vote: Some(proto::Vote::default()), ..proto::VoteRequest::default() };
    let (request, pre) = message::known_vote_request(&request).unwrap();
    let member = voter.cluster.host.resident(FIRST_REPLICA).unwrap().replica().group().members[&FIRST_REPLICA];
    candidate.cluster.wire.vote(FIRST_REPLICA, member, request, pre, TIMEOUT).await.unwrap();
    assert!(is_fenced());
}

/// Answers every request with its node's number.
struct Identify(u64);

impl Handler for Identify {
    fn serve(&self, _: Method, _: Bytes, responder: Responder) -> std::io::Result<futures::future::BoxFuture<'_, ()>> {
        Ok(Box::pin(async move { responder.respond(&self.0, None) }))
    }
}

impl Node {
    fn start_mesh(&mut self) {
        let handler = Arc::new(Identify(self.cluster.book.me().0));
        self.tasks.spawn(self.cluster.mesh().start("c".to_owned(), handler, 1, CancellationToken::new()));
    }

    /// The number of the node that answers a frame for `node`.
    async fn identify(&self, node: NodeId) -> u64 {
        loop {
            if let Some(link) = self.cluster.mesh().link(node)
                && let Some(mut pending) = link.request(Method::Call, 0, |_| ()).await
                && let Event::Response(response) = pending.event().await
            {
                return prost::Message::decode(response).unwrap();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_framed_connection_carries_the_requests_of_both_nodes() {
    let ((listener, _), (frames, advertised)) = (listen(1, 0).await, listen(1, 0).await);
    let (mut leader, mut follower) =
        (Node::leader().await, Node::start(FOLLOWER, listener, advertised.to_string()).await);
    leader.learn(&follower);
    follower.learn(&leader);
    leader.start_mesh();
    follower.start_mesh();
    let mesh = Arc::clone(follower.cluster.mesh());
    follower.tasks.spawn(async move {
        let (socket, _) = frames.accept().await.unwrap();
        drop(mesh.accept(Box::new(socket), false, &CancellationToken::new()).await);
    });
    assert_eq!(in_time(leader.identify(FOLLOWER)).await, 2);
    assert_eq!(in_time(follower.identify(NodeId(1))).await, 1, "although the leader accepts no frames");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_for_another_cluster_or_node_are_refused() {
    let (mut node, shutdown) = (Node::leader().await, CancellationToken::new());
    node.start_mesh();
    for (cluster, to, is_admitted) in [("c", 1, true), ("other", 1, false), ("c", 3, false)] {
        let hello = Hello { cluster: cluster.to_owned(), from: FOLLOWER, to: NodeId(to), stripe: 0, is_two_way: true };
        let (mut near, far) = tokio::io::duplex(1000);
        let offering = async move { hello.offer(&mut near).await };
        let accepting = node.cluster.mesh().accept(Box::new(far), false, &shutdown);
        assert_eq!(in_time(futures::future::join(offering, accepting)).await.0.is_ok(), is_admitted);
    }
}
