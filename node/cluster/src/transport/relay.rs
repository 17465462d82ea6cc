//! `thermocline.replica.v1.Relay`: carries the connections between two peers whose own link is broken.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use thermocline_proto::replica::v1::relay_server::Relay;
use thermocline_proto::replica::v1::{Listener, TunnelFrame};
use thermocline_shard::NodeId;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::lines::{CONNECT, Lines};
use super::tcp::connect;
use super::tunnel::{read_frames, write_frames};

/// Bounds the memory of a relay. A broken link needs about ten tunnels.
const MAX_TUNNELS: u64 = 256;

/// Accepts tunnels to other nodes.
pub struct RelayService {
    lines: Lines,
    tunnels: Arc<Semaphore>,
    /// Ends the open tunnels.
    stop: CancellationToken,
}

impl RelayService {
    /// Tunnels may take half of the `peer_connections` that the node allows.
    pub fn new(lines: Lines, peer_connections: u64, stop: CancellationToken) -> Self {
        let tunnels = usize::try_from(MAX_TUNNELS.min(peer_connections / 2)).unwrap_or_default();
        Self { lines, tunnels: Arc::new(Semaphore::new(tunnels)), stop }
    }
}

#[tonic::async_trait]
impl Relay for RelayService {
    type TunnelStream = BoxStream<'static, Result<TunnelFrame, Status>>;

    async fn tunnel(&self, request: Request<Streaming<TunnelFrame>>) -> Result<Response<Self::TunnelStream>, Status> {
        let mut frames = request.into_inner();
        let target = frames.message().await?.and_then(|first| first.target);
        let target = target.ok_or_else(|| Status::invalid_argument("the first frame names no target"))?;
        let listener = Listener::try_from(target.listener)
            .map_err(|_| Status::invalid_argument("this version does not know the target's listener"))?;
        let node = NodeId(target.node);
        if !self.lines.book().links.direct_peers().contains(&node) {
            return Err(Status::unavailable(format!("this node does not reach {node} either")));
        }
        let permit = Arc::clone(&self.tunnels).try_acquire_owned();
        let permit = permit.map_err(|_| Status::resource_exhausted("this node relays too many connections"))?;
        let address = self.lines.address(node, listener).map_err(|error| Status::unavailable(error.to_string()))?;
        let connected = tokio::time::timeout(CONNECT, connect(&address, self.lines.source())).await;
        let (reader, writer) = connected
            .unwrap_or_else(|elapsed| Err(elapsed.into()))
            .map_err(|error| Status::unavailable(format!("cannot connect to {node} at {address}: {error}")))?
            .into_split();
        // Either direction ends both: a dead target would never close its side.
        let ended = self.stop.child_token();
        let (forward, back) = (ended.clone().drop_guard(), ended.clone().drop_guard());
        tokio::spawn(ended.clone().run_until_cancelled_owned(async move {
            write_frames(frames, writer).await;
            drop((forward, permit));
        }));
        let end = async move {
            ended.cancelled().await;
            drop(back);
        };
        Ok(Response::new(read_frames(reader).take_until(end).map(Ok).boxed()))
    }
}
