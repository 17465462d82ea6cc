//! The Redis port of an edge: a caching proxy.
//!
//! Each connection has its session on an Active node, which owns the login and all other state. `router` decides which commands the
//! session never sees, `reads` answers those from the cache, and `connection` moves the bytes.

mod connection;
mod reads;
mod router;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::Sender;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use thermocline_structures::{Entry, Protocol, Reply};
use tokio::time::timeout;

use self::connection::Connection;
use self::router::Router;
use crate::connection::{LINGER, close};
use crate::error::Error;
use crate::memory::Pool;
use crate::{Forwarded, Link, Pending, Relayed, Stream};

/// The cache of an edge, by stored key.
pub trait Cache: Send + Sync {
    /// The time on a monotonic clock.
    fn now(&self) -> Duration;

    /// The state of a key within the staleness bound, with every write that was acknowledged before `since`. A miss starts to load it.
    fn get(&self, key: &Bytes, since: Duration) -> Option<Cached>;

    /// Counts a read, after it has been answered or forwarded.
    fn count(&self, key: &Bytes, is_hit: bool);

    /// Drops keys, and cancels their loads.
    fn invalidate(&self, keys: Vec<Bytes>);
}

/// The cached state of a key.
pub struct Cached {
    /// `None`: the key does not exist.
    pub entry: Option<Entry>,
    /// A lower bound on the time until it expires. 0: never.
    pub ttl_ms: u64,
}

/// The Active layer.
pub trait Sessions: Send + Sync {
    /// Starts the session of a client.
    fn open(&self, link: &dyn Link, uses_tls: bool) -> Pending<'_, Tunnel>;
}

/// The edge's end of [`Frontend::serve_relayed`](crate::Frontend::serve_relayed).
pub struct Tunnel {
    /// Dropping it aborts the session.
    pub commands: Sender<Forwarded>,
    /// It ends with the session.
    pub replies: BoxStream<'static, Relayed>,
}

/// The Redis server of an edge.
#[derive(Clone)]
pub struct Proxy {
    cache: Arc<dyn Cache>,
    sessions: Arc<dyn Sessions>,
    pool: Arc<Pool>,
}

impl Proxy {
    /// `memory` bounds the large replies from the cache. Beyond it, their commands are forwarded.
    pub fn new(cache: Arc<dyn Cache>, sessions: Arc<dyn Sessions>, memory: usize) -> Self {
        Self { cache, sessions, pool: Pool::new(memory) }
    }

    /// Serves a connection until it or its session ends.
    pub fn serve(self, mut stream: Box<dyn Stream>, link: Box<dyn Link>, uses_tls: bool) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { cache, sessions, pool } = self;
            let opened = sessions.open(link.as_ref(), uses_tls).await;
            match opened {
                Ok(tunnel) => Connection::new(stream, link, tunnel, Router::new(cache, &pool)).serve().await,
                Err(failure) => {
                    let mut refusal = Vec::new();
                    Reply::from(Error::from(failure)).encode(Protocol::Resp2, &mut refusal);
                    // The connection ends either way.
                    let _ = timeout(LINGER, close(&mut stream, &refusal)).await;
                }
            }
        })
    }
}
