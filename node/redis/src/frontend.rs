//! The state that the connections of a node share.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::clients::Clients;
use crate::connection::{Connection, Stream};
use crate::cursors::Cursors;
use crate::hub::Hub;
use crate::memory::Pool;
use crate::session::Session;
use crate::{Gate, Host, Link, Message, Peers, Statistics, Storage, Topic};

/// Programs of [`compat`](crate::compat) that run on blocking threads at a time.
const BLOCKING_PROGRAMS: usize = 16;

/// The Redis server of one node.
pub struct Frontend {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) host: Arc<dyn Host>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) hub: Hub,
    pub(crate) clients: Clients,
    pub(crate) cursors: Mutex<Cursors>,
    pub(crate) blocking: Semaphore,
    pub(crate) started: Instant,
    pub(crate) run_id: u128,
    random: Mutex<ChaCha8Rng>,
}

impl Frontend {
    /// `memory` bounds the buffers of all connections together. `seed` must differ between nodes and between starts.
    pub fn new(
        storage: Arc<dyn Storage>,
        peers: Arc<dyn Peers>,
        host: Arc<dyn Host>,
        memory: usize,
        seed: u64,
    ) -> Arc<Self> {
        let (pool, statistics) = (Pool::new(memory), Arc::new(Statistics::new()));
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        Arc::new(Self {
            storage,
            peers,
            host,
            hub: Hub::new(Arc::clone(&pool), Arc::clone(&statistics)),
            pool,
            statistics,
            clients: Clients::default(),
            cursors: Mutex::new(Cursors::new(random.random())),
            blocking: Semaphore::new(BLOCKING_PROGRAMS),
            started: Instant::now(),
            run_id: random.random(),
            random: Mutex::new(random),
        })
    }

    /// Serves a connection until it ends. Without a gate, the client has every permission.
    pub fn serve(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        link: Box<dyn Link>,
        gate: Option<Box<dyn Gate>>,
    ) -> futures::future::BoxFuture<'static, ()> {
        let mut session = Session::new(self, link, gate);
        session.log_out();
        Box::pin(Connection::new(stream, session).serve())
    }

    /// Delivers a message to this node's subscribers, and returns their number.
    pub fn deliver(&self, message: &Message) -> u64 {
        self.hub.deliver(message)
    }

    /// The number of this node's subscribers for each name that has any. Empty `names` select all.
    pub fn subscriptions(&self, topic: Topic, names: &[Bytes]) -> Vec<(Bytes, u64)> {
        self.hub.counts(topic, names)
    }

    /// The position of a `SCAN` cursor that this node has issued.
    pub fn resolve_cursor(&self, cursor: u64) -> Option<Bytes> {
        self.cursors.lock().resolve(cursor)
    }

    /// The counters since the start.
    pub fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    /// The attempts of cross-shard commands that a concurrent write has invalidated, here and in the storage.
    #[doc(hidden)]
    pub fn conflicts(&self) -> u64 {
        self.statistics.conflicts.get() + self.storage.conflicts()
    }

    /// The memory that connections hold now, and its limit.
    pub fn memory(&self) -> (usize, usize) {
        (self.pool.used(), self.pool.limit)
    }

    pub(crate) fn random(&self) -> u64 {
        self.random.lock().random()
    }
}
