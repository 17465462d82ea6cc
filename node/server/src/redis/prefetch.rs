//! Connects a Redis connection's reads to its predictor, and the predictions to the request core.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::heat::{ChainPredictor, Successors};
use thermocline_kv::{Store, cold};
use thermocline_redis::ReadObserver;

/// The successor table takes this part of the node's memory.
const MEMORY_SHARE: u64 = 128;
const MAX_TABLE_BYTES: u64 = 64 << 20;

/// The chains that this node's connections have read.
pub(super) struct Chains {
    successors: Arc<Successors>,
    seed: u64,
}

impl Chains {
    pub(super) fn new(memory_limit: u64, seed: u64) -> Self {
        let bytes = MAX_TABLE_BYTES.min(memory_limit / MEMORY_SHARE);
        Self { successors: Arc::new(Successors::new(bytes as usize)), seed }
    }

    /// The connection must run in a [`cold::scope`].
    pub(super) fn observer(&self, store: Arc<Store>, user: &[u8]) -> Box<dyn ReadObserver> {
        let predictor = ChainPredictor::new(user, self.seed);
        Box::new(Observer { store, successors: Arc::clone(&self.successors), predictor })
    }
}

struct Observer {
    store: Arc<Store>,
    successors: Arc<Successors>,
    predictor: ChainPredictor,
}

impl ReadObserver for Observer {
    fn before_read(&mut self, key: &[u8]) {
        // An unobserved command may have set the flag.
        cold::take();
        let keys = self.predictor.before_read(&self.successors, key);
        if !keys.is_empty() {
            self.store.dispatcher().prefetch(keys.into_iter().map(Bytes::from));
        }
    }

    fn after_read(&mut self, key: &[u8]) {
        self.predictor.after_read(&self.successors, key, cold::take());
    }
}
