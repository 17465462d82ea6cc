//! Calls the front ends of all other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::{BoxStream, FuturesUnordered};
use parking_lot::Mutex;
use thermocline_cluster::{Cluster, RedisPeer};
use thermocline_proto::replica::v1 as wire;
use thermocline_redis::{Failure, Inquiry, KeyCount, Member, Message, Peers, Pending, Topic};
use thermocline_shard::NodeId;
use tokio::time::{Instant, timeout};
use tonic::{Code, Response, Status};

use super::key_counts::Reports;
use super::members;

const TIMEOUT: Duration = Duration::from_secs(2);
/// A node that takes longer is left out of the topology.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);
/// So is one that has answered no greeting for this long, without a call.
const MAX_SILENCE: Duration = Duration::from_secs(6);
/// A node that refuses calls is still called for this long, so that its subscribers miss nothing after a restart.
const RESTART_TIME: Duration = Duration::from_secs(60);

pub(super) struct OtherNodes {
    cluster: Arc<Cluster>,
    /// A failing node is skipped from this time on, until it answers a greeting. It then delays no further commands.
    suspended_from: Mutex<BTreeMap<NodeId, Instant>>,
}

impl OtherNodes {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, suspended_from: Mutex::default() }
    }

    fn reachable(&self) -> Vec<NodeId> {
        let (now, mut suspended_from) = (Instant::now(), self.suspended_from.lock());
        for (node, _, silence) in self.cluster.trips.all() {
            if suspended_from.get(&node).is_some_and(|from| *from + silence < now) {
                suspended_from.remove(&node);
            }
        }
        let (me, nodes) =
            (self.cluster.book.me(), self.cluster.book.nodes().into_iter().map(|entry| NodeId(entry.node)));
        nodes.filter(|node| *node != me && suspended_from.get(node).is_none_or(|from| *from > now)).collect()
    }

    /// The successful responses, as they arrive.
    fn broadcast<'a, T: Send + 'a, F>(&'a self, call: impl Fn(RedisPeer) -> F) -> BoxStream<'a, T>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send + 'a,
    {
        let start = |node| Some(self.track(node, call(self.cluster.lines.redis(node).ok()?)));
        let calls: FuturesUnordered<_> = self.reachable().into_iter().filter_map(start).collect();
        calls.filter_map(std::future::ready).boxed()
    }

    async fn track<T>(&self, node: NodeId, call: impl Future<Output = Result<Response<T>, Status>>) -> Option<T> {
        let started = Instant::now();
        let response = timeout(TIMEOUT, call).await.ok().and_then(Result::ok);
        let (now, mut suspended_from) = (Instant::now(), self.suspended_from.lock());
        if response.is_some() {
            suspended_from.remove(&node);
        } else if now - started >= TIMEOUT / 4 {
            suspended_from.insert(node, now);
        } else {
            suspended_from.entry(node).or_insert(now + RESTART_TIME);
        }
        response.map(Response::into_inner)
    }
}

impl Peers for OtherNodes {
    fn publish<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Vec<u64>> {
        let encode = |Message { channel, payload, sharded }| wire::ChannelMessage { channel, payload, sharded };
        let responses = self.broadcast(|mut peer| {
            let request = wire::PublishRequest { messages: messages.iter().cloned().map(encode).collect() };
            async move { peer.publish(request).await }
        });
        Box::pin(responses.fold(vec![0; messages.len()], |mut sums, response| {
            sums.iter_mut().zip(response.receivers).for_each(|(sum, receivers)| *sum += receivers);
            std::future::ready(sums)
        }))
    }

    fn subscriptions<'a>(&'a self, topic: Topic, names: &'a [Bytes]) -> BoxFuture<'a, Vec<(Bytes, u64)>> {
        let kind = match topic {
            Topic::Channel => wire::SubscriptionKind::Channel,
            Topic::Pattern => wire::SubscriptionKind::Pattern,
            Topic::ShardChannel => wire::SubscriptionKind::ShardChannel,
        };
        let responses = self.broadcast(|mut peer| async move {
            peer.list_subscriptions(wire::ListSubscriptionsRequest { kind: kind.into(), names: names.to_vec() }).await
        });
        let counts = responses.flat_map(|response| futures::stream::iter(response.counts));
        Box::pin(counts.map(|count| (count.name, count.subscribers)).collect())
    }

    fn resolve_cursor(&self, cursor: u64) -> BoxFuture<'_, Option<Bytes>> {
        let responses =
            self.broadcast(|mut peer| async move { peer.resolve_cursor(wire::ResolveCursorRequest { cursor }).await });
        let mut positions = responses.filter_map(|response| std::future::ready(response.position)).boxed();
        Box::pin(async move { positions.next().await })
    }

    fn key_estimates(&self) -> BoxFuture<'_, BTreeMap<u8, KeyCount>> {
        // Not a broadcast: an older node refuses this call, and must still get published messages.
        let call =
            |mut peer: RedisPeer| async move { timeout(TIMEOUT, peer.list_counts(wire::ListCountsRequest {})).await };
        let peers = self.reachable().into_iter().filter_map(|node| self.cluster.lines.redis(node).ok());
        let mut calls: FuturesUnordered<_> = peers.map(call).collect();
        let mut reports = Reports::default();
        reports.add(self.cluster.counts.all());
        Box::pin(async move {
            while !reports.is_complete()
                && let Some(response) = calls.next().await
            {
                if let Ok(Ok(response)) = response {
                    reports.add(response.into_inner().shards);
                }
            }
            reports.by_database()
        })
    }

    fn members(&self, inquiry: Inquiry) -> Pending<'_, Vec<Member>> {
        let Cluster { book, lines, trips, isolation, .. } = &*self.cluster;
        let (request, trips) = (members::encode_inquiry(inquiry), trips.all());
        let is_silent = |node| trips.iter().any(|(other, _, silence)| *other == node && *silence > MAX_SILENCE);
        let nodes = book.nodes().into_iter().map(|entry| NodeId(entry.node));
        let peers =
            nodes.filter(|node| *node != book.me() && !is_silent(*node)).filter_map(|node| lines.redis(node).ok());
        let calls = join_all(peers.map(|mut peer| {
            let request = request.clone();
            async move {
                match timeout(DESCRIBE_TIMEOUT, peer.describe(request)).await.ok()? {
                    Ok(response) => Some(response.into_inner().listener),
                    // An older node is reachable, but has no part in the topology.
                    Err(status) => (status.code() == Code::Unimplemented).then_some(None),
                }
            }
        }));
        Box::pin(async move {
            let responses: Vec<_> = calls.await.into_iter().flatten().collect();
            // It takes a node several seconds to find that it is isolated.
            let is_alone = responses.is_empty() && book.meta_nodes().iter().any(|node| *node != book.me());
            if is_alone || isolation.is_isolated() {
                return Err(Failure::Unavailable("the node cannot reach the other nodes".to_owned()));
            }
            Ok(responses.into_iter().flatten().filter_map(members::decode).collect())
        })
    }
}
