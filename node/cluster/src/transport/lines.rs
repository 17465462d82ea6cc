//! Connections to the other nodes, made when first used and again where a node has moved. They pass through a relay while a link is
//! broken.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_kv::limits::MAX_MESSAGE_BYTES;
use thermocline_proto::replica::v1::cut_peers_client::CutPeersClient;
use thermocline_proto::replica::v1::eviction_peers_client::EvictionPeersClient;
use thermocline_proto::replica::v1::feed_client::FeedClient;
use thermocline_proto::replica::v1::redis_peers_client::RedisPeersClient;
use thermocline_proto::replica::v1::replicas_client::ReplicasClient;
use thermocline_proto::replica::v1::shard_calls_client::ShardCallsClient;
use thermocline_proto::replica::v1::{Listener, TunnelTarget};
use thermocline_proto::v1::admin_client::AdminClient;
use thermocline_proto::v1::backups_client::BackupsClient;
use thermocline_proto::v1::cuts_client::CutsClient;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::v1::restores_client::RestoresClient;
use thermocline_proto::{CLUSTER_METADATA, MAX_BACKUP_MESSAGE_BYTES, NODE_METADATA};
use thermocline_security::{Dialer, MemberRole, Transport};
use thermocline_shard::NodeId;
use tokio_util::sync::CancellationToken;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::lane::Lane;
use super::routes::{Routes, with_ip};
use super::{tcp, tunnel};
use crate::frames::Socket;
use crate::membership::{Book, NodeEntry, SENDER_METADATA};

/// A node that does not take a connection so soon is away.
pub(super) const CONNECT: Duration = Duration::from_secs(2);
/// A connection that receives nothing for this long is pinged.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// A connection to a node's peer listener.
pub(crate) type PeerChannel = InterceptedService<Channel, Stamp>;
/// A client of another node's Redis front end.
pub type RedisPeer = RedisPeersClient<PeerChannel>;
/// What speaks to the replicas of a node.
pub type PeerClient = ReplicasClient<PeerChannel>;

/// Says in each call which cluster it is of and, but in a greeting, which node it is for.
#[derive(Clone)]
pub struct Stamp {
    cluster: MetadataValue<Ascii>,
    node: Option<NodeId>,
    sender: NodeId,
}

impl Interceptor for Stamp {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(CLUSTER_METADATA, self.cluster.clone());
        if let Some(node) = self.node {
            request.metadata_mut().insert(NODE_METADATA, node.0.into());
            request.metadata_mut().insert(SENDER_METADATA, self.sender.0.into());
        }
        Ok(request)
    }
}

/// An address that cannot be called.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LineError {
    /// Nobody said where the node is.
    #[error("the address of {0} is unknown")]
    Unknown(NodeId),
    /// What was said is no address.
    #[error("{address:?} is not a valid host:port")]
    Address {
        /// What was said.
        address: String,
    },
}

/// How a listener of another node is reached.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerPath {
    /// The `host:port` of the listener.
    pub address: String,
    tunnel: Option<Tunnel>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Tunnel {
    relay: NodeId,
    node: NodeId,
    listener: Listener,
}

struct Line {
    channel: Channel,
    transport: Transport,
}

/// The connections of one node. Cheap to clone.
#[derive(Clone)]
pub struct Lines {
    book: Arc<Book>,
    cluster: MetadataValue<Ascii>,
    source: Option<IpAddr>,
    dialer: Dialer,
    open: Arc<Mutex<BTreeMap<(PeerPath, Lane), Line>>>,
    routes: Arc<Routes>,
}

impl Lines {
    /// Connections to the nodes in a book, of the cluster with this id, that leave from `source` where it is given.
    pub fn new(book: Arc<Book>, cluster: &str, source: Option<IpAddr>) -> Self {
        // An id is letters, digits and `-`: the configuration is checked.
        let cluster = MetadataValue::try_from(cluster).unwrap_or_else(|_| MetadataValue::from_static("unnamed"));
        Self { book, cluster, source, dialer: Dialer::default(), open: Arc::default(), routes: Arc::default() }
    }

    pub(crate) fn dialling_with(self, dialer: Dialer) -> Self {
        Self { dialer: dialer.expecting(&[MemberRole::Active]), ..self }
    }

    /// The replicas of a node, and of no other that has its address by now.
    ///
    /// # Errors
    /// When it is not known where it is.
    pub fn peer(&self, node: NodeId) -> Result<PeerClient, LineError> {
        self.peer_on(node, Lane::Data)
    }

    /// As [`peer`](Self::peer), over the connection of one lane.
    pub(crate) fn peer_on(&self, node: NodeId, lane: Lane) -> Result<PeerClient, LineError> {
        self.peer_channel(node, lane).map(replicas)
    }

    /// A connection to a node. Another node that has its address by now refuses the calls.
    pub(crate) fn peer_channel(&self, node: NodeId, lane: Lane) -> Result<PeerChannel, LineError> {
        Ok(self.stamp(self.channel(self.path(node, Listener::Peer)?, lane)?, Some(node)))
    }

    /// Whoever is at an address.
    ///
    /// # Errors
    /// When it is no address.
    pub fn peer_at(&self, address: &str) -> Result<PeerClient, LineError> {
        self.greeter(PeerPath { address: address.to_owned(), tunnel: None })
    }

    /// As [`peer_at`](Self::peer_at) a node's address, through a relay.
    pub(crate) fn peer_through(&self, relay: NodeId, node: NodeId) -> Result<PeerClient, LineError> {
        self.greeter(self.path_through(Some(relay), node, Listener::Peer)?)
    }

    fn greeter(&self, path: PeerPath) -> Result<PeerClient, LineError> {
        Ok(replicas(self.stamp(self.channel(path, Lane::Control)?, None)))
    }

    fn stamp(&self, channel: Channel, node: Option<NodeId>) -> PeerChannel {
        InterceptedService::new(channel, Stamp { cluster: self.cluster.clone(), node, sender: self.book.me() })
    }

    /// A fenced node has no address: it may still serve shards that were recovered without it.
    fn entry(&self, node: NodeId) -> Result<NodeEntry, LineError> {
        self.book.node(node).filter(|_| !self.book.is_fenced(node)).ok_or(LineError::Unknown(node))
    }

    /// The shard calls of a node.
    pub(crate) fn shard_calls(&self, node: NodeId) -> Result<ShardCallsClient<PeerChannel>, LineError> {
        Ok(ShardCallsClient::new(self.peer_channel(node, Lane::Data)?).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// A token that is cancelled when `node` turns up at another IP address, or its relay changes.
    pub(crate) fn moved(&self, node: NodeId) -> CancellationToken {
        self.routes.moved(node)
    }

    /// Dials `node` directly, as it has just answered a greeting. It reaches `onward` directly.
    pub(crate) fn use_direct(&self, node: NodeId, onward: Vec<NodeId>) {
        if self.book.links.record_direct(node, onward) {
            tracing::info!(node = node.0, "the link to a node works again");
            self.forget_tunnels(node, None);
            self.routes.cancel_streams(node);
        }
    }

    /// Dials `node` through the relay that has just delivered a greeting, after a direct one failed. `None`: no relay did.
    pub(crate) fn use_relay(&self, node: NodeId, relay: Option<NodeId>) {
        if self.book.links.record_failure(node, relay, tokio::time::Instant::now()) {
            tracing::warn!(node = node.0, relay = relay.map(|relay| relay.0), "the link to a node is broken");
            self.routes.cancel_streams(node);
        }
        self.forget_tunnels(node, relay);
    }

    fn forget_tunnels(&self, node: NodeId, except: Option<NodeId>) {
        let stays = |tunnel: Tunnel| tunnel.node != node || Some(tunnel.relay) == except;
        self.open.lock().retain(|(path, _), _| path.tunnel.is_none_or(stays));
    }

    /// Dials `node` at `ip`, where it has just answered a greeting.
    pub(crate) fn use_ip(&self, node: NodeId, ip: IpAddr) {
        self.routes.use_ip(node, ip, |former| {
            tracing::info!(node = node.0, %ip, "dialling a node by IP address until its name resolves to it");
            self.disconnect(node, |name| Some(name.to_owned()));
            self.disconnect(node, |name| with_ip(name, former?));
        });
    }

    /// Dials `node` by name, under which it has just answered a greeting. Its calls come from `source`.
    pub(crate) fn use_name(&self, node: NodeId, source: Option<IpAddr>) {
        if let Some(ip) = self.routes.use_name(node, source) {
            self.disconnect(node, |name| with_ip(name, ip));
        }
    }

    /// Stops dialling `node` at `ip`, where it did not answer a greeting.
    pub(crate) fn distrust(&self, node: NodeId, ip: IpAddr) {
        self.routes.distrust(node, ip);
        self.disconnect(node, |name| with_ip(name, ip));
    }

    /// Forgets the connections to the addresses that `dialled` derives from those that a node advertises. Running calls go on.
    fn disconnect(&self, node: NodeId, dialled: impl Fn(&str) -> Option<String>) {
        let Some(entry) = self.book.node(node) else { return };
        let addresses = [dialled(&entry.peer), dialled(&entry.kv), dialled(&entry.admin)];
        self.open.lock().retain(|(path, _), _| !addresses.iter().flatten().any(|gone| *gone == path.address));
    }

    /// The local address of outgoing connections.
    pub const fn source(&self) -> Option<IpAddr> {
        self.source
    }

    /// The book that the addresses come from.
    pub(crate) fn book(&self) -> &Book {
        &self.book
    }

    /// The data plane of a node.
    ///
    /// # Errors
    /// When it is not known where it is.
    pub fn kv(&self, node: NodeId) -> Result<KvClient<Channel>, LineError> {
        let channel = self.channel(self.path(node, Listener::Kv)?, Lane::Data)?;
        Ok(KvClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// The `host:port` at which the data plane of a node is dialled.
    ///
    /// # Errors
    /// When the node's address is unknown.
    pub fn kv_address(&self, node: NodeId) -> Result<String, LineError> {
        self.address(node, Listener::Kv)
    }

    /// The `host:port` at which a listener of a node is dialled directly.
    pub(crate) fn address(&self, node: NodeId, listener: Listener) -> Result<String, LineError> {
        let entry = self.entry(node)?;
        let advertised = match listener {
            Listener::Peer => entry.peer,
            Listener::Kv => entry.kv,
            Listener::Admin => entry.admin,
        };
        Ok(self.routes.resolve(node, advertised))
    }

    fn path_through(&self, relay: Option<NodeId>, node: NodeId, listener: Listener) -> Result<PeerPath, LineError> {
        let tunnel = relay.map(|relay| Tunnel { relay, node, listener });
        Ok(PeerPath { address: self.address(node, listener)?, tunnel })
    }

    /// Each tunnel has its own connection to the relay, so that the lanes stay apart.
    fn relay_of(&self, Tunnel { relay, node, listener }: Tunnel) -> Result<(PeerChannel, TunnelTarget), LineError> {
        let to_relay = endpoint_of(&self.address(relay, Listener::Peer)?, Lane::Bulk)?;
        let to_relay = self.stamp(self.dialer.channel_from(self.source, to_relay), Some(relay));
        Ok((to_relay, TunnelTarget { node: node.0, listener: listener.into() }))
    }

    /// Connects to a node's peer listener without HTTP/2. Also returns whether the node may send requests back. One with the shared
    /// certificate may not: a later policy can revoke that certificate, which only listeners enforce.
    pub(crate) async fn connect(&self, node: NodeId) -> io::Result<(Box<dyn Socket>, bool)> {
        let path = self.path(node, Listener::Peer).map_err(io::Error::other)?;
        let socket: Box<dyn Socket> = match path.tunnel {
            None => Box::new(tcp::connect(&path.address, self.source).await?),
            Some(through) => {
                let (to_relay, target) = self.relay_of(through).map_err(io::Error::other)?;
                Box::new(tunnel::open(to_relay, target).await?)
            }
        };
        if !self.dialer.uses_tls() {
            return Ok((socket, true));
        }
        let (stream, has_role) = self.dialer.start_member_tls(socket).await?;
        Ok((Box::new(stream), has_role))
    }

    fn channel(&self, path: PeerPath, lane: Lane) -> Result<Channel, LineError> {
        let (key, transport) = ((path, lane), self.dialer.transport());
        if let Some(line) = self.open.lock().get(&key).filter(|line| line.transport == transport) {
            return Ok(line.channel.clone());
        }
        // Without the lock: `routes` takes it while holding its own.
        let channel = self.dial(&key.0, endpoint_of(&key.0.address, lane)?)?;
        self.open.lock().insert(key, Line { channel: channel.clone(), transport });
        Ok(channel)
    }
}

#[doc(hidden)]
impl Lines {
    /// Opens connections to Active nodes with this node's certificate, if it has one.
    pub const fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// A node's part in a cut.
    pub fn cut_peer(&self, node: NodeId) -> Result<CutPeersClient<PeerChannel>, LineError> {
        Ok(CutPeersClient::new(self.peer_channel(node, Lane::Data)?).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// A node's part in key eviction.
    #[doc(hidden)]
    pub fn eviction_peer(&self, node: NodeId) -> Result<EvictionPeersClient<PeerChannel>, LineError> {
        Ok(EvictionPeersClient::new(self.peer_channel(node, Lane::Feed)?))
    }

    /// The change journal of a node.
    pub fn feed(&self, node: NodeId) -> Result<FeedClient<PeerChannel>, LineError> {
        Ok(FeedClient::new(self.peer_channel(node, Lane::Feed)?).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// The Redis front end of a node. It shares the feed's connection, so that large messages delay no log entry.
    pub fn redis(&self, node: NodeId) -> Result<RedisPeer, LineError> {
        Ok(RedisPeersClient::new(self.peer_channel(node, Lane::Feed)?).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// The Admin service of a node.
    pub fn admin(&self, node: NodeId) -> Result<AdminClient<Channel>, LineError> {
        let channel = self.channel(self.path(node, Listener::Admin)?, Lane::Bulk)?;
        Ok(AdminClient::new(channel).max_decoding_message_size(MAX_BACKUP_MESSAGE_BYTES))
    }

    /// The Cuts service of a node. Its calls do not queue behind an export.
    pub fn cuts(&self, node: NodeId) -> Result<CutsClient<Channel>, LineError> {
        Ok(CutsClient::new(self.channel(self.path(node, Listener::Admin)?, Lane::Data)?))
    }

    /// The Backups service of a node. It is on the admin port, so a slow backup shares no connection with replication.
    pub fn backups(&self, node: NodeId) -> Result<BackupsClient<Channel>, LineError> {
        let channel = self.channel(self.path(node, Listener::Admin)?, Lane::Bulk)?;
        Ok(BackupsClient::new(channel).max_decoding_message_size(MAX_BACKUP_MESSAGE_BYTES))
    }

    /// The Restores service of a node.
    pub fn restores(&self, node: NodeId) -> Result<RestoresClient<Channel>, LineError> {
        Ok(RestoresClient::new(self.channel(self.path(node, Listener::Admin)?, Lane::Data)?))
    }

    /// The current path to a listener of a node.
    pub fn path(&self, node: NodeId, listener: Listener) -> Result<PeerPath, LineError> {
        self.path_through(self.book.links.relay(node), node, listener)
    }

    /// A channel of its own along a path, which connects on first use.
    pub fn dial(&self, path: &PeerPath, endpoint: Endpoint) -> Result<Channel, LineError> {
        let Some(through) = path.tunnel else {
            return Ok(self.dialer.channel_from(self.source, endpoint));
        };
        let (to_relay, target) = self.relay_of(through)?;
        Ok(self.dialer.channel_over(&endpoint, move |_| tunnel::open(to_relay.clone(), target)))
    }
}

pub(crate) fn within<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

fn endpoint_of(address: &str, lane: Lane) -> Result<Endpoint, LineError> {
    let wrong = |_| LineError::Address { address: address.to_owned() };
    Ok(Endpoint::from_shared(format!("http://{address}"))
        .map_err(wrong)?
        .connect_timeout(CONNECT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(lane.ping_timeout())
        .keep_alive_while_idle(true)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20))
}

fn replicas(channel: PeerChannel) -> PeerClient {
    ReplicasClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::Ipv4Addr;

    use thermocline_proto::replica::v1::GreetRequest;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn connections_leave_from_the_address_that_is_given() {
        let source = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 77));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let book = Arc::new(Book::open(folder.path(), "c", 7).unwrap());
        let lines = Lines::new(book, "c", Some(source));
        let mut client = lines.peer_at(&listener.local_addr().unwrap().to_string()).unwrap();
        let asking = tokio::spawn(async move { client.greet(GreetRequest { from: None }).await.map(drop) });
        let accepted = tokio::time::timeout(Duration::from_secs(60), listener.accept()).await.unwrap();
        asking.abort();
        assert_eq!(accepted.unwrap().1.ip(), source);
    }
}
