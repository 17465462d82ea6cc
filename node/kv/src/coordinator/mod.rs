//! Runs updates and Redis programs atomically, whichever shards their keys are in.
//!
//! | Module | Job |
//! |---|---|
//! | `programs` | Chooses how a program runs |
//! | `blind` | Group commit of programs that read nothing |
//! | `groups` | Programs that read and write: their groups, and the optimistic attempt |
//! | `locking` | The attempt under locks, after a conflict |
//! | `staging` | Programs that write more than a transaction can hold |
//! | `evaluation`, `source`, `view` | Reads the keys of programs, and computes their effects |
//! | `elements` | Reads the elements of large collections in few calls |
//! | `pushdown` | Sends the reads of large collections to their shards |
//! | `queue` | Orders and groups work by its keys |
//! | `commit` | The memory and the task of a transaction |
//! | `reply` | Connects that task to its requests |
//!
//! [`thermocline_shard::transaction`] has the protocol. Its locks and conditions alone make commands atomic; the queues only avoid
//! conflicts. A transaction runs in a task of its own, so that a client that disconnects leaves no locks behind.

mod blind;
mod commit;
mod elements;
mod evaluation;
mod groups;
mod locking;
mod programs;
mod pushdown;
mod queue;
mod reply;
mod source;
mod staging;
mod view;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use thermocline_shard::operation::{self, Kind, Outcome, Update};
use thermocline_shard::session::RequestId;
use thermocline_shard::transaction::{Failure, Resolver, Shards};
use tokio::sync::Semaphore;

pub(crate) use self::commit::error_of;
use self::evaluation::ProgramReader;
pub use self::programs::Isolation;
use self::queue::Queue;
use crate::environment::{Feature, Node};
use crate::visibility::Archive;
use crate::{Dispatcher, Result};

/// The programs that wait for another node's coordinator. They must leave room on the streams for the calls that serve them.
const MAX_FORWARDED: usize = 4096;

pub(crate) struct Coordinator {
    node: Arc<dyn Node>,
    dispatcher: Arc<Dispatcher>,
    reader: ProgramReader,
    blind_writes: Mutex<Queue<blind::Write>>,
    programs: Mutex<Queue<groups::Job>>,
    forwarded: Semaphore,
    staging: Arc<Semaphore>,
    /// This many further transactions prepare in key order.
    ordered: AtomicU32,
    conflicts: AtomicU64,
}

impl Coordinator {
    pub(crate) fn new(node: Arc<dyn Node>, dispatcher: Arc<Dispatcher>, archive: Archive) -> Arc<Self> {
        Arc::new(Self {
            reader: ProgramReader::new(Arc::clone(&node), Arc::clone(&dispatcher), archive),
            node,
            dispatcher,
            blind_writes: Mutex::default(),
            programs: Mutex::default(),
            forwarded: Semaphore::new(MAX_FORWARDED),
            staging: Arc::new(Semaphore::new(staging::MAX_STAGING)),
            ordered: AtomicU32::new(0),
            conflicts: AtomicU64::new(0),
        })
    }

    /// Applies an update in one log entry if its keys share a shard, and otherwise as a transaction.
    pub(crate) async fn update(self: &Arc<Self>, update: Update, request: Option<RequestId>) -> Result<Outcome> {
        match self.dispatcher.execute(operation::new(Kind::Update(update.clone()), request)).await {
            Err(Failure::SpansShards(_)) => Ok(self.commit(update, request).await?),
            result => Ok(result?),
        }
    }

    /// Ends the abandoned transactions of the shards that this node leads. Runs until it is dropped.
    pub(crate) async fn resolve_transactions(&self) {
        Resolver::default().run(&*self.dispatcher, || self.dispatcher.router().topology().residents()).await;
    }

    /// The attempts of programs that a concurrent write has invalidated.
    pub(crate) fn conflicts(&self) -> u64 {
        self.conflicts.load(Ordering::Relaxed)
    }

    fn count_conflict(&self) {
        self.conflicts.fetch_add(1, Ordering::Relaxed);
    }

    fn has_request_core(&self) -> bool {
        self.node.require(Feature::RequestCore).is_ok()
    }
}
