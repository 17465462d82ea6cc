//! The attempts of a request for one shard: which node gets the next one, and when.
//!
//! Only an attempt that had no effect is repeated, and only for an unrouted request. A round tries each candidate node once, and a
//! backoff separates the rounds.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use thermocline_engine::KeyRange;
use thermocline_proto::v1::ShardRoute;
use thermocline_shard::NodeId;
use thermocline_shard::operation::Outcome;
use thermocline_shard::waits::{self, Stage, Wait};
use tokio::time::{Instant, timeout_at};

use super::{FORWARD_TIMEOUT, LOOKUP_TIMEOUT, PING_TIMEOUT, Router, data_nodes};
use crate::error::ends_within;
use crate::{Call, Context, ErrorKind, KvError, Result};

/// Retries end this long after the first failure, which covers several elections.
const RETRY_TIME: Duration = Duration::from_secs(15);
/// A search for the leader that ends within this time has not waited for an election.
const SEARCH_TIME: Duration = Duration::from_millis(500);
const FIRST_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
const BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(FIRST_BACKOFF).with_max_delay(MAX_BACKOFF).without_max_times();

/// Whether a request changes data. A read has no effect wherever it fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
}

/// A request for the keys of one shard, and what its attempts have shown.
pub struct Attempts<'a> {
    router: &'a Router,
    pub context: &'a Context,
    pub keys: &'a KeyRange,
    access: Access,
    /// The shard, once a route has named it.
    shard: Option<u64>,
    /// The nodes that this round has tried, apart from `peer`.
    tried: Vec<NodeId>,
    /// The node that the latest attempt went to.
    peer: Option<NodeId>,
    /// The route from the latest refusal of another node.
    hint: Option<Box<ShardRoute>>,
    /// The latest failure of another node, which says more than "no candidate is left".
    cause: Option<KvError>,
    failed_rounds: usize,
    started: Instant,
    give_up_at: Option<Instant>,
}

impl<'a> Attempts<'a> {
    pub fn new(router: &'a Router, context: &'a Context, keys: &'a KeyRange, access: Access) -> Self {
        Self {
            router,
            context,
            keys,
            access,
            shard: None,
            tried: Vec::new(),
            peer: None,
            hint: None,
            cause: None,
            failed_rounds: 0,
            started: Instant::now(),
            give_up_at: None,
        }
    }

    /// Returns when the next attempt may start, or else the error for the caller.
    pub async fn retry(&mut self, error: KvError) -> Result<()> {
        if self.is_delayed_by(&error) {
            self.router.report_delay().await;
        }
        if !self.context.is_unrouted() || !error.had_no_effect() {
            return Err(error);
        }
        // A restore outlasts the retries, during which a transaction would keep other keys locked.
        if error.kind() == ErrorKind::Restoring {
            return Err(error);
        }
        if let Some(route) = error.first_of_several(self.keys) {
            return Err(KvError::spans_shards(route.clone()));
        }
        let (route, peer) = (error.route_of(self.keys.start()).cloned(), self.peer.take());
        let give_up_at = *self.give_up_at.get_or_insert_with(|| self.context.deadline_within(RETRY_TIME));
        let backoff = if peer.is_some() {
            Duration::ZERO
        } else {
            BACKOFF.build().nth(self.failed_rounds).unwrap_or(MAX_BACKOFF)
        };
        if peer.is_some() {
            self.cause = Some(error.clone());
        }
        if Instant::now() + backoff >= give_up_at {
            let cause = self.cause.take().unwrap_or(error);
            let message = format!("no replica of the shard served the request in time; it had no effect: {cause}");
            return Err(ErrorKind::Unavailable.error(message).with_routes(route.into_iter().collect()));
        }
        if let Some(peer) = peer {
            self.tried.push(peer);
            self.hint = route.map(Box::new);
            return Ok(());
        }
        self.router.topology.forget_route(self.keys.start());
        self.tried.clear();
        self.hint = None;
        self.failed_rounds += 1;
        let _searching = Wait::start(Stage::Forward);
        tokio::time::sleep(backoff).await;
        Ok(())
    }

    /// Whether a failure [delays](crate::delay) the request, or those that its client has sent after it.
    fn is_delayed_by(&self, error: &KvError) -> bool {
        if !self.context.is_unrouted() || error.first_of_several(self.keys).is_some() {
            return false;
        }
        if !error.had_no_effect() {
            return matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::DeadlineExceeded);
        }
        // Without a local replica, finding the leader of a healthy shard can take redirects and one fresh route.
        let is_searching = self.router.topology.resident(self.keys.start()).is_none()
            && self.failed_rounds <= usize::from(self.peer.is_some())
            && self.started.elapsed() < SEARCH_TIME;
        !is_searching
    }

    /// Sends a call to the next node. `leader` is the leader's node according to the local replica.
    pub(crate) async fn forward(&mut self, leader: Option<NodeId>, call: &Call) -> Result<Outcome> {
        let node = self.next_node(leader).await?;
        let deadline = self.context.deadline_within(FORWARD_TIMEOUT);
        self.response_of(node, deadline, self.router.peers.call(node, self.context, call, deadline)).await
    }

    /// Waits for the response of the node that [`next_node`](Self::next_node) chose, and updates the routes by it.
    pub async fn response_of<T>(
        &self,
        node: NodeId,
        deadline: Instant,
        response: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let (router, key, is_unrouted) = (self.router, self.keys.start(), self.context.is_unrouted());
        let error = match router.response_of(node, is_unrouted && self.access == Access::Read, deadline, response).await
        {
            Ok(response) => {
                if let Some(shard) = self.shard {
                    router.health.served(shard, node);
                }
                return Ok(response);
            }
            Err(error) => error,
        };
        let error = match error.kind() {
            ErrorKind::Unreachable => router.unavailable(error.message(), key),
            ErrorKind::Disconnected => {
                ErrorKind::Unavailable.error(format!("the connection to the shard's leader on {node} broke: {error}"))
            }
            _ if error.is_outdated_route() || (error.had_no_effect() && !is_unrouted) => error,
            // After a mere leader change an unrouted request follows the refusal's route, and the cached one still holds.
            _ => return Err(error),
        };
        router.topology.forget_route(key);
        Err(error)
    }

    /// The next node to try. `leader` is the leader's node according to the local replica.
    pub async fn next_node(&mut self, leader: Option<NodeId>) -> Result<NodeId> {
        if self.context.is_forwarded {
            let message = "the request was forwarded to a node that is not the shard's leader";
            return Err(self.router.unavailable(message, self.keys.start()));
        }
        let node = match (leader, self.context.is_unrouted()) {
            (Some(leader), false) => leader,
            (None, false) => waits::during(Stage::Forward, Box::pin(self.best_guess())).await?,
            (Some(leader), true) if self.is_untried(leader) && !self.router.health.is_suspect(leader) => leader,
            (_, true) => waits::during(Stage::Forward, Box::pin(self.search(leader))).await?,
        };
        Ok(*self.peer.insert(node))
    }

    fn is_untried(&self, node: NodeId) -> bool {
        node != self.router.topology.me() && !self.tried.contains(&node)
    }

    async fn search(&mut self, leader: Option<NodeId>) -> Result<NodeId> {
        let (router, key) = (self.router, self.keys.start());
        let mut known: Vec<NodeId> = leader.into_iter().collect();
        if let Some(hint) = &self.hint {
            self.shard = Some(hint.shard);
            known.extend(data_nodes(hint));
        }
        if let Some(node) = self.choose(known).await {
            return Ok(node);
        }
        let route = router.locate(self.context, key).await?;
        // A read can be split at an outdated boundary without harm. Only the shard itself may refuse a write.
        if self.access == Access::Read && ends_within(&route, self.keys) {
            return Err(KvError::spans_shards(route));
        }
        if let Some(node) = self.choose_from(&route).await {
            return Ok(node);
        }
        // A local replica that was removed while this node was down knows only former members.
        let indexed = timeout_at(self.context.deadline_within(LOOKUP_TIMEOUT), router.topology.indexed_route(key));
        if let Ok(Some(indexed)) = indexed.await
            && let Some(node) = self.choose_from(&indexed).await
        {
            return Ok(node);
        }
        Err(ErrorKind::Unavailable.error("the shard has no reachable leader").with_routes(vec![route]))
    }

    async fn choose_from(&mut self, route: &ShardRoute) -> Option<NodeId> {
        self.shard = Some(route.shard);
        self.choose(self.router.candidates(route).collect()).await
    }

    /// The first untried node. A node that failed recently comes last, and only if it responds to a ping.
    async fn choose(&mut self, mut nodes: Vec<NodeId>) -> Option<NodeId> {
        let router = self.router;
        nodes.sort_by_cached_key(|node| router.health.is_suspect(*node));
        for node in nodes {
            if !self.is_untried(node) {
                continue;
            }
            if !router.health.is_suspect(node)
                || router.responds(node, self.context.deadline_within(PING_TIMEOUT)).await
            {
                return Some(node);
            }
            self.tried.push(node);
        }
        None
    }

    /// The node for the single attempt of a routed request.
    async fn best_guess(&self) -> Result<NodeId> {
        let (Router { topology, health, .. }, key) = (self.router, self.keys.start());
        let healthy =
            |route: &ShardRoute| data_nodes(route).find(|node| self.is_untried(*node) && !health.is_suspect(*node));
        let route = topology.route(key).await?;
        if let Some(node) = healthy(&route) {
            return Ok(node);
        }
        let indexed = topology.indexed_route(key).await;
        let node =
            indexed.as_ref().and_then(healthy).or_else(|| data_nodes(&route).find(|node| self.is_untried(*node)));
        let unknown = "this node knows of no leader for the shard; try again";
        node.ok_or_else(|| ErrorKind::Unavailable.error(unknown).with_routes(vec![route]))
    }
}
