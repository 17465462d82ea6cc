//! Connections for forwarded scans.
//!
//! A stream whose client is idle keeps its HTTP/2 window full and occupies one of the connection's streams. On the connection for
//! unary calls, a few such streams would block everything. Here no stream can block another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_cluster::{Cluster, PeerPath};
use thermocline_proto::replica::v1::Listener;
use thermocline_security::Transport;
use thermocline_shard::NodeId;
use tonic::transport::{Channel, Endpoint};

/// The bytes that an idle stream buffers on this node.
pub(super) const STREAM_WINDOW: u32 = 128 << 10;
/// Half of what a node allows on one connection.
const STREAMS_PER_CONNECTION: u32 = 128;
/// Larger than the windows of all streams together.
const CONNECTION_WINDOW: u32 = 4 * STREAMS_PER_CONNECTION * STREAM_WINDOW;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const KEEPALIVE: Duration = Duration::from_secs(5);

/// A place for one stream on a connection, for as long as it is held.
pub(super) type Lease = Arc<Channel>;

/// The connections to one address.
#[derive(Default)]
struct Pool {
    path: PeerPath,
    transport: Transport,
    connections: Vec<Lease>,
}

/// The connections to all other nodes. The limit on open scans bounds their number.
#[derive(Default)]
pub(super) struct ScanConnections(Mutex<BTreeMap<NodeId, Pool>>);

impl ScanConnections {
    /// A connection with room for another stream. `None` if the node has no valid address.
    pub(super) fn lease(&self, cluster: &Cluster, node: NodeId) -> Option<Lease> {
        let path = cluster.lines.path(node, Listener::Kv).ok()?;
        let mut pools = self.0.lock();
        let pool = pools.entry(node).or_default();
        let transport = cluster.lines.dialer().transport();
        if pool.path != path || pool.transport != transport {
            *pool = Pool { path, transport, connections: Vec::new() };
        }
        let has_room = |connection: &&Lease| Arc::strong_count(connection) <= STREAMS_PER_CONNECTION as usize;
        if let Some(lease) = pool.connections.iter().find(has_room).cloned() {
            pool.connections.retain(|connection| Arc::strong_count(connection) > 1);
            return Some(lease);
        }
        let endpoint = Endpoint::from_shared(format!("http://{}", pool.path.address))
            .ok()?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let channel = cluster.lines.dial(&pool.path, endpoint).ok()?;
        let lease = Arc::new(channel);
        pool.connections.push(Arc::clone(&lease));
        Some(lease)
    }
}
