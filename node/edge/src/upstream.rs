//! The connections to the Active layer. Any node serves any request, so an edge stays with one address until that fails.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_proto::MISROUTED_METADATA;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::v1::records_client::RecordsClient;
use thermocline_proto::v1::redis_sessions_client::RedisSessionsClient;
use thermocline_proto::v1::transfer_client::TransferClient;
use thermocline_proto::watch::WatchClient;
use thermocline_security::{Dialer, Transport};
use tokio::time::{Instant, timeout_at};
use tonic::metadata::BinaryMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, ConnectError, Request, Response, Status};

/// Half of what a node allows on one connection.
const STREAMS_PER_CONNECTION: u32 = 128;
/// For each address and kind of [`Traffic`].
const MAX_CONNECTIONS: usize = 32;
const MAX_RESPONSE_BYTES: usize = 72 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// For a call without a deadline. An Active node gives up sooner, and its error says more.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Unusable upstream addresses.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UpstreamError {
    /// There is none.
    #[error("an edge needs the address of at least one Active node")]
    Empty,
    /// This one is not `host:port`.
    #[error("the upstream address {0:?} is invalid")]
    Address(String, #[source] tonic::transport::Error),
}

/// Each kind has its own connections, so that it cannot delay another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Traffic {
    /// Unary calls.
    Calls,
    /// Clients' scans.
    Scans,
    /// Clients' watches, which are many and mostly idle.
    Watches,
    /// The edge's own change feed.
    Feed,
    /// Clients' Redis connections.
    Sessions,
}

impl Traffic {
    /// The HTTP/2 window: the bytes that a stream buffers while nobody reads it.
    #[must_use]
    pub const fn window(self) -> u32 {
        match self {
            Self::Calls | Self::Scans => 512 << 10,
            Self::Watches => 32 << 10,
            Self::Sessions => 128 << 10,
            Self::Feed => 4 << 20,
        }
    }
}

/// Room for one call on a connection. Hold it until the call ends.
#[derive(Debug)]
pub struct Lease {
    connection: Arc<Channel>,
    turn: usize,
}

impl Lease {
    pub(crate) fn connection(&self) -> Connection {
        Connection(Channel::clone(&self.connection))
    }
}

/// A connection to an Active node.
#[derive(Debug)]
pub struct Connection(Channel);

impl Connection {
    /// A Kv client on the connection.
    #[must_use]
    pub fn kv(self) -> KvClient<Channel> {
        KvClient::new(self.0).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    /// A Records client on the connection.
    #[must_use]
    pub fn records(self) -> RecordsClient<Channel> {
        RecordsClient::new(self.0).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    /// A Transfer client on the connection.
    #[must_use]
    pub fn transfer(self) -> TransferClient<Channel> {
        TransferClient::new(self.0).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    /// A RedisSessions client on the connection.
    #[doc(hidden)]
    #[must_use]
    pub fn redis(self) -> RedisSessionsClient<Channel> {
        RedisSessionsClient::new(self.0)
    }

    /// A client of the change feed on the connection.
    #[must_use]
    pub fn feed(self) -> WatchClient<Channel> {
        WatchClient::new(self.0).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }
}

/// Sends requests to the Active layer, with the node's own certificate.
#[derive(Debug)]
pub struct Upstream {
    endpoints: Vec<Endpoint>,
    dialer: Dialer,
    pool: Mutex<Pool>,
}

#[derive(Debug)]
struct Pool {
    /// Grows with each failover, and selects the endpoint.
    turn: usize,
    transport: Transport,
    /// Each with its kind and its turn.
    connections: Vec<((Traffic, usize), Arc<Channel>)>,
}

impl Upstream {
    /// `first` selects the first address to use, modulo their number. Edges that differ in it spread their load.
    ///
    /// # Errors
    /// If there is no address, or an invalid one.
    pub fn new(addresses: &[String], first: usize, dialer: Dialer) -> Result<Self, UpstreamError> {
        let turn = first.checked_rem(addresses.len()).ok_or(UpstreamError::Empty)?;
        let endpoints = addresses.iter().map(|address| endpoint(address)).collect::<Result<_, _>>()?;
        Ok(Self {
            endpoints,
            dialer,
            pool: Mutex::new(Pool { turn, transport: Transport::default(), connections: Vec::new() }),
        })
    }

    /// Sends a read. If the connection fails, it tries the other addresses.
    ///
    /// # Errors
    /// The status for the client.
    pub async fn read<M: Clone, T, F>(
        &self,
        message: M,
        deadline: Option<Instant>,
        send: impl Fn(Connection, Request<M>) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        Ok(self.open(Traffic::Calls, message, deadline, send).await?.0)
    }

    /// As [`read`](Self::read), for a stream.
    ///
    /// # Errors
    /// The status for the client.
    pub async fn open<M: Clone, T, F>(
        &self,
        traffic: Traffic,
        message: M,
        deadline: Option<Instant>,
        send: impl Fn(Connection, Request<M>) -> F,
    ) -> Result<(T, Lease), Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(traffic, |_| true, message, deadline, send).await
    }

    /// Sends a write. It tries another address only if the write was not sent.
    ///
    /// # Errors
    /// The status for the client.
    pub async fn write<M: Clone, T, F>(
        &self,
        message: M,
        deadline: Option<Instant>,
        send: impl Fn(Connection, Request<M>) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        Ok(self.call(Traffic::Calls, was_not_sent, message, deadline, send).await?.0)
    }

    async fn call<M: Clone, T, F>(
        &self,
        traffic: Traffic,
        may_retry: fn(&Status) -> bool,
        message: M,
        deadline: Option<Instant>,
        send: impl Fn(Connection, Request<M>) -> F,
    ) -> Result<(T, Lease), Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let give_up = deadline.unwrap_or_else(|| Instant::now() + DEFAULT_TIMEOUT);
        // A single address gets a second attempt too: it may be a load balancer.
        let (mut retries, mut skipped) = (0..self.endpoints.len(), 0);
        loop {
            let (lease, mut request) = (self.lease(traffic, skipped)?, Request::new(message.clone()));
            if let Some(deadline) = deadline {
                request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            }
            let status = match timeout_at(give_up, Box::pin(send(lease.connection(), request))).await {
                Ok(Ok(response)) => return Ok((response.into_inner(), lease)),
                // Each node admits a limited number of watches and sessions.
                Ok(Err(status))
                    if matches!(traffic, Traffic::Watches | Traffic::Sessions)
                        && status.code() == Code::ResourceExhausted =>
                {
                    status
                }
                Ok(Err(status)) if !is_transport_failure(&status) => return Err(client_error(status)),
                // A client's short deadline says nothing about the connection.
                Ok(Err(status)) if !causes(&status).any(|cause| cause.is::<tonic::TimeoutExpired>()) => status,
                _ => return Err(Status::unavailable("the edge got no response from the Active layer in time")),
            };
            if skipped == 0 && is_transport_failure(&status) {
                self.fail_over(&lease);
            } else {
                skipped += 1;
            }
            if !may_retry(&status) || retries.next().is_none() {
                return Err(client_error(status));
            }
        }
    }

    /// A lease on the current address, or on one that follows it.
    pub(crate) fn lease(&self, traffic: Traffic, skipped: usize) -> Result<Lease, Status> {
        let (mut pool, transport) = (self.pool.lock(), self.dialer.transport());
        if std::mem::replace(&mut pool.transport, transport) != transport {
            pool.connections.clear();
        }
        let turn = pool.turn.wrapping_add(skipped);
        let open =
            || pool.connections.iter().filter(|(key, _)| *key == (traffic, turn)).map(|(_, connection)| connection);
        if let Some(free) = open().find(|connection| Arc::strong_count(connection) <= STREAMS_PER_CONNECTION as usize) {
            return Ok(Lease { connection: Arc::clone(free), turn });
        }
        if open().count() >= MAX_CONNECTIONS {
            return Err(Status::resource_exhausted(
                "the edge has too many calls open to the Active layer; retry later",
            ));
        }
        let endpoint = self.endpoints[turn % self.endpoints.len()]
            .clone()
            .initial_stream_window_size(traffic.window())
            .initial_connection_window_size(2 * STREAMS_PER_CONNECTION * traffic.window());
        let connection = Arc::new(self.dialer.channel(endpoint));
        pool.connections.push(((traffic, turn), Arc::clone(&connection)));
        Ok(Lease { connection, turn })
    }

    /// Sends later calls to the next address. Calls that fail together cause one failover.
    pub(crate) fn fail_over(&self, failed: &Lease) {
        let mut pool = self.pool.lock();
        if pool.turn == failed.turn {
            pool.turn = pool.turn.wrapping_add(1);
            pool.connections.clear();
        }
    }
}

fn endpoint(address: &str) -> Result<Endpoint, UpstreamError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"));
    Ok(endpoint
        .map_err(|source| UpstreamError::Address(address.to_owned(), source))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true))
}

/// Translates an upstream failure for the edge's client. It drops the routes, which would lead the client away from the edge.
#[must_use]
pub fn client_error(status: Status) -> Status {
    let is_misrouted = status.metadata().get_bin(MISROUTED_METADATA).is_some();
    let mut error = if is_transport_failure(&status) {
        let cause = causes(&status).last().map(ToString::to_string).unwrap_or_default();
        Status::unavailable(format!("the edge cannot reach the Active layer: {cause}"))
    } else if status.code() == Code::Unauthenticated {
        Status::unavailable(format!("the Active layer refused the edge's credentials: {}", status.message()))
    } else {
        Status::new(status.code(), status.message())
    };
    if was_not_sent(&status) || (is_misrouted && status.code() == Code::Unavailable) {
        // An empty Misrouted says that the request had no effect.
        error.metadata_mut().insert_bin(MISROUTED_METADATA, BinaryMetadataValue::from_bytes(&[]));
    }
    error
}

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

/// A status from the server has no source. A response over the size limit can have one.
fn is_transport_failure(status: &Status) -> bool {
    status.source().is_some() && status.code() != Code::OutOfRange
}

fn was_not_sent(status: &Status) -> bool {
    causes(status).any(|cause| cause.is::<ConnectError>())
}
