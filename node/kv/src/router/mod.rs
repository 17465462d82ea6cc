//! Finds the replica for a request: on this node, or on the peer that is most likely to lead its shard.

mod attempts;
mod delays;
mod health;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Engine, KeyRange};
use thermocline_proto::v1::ShardRoute;
use thermocline_shard::host::Resident;
use thermocline_shard::operation::Outcome;
use thermocline_shard::{Epoch, NodeId};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

pub use self::attempts::{Access, Attempts};
use self::health::PeerHealth;
use crate::environment::{Peers, Topology};
use crate::{Call, Context, ErrorKind, KvError, Result, printable, tick};

/// The longest wait for a peer's response to a call.
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of one lookup in the meta shard.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// While a repeatable request waits for a peer, the peer is pinged at this interval.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// What this node knows of a key's shard without asking. It may be outdated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardHint {
    /// Exclusive. Empty: no upper bound.
    pub end: Bytes,
    pub leader: Option<NodeId>,
}

/// The routes of one node.
pub struct Router {
    topology: Arc<dyn Topology>,
    peers: Arc<dyn Peers>,
    health: PeerHealth,
    delays: Notify,
}

impl Router {
    pub(crate) fn new(topology: Arc<dyn Topology>, peers: Arc<dyn Peers>) -> Self {
        Self { topology, peers, health: PeerHealth::default(), delays: Notify::new() }
    }

    pub fn topology(&self) -> &dyn Topology {
        &*self.topology
    }

    pub fn shard_of(&self, key: &[u8]) -> Option<ShardHint> {
        if let Some(resident) = self.topology.resident(key)
            && let Some(descriptor) = &resident.view().descriptor
        {
            let end = Bytes::copy_from_slice(descriptor.range.end().unwrap_or_default());
            return Some(ShardHint { end, leader: resident.replica().leader_node() });
        }
        let route = self.topology.cached_route(key)?;
        let leader = self.candidates(&route).next();
        Some(ShardHint { end: route.end, leader })
    }

    /// The exclusive end of a key's shard, which may be outdated. Empty: no upper bound.
    pub async fn shard_end(&self, key: &[u8]) -> Result<Bytes> {
        match self.shard_of(key) {
            Some(hint) => Ok(hint.end),
            None => Ok(Box::pin(self.locate(&Context::unrouted(), key)).await?.end),
        }
    }

    /// The node that probably leads a key's shard.
    pub(crate) fn leader_of(&self, key: &[u8]) -> Option<NodeId> {
        match self.topology.resident(key) {
            Some(resident) => resident.replica().leader_node(),
            None => self.candidates(&self.topology.cached_route(key)?).next(),
        }
    }

    /// The nodes that may serve a shard, the most likely first.
    fn candidates(&self, route: &ShardRoute) -> impl Iterator<Item = NodeId> {
        self.health.last_server(route.shard).into_iter().chain(data_nodes(route))
    }

    /// The local replica for these keys and its epoch. `None` if only another node can serve them.
    pub(crate) fn place(&self, context: &Context, keys: &KeyRange) -> Result<Option<(Arc<Resident<Engine>>, Epoch)>> {
        if self.topology.may_be_fenced() {
            let message = "the node was paused, and has not confirmed that it is still a member; try again";
            return Err(self.unavailable(message, keys.start()));
        }
        let found = match (context.shard, self.topology.resident(keys.start())) {
            (Some((shard, epoch)), Some(owner)) if owner.shard() != shard => {
                let found = self.topology.resident_of(shard);
                if found.is_none() && owner.descriptor().is_some_and(|descriptor| descriptor.epoch > epoch) {
                    // The owner has absorbed that shard.
                    return Err(self.changed(keys.start()));
                }
                found
            }
            (Some((shard, _)), None) => self.topology.resident_of(shard),
            (_, owner) => owner,
        };
        let Some(resident) = found else { return Ok(None) };
        let view = resident.view();
        let Some(descriptor) = &view.descriptor else { return Ok(None) };
        match context.shard {
            // This replica lags behind its leader.
            Some((_, epoch)) if epoch > descriptor.epoch => Ok(None),
            Some((_, epoch)) if epoch < descriptor.epoch => Err(self.changed(keys.start())),
            _ if descriptor.range.covers(keys) => Ok(Some((resident, descriptor.epoch))),
            _ if !descriptor.range.contains(keys.start()) => Err(self.changed(keys.start())),
            _ => Err(self.misrouted(KvError::split_at(descriptor.range.end().unwrap_or_default()), keys.start())),
        }
    }

    /// The route of a key, from a local replica, the cache or the meta shard.
    pub async fn locate(&self, context: &Context, key: &[u8]) -> Result<ShardRoute> {
        let reason = match timeout_at(context.deadline_within(LOOKUP_TIMEOUT), self.topology.route(key)).await {
            Ok(Ok(route)) => return Ok(route),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the meta shard did not respond in time".to_owned(),
        };
        Err(ErrorKind::Unavailable.error(format!("cannot look up the key's shard: {reason}")).without_effect())
    }

    /// The refusal of a request whose route is outdated.
    pub fn changed(&self, key: &[u8]) -> KvError {
        let message = format!("the shard of key {} has changed; refresh its route", printable(key));
        self.misrouted(ErrorKind::Precondition.error(message), key)
    }

    /// The refusal of a request that met a merge or a transaction's lock.
    pub(crate) fn frozen(&self, key: &[u8]) -> KvError {
        let message = format!(
            "the shard of key {} is being merged into its neighbour, or a transaction has locked the key; try again",
            printable(key)
        );
        self.unavailable(message, key)
    }

    /// The refusal of a request that may succeed on another replica, or later.
    pub fn unavailable(&self, message: impl Into<String>, key: &[u8]) -> KvError {
        self.misrouted(ErrorKind::Unavailable.error(message), key)
    }

    /// Marks an error as without effect, and adds this node's route for a key.
    pub(crate) fn misrouted(&self, error: KvError, key: &[u8]) -> KvError {
        error.with_routes(self.topology.local_route(key).into_iter().collect())
    }

    /// Sends a read to a peer once, unless the peer has failed recently.
    pub(crate) async fn try_read(&self, context: &Context, node: NodeId, call: &Call) -> Result<Outcome> {
        self.try_call(context, node, call, Access::Read).await
    }

    /// As [`try_read`](Self::try_read). After [`ErrorKind::Unreachable`], nothing was sent.
    pub(crate) async fn try_write(&self, context: &Context, node: NodeId, call: &Call) -> Result<Outcome> {
        self.try_call(context, node, call, Access::Write).await
    }

    async fn try_call(&self, context: &Context, node: NodeId, call: &Call, access: Access) -> Result<Outcome> {
        if self.health.is_suspect(node) {
            return Err(unreachable(node));
        }
        let deadline = context.deadline_within(FORWARD_TIMEOUT);
        self.response_of(node, access == Access::Read, deadline, self.peers.call(node, context, call, deadline)).await
    }

    /// Waits for a peer. The error is [`ErrorKind::Unreachable`] if the request may go to another node instead.
    async fn response_of<T>(
        &self,
        node: NodeId,
        is_repeatable: bool,
        deadline: Instant,
        response: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut response = pin!(response);
        let first_ping = if is_repeatable { deadline.min(Instant::now() + PING_INTERVAL) } else { deadline };
        let result = match tick::timeout_at(first_ping, &mut response).await {
            Err(_) if first_ping < deadline => tokio::select! {
                biased;
                result = Box::pin(timeout_at(deadline, response)) => result,
                () = Box::pin(self.stops_responding(node)) => Ok(Err(unreachable(node))),
            },
            result => result,
        };
        let late =
            || ErrorKind::DeadlineExceeded.error(format!("the shard's leader on {node} did not respond in time"));
        let error = match result {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => match error.kind() {
                // The channel has a timer of its own, which may fire first.
                ErrorKind::Unreachable | ErrorKind::Disconnected if Instant::now() >= deadline => late(),
                ErrorKind::Unreachable => unreachable(node),
                ErrorKind::Disconnected if is_repeatable => unreachable(node),
                _ => return Err(error),
            },
            Err(_) => late(),
        };
        self.health.suspect(node);
        Err(error)
    }

    async fn responds(&self, node: NodeId, deadline: Instant) -> bool {
        let responds = timeout_at(deadline, self.peers.ping(node)).await.unwrap_or(false);
        if !responds {
            self.health.suspect(node);
        }
        responds
    }

    /// Resolves once a node fails a ping. A slow read is no reason to try elsewhere, but a hung or partitioned node is.
    async fn stops_responding(&self, node: NodeId) {
        while self.responds(node, Instant::now() + PING_TIMEOUT).await {
            sleep(PING_INTERVAL).await;
        }
    }
}

/// The nodes of a route's data replicas, its leader's first.
fn data_nodes(route: &ShardRoute) -> impl Iterator<Item = NodeId> {
    let data = route.replicas.iter().filter(|replica| !replica.witness).map(|replica| replica.node);
    (route.leader != 0).then_some(route.leader).into_iter().chain(data).map(NodeId)
}

fn unreachable(node: NodeId) -> KvError {
    ErrorKind::Unreachable.error(format!("the shard's replica on {node} is unreachable"))
}
