//! Connects a client connection's reads to its predictor, and the predictions to the request core.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::heat::{ChainPredictor, Successors};
use thermocline_kv::{Store, cold};
use thermocline_redis::ReadObserver;
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

/// The successor table takes this part of the node's memory.
const MEMORY_SHARE: u64 = 128;
const MAX_TABLE_BYTES: u64 = 64 << 20;

/// The chains that this node's connections have read.
#[derive(Clone)]
pub(crate) struct Chains {
    successors: Arc<Successors>,
    seed: u64,
}

impl Chains {
    pub(crate) fn new(memory_limit: u64, seed: u64) -> Self {
        let bytes = MAX_TABLE_BYTES.min(memory_limit / MEMORY_SHARE);
        Self { successors: Arc::new(Successors::new(bytes as usize)), seed }
    }

    /// The reads must run in a [`cold::scope`].
    pub(crate) fn observer(&self, store: Arc<Store>, user: &[u8]) -> Box<Observer> {
        let predictor = ChainPredictor::new(user, self.seed);
        Box::new(Observer { store, successors: Arc::clone(&self.successors), predictor })
    }
}

/// The observer of a gRPC connection, and its user. It is in the extensions of each request.
#[derive(Clone, Default)]
pub(crate) struct ObserverSlot(Arc<Mutex<Option<UserObserver>>>);

type UserObserver = (String, Box<Observer>);

impl ObserverSlot {
    /// `None` while another read has the observer, because concurrent reads have no order.
    pub(crate) fn try_lock(
        &self,
        chains: &Chains,
        store: &Arc<Store>,
        user: &str,
    ) -> Option<MappedMutexGuard<'_, Box<Observer>>> {
        let mut slot = self.0.try_lock().ok()?;
        if slot.as_ref().is_none_or(|(known, _)| known != user) {
            *slot = Some((user.to_owned(), chains.observer(Arc::clone(store), user.as_bytes())));
        }
        MutexGuard::try_map(slot, |slot| slot.as_mut().map(|(_, observer)| observer)).ok()
    }
}

pub(crate) struct Observer {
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
