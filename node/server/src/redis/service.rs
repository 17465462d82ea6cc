//! `thermocline.replica.v1.RedisPeers`: serves the front ends of other nodes.

use std::sync::Arc;

use thermocline_cluster::Cluster;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::redis_peers_server::RedisPeers;
use thermocline_redis::{Frontend, Message, Topic};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Result};

use super::members;

/// A node without a Redis listener has no subscribers and no cursors.
pub(crate) struct PeersService {
    pub(crate) frontend: Option<Arc<Frontend>>,
    pub(crate) cluster: Arc<Cluster>,
    /// Cancelled when the listener closes.
    pub(crate) stop: CancellationToken,
}

#[tonic::async_trait]
impl RedisPeers for PeersService {
    async fn publish(&self, request: Request<wire::PublishRequest>) -> Result<Response<wire::PublishResponse>> {
        let deliver = |wire::ChannelMessage { channel, payload, sharded }| {
            self.frontend.as_ref().map_or(0, |frontend| frontend.deliver(&Message { channel, payload, sharded }))
        };
        Ok(Response::new(wire::PublishResponse {
            receivers: request.into_inner().messages.into_iter().map(deliver).collect(),
        }))
    }

    async fn list_subscriptions(
        &self,
        request: Request<wire::ListSubscriptionsRequest>,
    ) -> Result<Response<wire::ListSubscriptionsResponse>> {
        let topic = match request.get_ref().kind() {
            wire::SubscriptionKind::Channel => Topic::Channel,
            wire::SubscriptionKind::Pattern => Topic::Pattern,
            wire::SubscriptionKind::ShardChannel => Topic::ShardChannel,
        };
        let counts = self.frontend.iter().flat_map(|frontend| frontend.subscriptions(topic, &request.get_ref().names));
        let counts = counts.map(|(name, subscribers)| wire::SubscriberCount { name, subscribers }).collect();
        Ok(Response::new(wire::ListSubscriptionsResponse { counts }))
    }

    async fn resolve_cursor(
        &self,
        request: Request<wire::ResolveCursorRequest>,
    ) -> Result<Response<wire::ResolveCursorResponse>> {
        let position = self.frontend.as_ref().and_then(|frontend| frontend.resolve_cursor(request.get_ref().cursor));
        Ok(Response::new(wire::ResolveCursorResponse { position }))
    }

    async fn list_counts(&self, _: Request<wire::ListCountsRequest>) -> Result<Response<wire::ListCountsResponse>> {
        Ok(Response::new(wire::ListCountsResponse { shards: self.cluster.counts.all() }))
    }

    async fn describe(
        &self,
        request: Request<wire::DescribeListenerRequest>,
    ) -> Result<Response<wire::DescribeListenerResponse>> {
        let serves = !self.stop.is_cancelled() && !self.cluster.isolation.is_isolated();
        let member = match self.frontend.as_ref().filter(|_| serves) {
            Some(frontend) => frontend.describe(members::decode_inquiry(request.into_inner())).await,
            None => None,
        };
        Ok(Response::new(wire::DescribeListenerResponse { listener: member.map(members::encode) }))
    }
}
