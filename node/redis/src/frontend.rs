//! The state that the connections of a node share.

use std::collections::BTreeMap;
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
use crate::key_counts::KeyCounts;
use crate::libraries::LibraryCache;
use crate::memory::Pool;
use crate::notifications::Notifications;
use crate::parser::MAX_ARGUMENT_BYTES;
use crate::registry::Registry;
use crate::session::Session;
use crate::signals::Signals;
use crate::topology::Roster;
use crate::tracking::Tracking;
use crate::waiters::Waiters;
use crate::{Gate, Host, Link, Message, Peers, Statistics, Storage, Topic};

/// Programs of [`compat`](crate::compat) that run on blocking threads at a time.
const BLOCKING_PROGRAMS: usize = 16;
/// Scripts and libraries that are compiled at a time.
const COMPILERS: usize = 2;
/// The limits of a program grow with each multiple of this in the node's memory limit, up to [`MAX_SCALE`].
const BYTES_PER_SCALE: u64 = 256 << 20;
const MAX_SCALE: u64 = 4;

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
    pub(crate) compilers: Semaphore,
    pub(crate) waiters: Waiters,
    pub(crate) signals: Signals,
    pub(crate) notifications: Notifications,
    pub(crate) registry: Registry,
    pub(crate) libraries: LibraryCache,
    pub(crate) key_counts: KeyCounts,
    pub(crate) tracking: Tracking,
    pub(crate) roster: Roster,
    /// The values from `CONFIG SET`, which only `CONFIG GET` reads.
    pub(crate) encoding_parameters: Mutex<BTreeMap<String, i64>>,
    /// The factor on the limits of a program.
    pub(crate) scale: u8,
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
        thermocline_lua::fit_to_memory(host.status().memory_limit_bytes);
        let scale = (host.status().memory_limit_bytes / BYTES_PER_SCALE).clamp(1, MAX_SCALE) as u8;
        Arc::new(Self {
            storage,
            peers,
            clients: Clients::new(host.client_id_base()),
            host,
            tracking: Tracking::new(&pool),
            hub: Hub::new(Arc::clone(&pool), Arc::clone(&statistics)),
            pool,
            statistics,
            cursors: Mutex::new(Cursors::new(random.random())),
            blocking: Semaphore::new(BLOCKING_PROGRAMS),
            compilers: Semaphore::new(COMPILERS),
            waiters: Waiters::default(),
            signals: Signals::default(),
            notifications: Notifications::default(),
            registry: Registry::default(),
            libraries: LibraryCache::default(),
            key_counts: KeyCounts::default(),
            roster: Roster::default(),
            encoding_parameters: Mutex::default(),
            scale,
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
        Box::pin(self.connect(stream, link, gate).serve())
    }

    pub(crate) fn connect(
        self: Arc<Self>,
        stream: Box<dyn Stream>,
        link: Box<dyn Link>,
        gate: Option<Box<dyn Gate>>,
    ) -> Connection {
        // Refreshes the flags before the client's first write.
        self.events();
        let mut session = Session::new(self, link, gate);
        session.log_out();
        Connection::new(stream, session)
    }

    /// Delivers a message to this node's subscribers, and returns their number.
    pub fn deliver(&self, message: &Message) -> u64 {
        if self.intercept(message) { 0 } else { self.hub.deliver(message) }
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

    /// The longest string that a command may carry.
    pub(crate) fn max_string_bytes(&self) -> usize {
        if self.storage.runs_v3_programs() { self.pool.max_string_bytes() } else { MAX_ARGUMENT_BYTES }
    }

    pub(crate) fn random(&self) -> u64 {
        self.random.lock().random()
    }
}
