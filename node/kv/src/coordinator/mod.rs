//! Applies updates atomically, whichever shards their keys are in.

use std::sync::Arc;

use thermocline_proto::LONGEST_WRITE;
use thermocline_shard::operation::{self, Kind, Outcome, Update};
use thermocline_shard::session::RequestId;
use thermocline_shard::transaction::{self, Failure, Resolver, Shards};

use crate::environment::Node;
use crate::{Dispatcher, ErrorKind, Result, limits};

/// The memory of a lock besides its keys and value.
const LOCK_OVERHEAD_BYTES: usize = 512;
/// The size of a lock's record besides its keys and value.
const LOCK_FRAMING_BYTES: usize = 64;
/// A snapshot carries all locks of its shard in one message.
const MAX_LOCK_BYTES: usize = 66 << 20;

pub(crate) struct Coordinator {
    node: Arc<dyn Node>,
    dispatcher: Arc<Dispatcher>,
}

impl Coordinator {
    pub(crate) const fn new(node: Arc<dyn Node>, dispatcher: Arc<Dispatcher>) -> Self {
        Self { node, dispatcher }
    }

    /// Applies an update in one log entry if its keys share a shard, and otherwise as a transaction.
    pub(crate) async fn update(&self, update: Update, request: Option<RequestId>) -> Result<Outcome> {
        match self.dispatcher.execute(operation::new(Kind::Update(update.clone()), request)).await {
            Err(Failure::SpansShards(_)) => self.commit(update, request).await,
            result => Ok(result?),
        }
    }

    /// Applies an update as a transaction.
    pub(crate) async fn commit(&self, update: Update, request: Option<RequestId>) -> Result<Outcome> {
        let keys = operation::keys_of(&update);
        let anchor_bytes = keys.clone().min().map_or(0, bytes::Bytes::len);
        let names: usize = keys.clone().map(|key| key.len() + anchor_bytes + LOCK_FRAMING_BYTES).sum();
        let stored = prost::Message::encoded_len(&update) + names;
        limits::at_most("a batch across shards", "bytes of locks", stored, MAX_LOCK_BYTES)?;
        let memory = stored + keys.count() * LOCK_OVERHEAD_BYTES;
        limits::fits_memory(memory, self.node.memory_limit())?;
        // Counted with the responses, because a part's leader on this node counts the part with the requests.
        let pool = self.dispatcher.replicas().reader().pool();
        let (dispatcher, mut held) = (Arc::clone(&self.dispatcher), pool.answer_bytes());
        pool.grow(&mut held, memory)?;
        // A task of its own, so that a client that disconnects leaves no locks behind.
        let committed = tokio::spawn(async move {
            let _held = held;
            tokio::time::timeout(LONGEST_WRITE, Box::pin(transaction::commit(&*dispatcher, update, request))).await
        });
        match committed.await {
            Ok(Ok(result)) => Ok(result?),
            Ok(Err(_)) | Err(_) => {
                Err(ErrorKind::Unavailable.error("the transaction did not end; it may still take effect"))
            }
        }
    }

    /// Ends the abandoned transactions of the shards that this node leads. Runs until it is dropped.
    pub(crate) async fn resolve_transactions(&self) {
        Resolver::default().run(&*self.dispatcher, || self.dispatcher.router().topology().residents()).await;
    }
}
