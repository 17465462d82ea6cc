//! `thermocline.v1.RedisSessions`: serves the Redis connections that edges relay.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use futures::channel::mpsc;
use futures::stream::{BoxStream, StreamExt};
use thermocline_kv::{cold, delay};
use thermocline_proto::v1;
use thermocline_proto::v1::redis_sessions_server::{RedisSessions, RedisSessionsServer};
use thermocline_redis::{AuditCompletion, Forwarded, Frontend, Gate, Link, Relayed};
use thermocline_shard::waits;
use thermocline_structures::Protocol;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::Node;
use super::connections::redis::audit;
use crate::security::handshake::Peer;
use crate::security::{RedisGate, Security};

const MAX_MESSAGE_BYTES: usize = 256 << 10;

pub(super) struct SessionsService {
    frontend: Arc<Frontend>,
    security: Option<Arc<Security>>,
    permits: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Node {
    pub(super) fn relayed_sessions(&self, frontend: Arc<Frontend>, limit: u64) -> RedisSessionsServer<SessionsService> {
        let permits = Arc::new(Semaphore::new(limit as usize));
        let service =
            SessionsService { frontend, security: self.security.clone(), permits, stop: self.accepting.clone() };
        RedisSessionsServer::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

#[tonic::async_trait]
impl RedisSessions for SessionsService {
    type RelaySessionStream = BoxStream<'static, Result<v1::RelayedReplies, Status>>;

    async fn relay_session(
        &self,
        request: Request<Streaming<v1::RelayedCommands>>,
    ) -> Result<Response<Self::RelaySessionStream>, Status> {
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit =
            permit.map_err(|_| Status::resource_exhausted("max number of clients reached on the Active node"))?;
        let mut messages = request.into_inner();
        let client = messages.message().await?.and_then(|first| first.client);
        let client = client.ok_or_else(|| Status::invalid_argument("the first message must describe the client"))?;
        let address: Option<SocketAddr> = client.address.parse().ok();
        let peer = Peer::relayed(address, client.uses_tls);
        let gate = self.security.clone().map(|security| Box::new(RedisGate::new(security, peer)) as Box<dyn Gate>);
        let link = Box::new(RemoteClient { address, client, shutdown: self.stop.child_token() });
        let commands = tokio_stream::StreamExt::map_while(messages, Result::ok).map(decode).boxed();
        let (sender, replies) = mpsc::channel(0);
        let serving = Arc::clone(&self.frontend).serve_relayed(commands, sender, link, gate);
        // In its own task, a command runs to its end while the edge takes no replies.
        tokio::spawn(cold::scope(delay::scope(waits::scope(serving))).map(move |()| drop(permit)));
        Ok(Response::new(replies.map(encode).map(Ok).boxed()))
    }
}

fn decode(message: v1::RelayedCommands) -> Forwarded {
    Forwarded { data: message.data, consumed_bytes: message.consumed_bytes, has_ended: message.ended }
}

fn encode(Relayed { data, consumed_bytes, is_logged_in, checkpoint }: Relayed) -> v1::RelayedReplies {
    let checkpoint = checkpoint.map(|state| v1::SessionCheckpoint {
        received_bytes: state.received_bytes,
        database: state.database.into(),
        resp3: state.protocol == Protocol::Resp3,
        readable: state.readable,
    });
    v1::RelayedReplies { data: data.into(), consumed_bytes, logged_in: is_logged_in, checkpoint }
}

/// The edge has the socket, and evicts silent and idle clients.
struct RemoteClient {
    address: Option<SocketAddr>,
    client: v1::RelayedClient,
    shutdown: CancellationToken,
}

impl Link for RemoteClient {
    fn address(&self) -> String {
        self.address.map(|address| address.to_string()).unwrap_or_default()
    }

    fn announced_address(&self) -> Option<(String, u16)> {
        let (host, port) = (&self.client.announced_host, u16::try_from(self.client.announced_port).ok()?);
        (!host.is_empty()).then(|| (host.clone(), port))
    }

    fn audit(&self, user: Option<&str>, action: &str, resource: String) -> Option<AuditCompletion> {
        Some(audit(self.address, user, action, resource))
    }

    fn shutdown(&self) -> CancellationToken {
        self.shutdown.clone()
    }

    fn admit(&mut self) {}

    fn set_busy(&mut self, _: bool) {}
}
