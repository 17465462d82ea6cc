//! Runs evaluations on the node's read path, and bounds the memory of their results.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use thermocline_engine::{EngineError, KeyRange};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Context, Evaluated, is_background, read_keys};
use crate::clock::WallClock;
use crate::operation::{Operation, is_dynamic};
use crate::program::RecordSource;

/// A short command can produce megabytes. A node's effects and replies may exceed their commands by this much. A larger one is alone.
const MEMORY_BYTES: u32 = 8 << 20;
/// A group that grows by less is not counted, so that ordinary commands never wait for large ones.
const UNCOUNTED_BYTES: usize = 16 << 10;
/// A group leaves its further scripts to the next one after this time.
const GROUP_TIME_MS: u64 = 250;

/// The error of a [`RecordReader`]. The caller of the operation gets it unchanged.
pub type ReadFailure = Box<dyn std::error::Error + Send + Sync>;

/// Gives the leaders of a node access to its records.
pub trait RecordReader: Send + Sync + 'static {
    /// Calls [`Group::evaluate`] on the current records, as often as it needs. It must end in bounded time, because the group holds
    /// latches, and must not block the thread, which proposes the shard's other writes.
    fn read(&self, group: Arc<Group>) -> BoxFuture<'_, Result<Attempt, ReadFailure>>;
}

/// Operations that hold their latches and are evaluated together.
#[derive(Clone)]
pub struct Group {
    operations: Vec<Operation>,
    range: KeyRange,
    term: u64,
    /// The time is taken at each attempt, so that a TTL does not run while its command waits for a device.
    now: WallClock,
    /// `None` once memory is reserved.
    memory: Option<Arc<Semaphore>>,
}

/// The effects of a group's first operations.
#[derive(Debug)]
pub(crate) struct Effects {
    pub(crate) evaluated: Vec<Evaluated>,
    pub(crate) memory: Option<OwnedSemaphorePermit>,
}

/// The effects of a group, or the bytes that must be reserved for them first.
#[derive(Debug)]
pub struct Attempt(Result<Effects, u32>);

impl Group {
    /// The distinct keys that it is likely to read.
    #[must_use]
    pub fn keys(&self) -> Vec<Bytes> {
        let mut keys: Vec<_> = self.operations.iter().flat_map(|one| &one.kind).flat_map(read_keys).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Whether its reads count as heat. Those of background operations do not.
    #[must_use]
    pub fn heats(&self) -> bool {
        !self.operations.iter().flat_map(|one| &one.kind).all(is_background)
    }

    /// Whether it has a script, which may keep a thread busy for seconds.
    #[doc(hidden)]
    #[must_use]
    pub fn has_scripts(&self) -> bool {
        self.operations.iter().flat_map(|one| &one.kind).any(is_dynamic)
    }

    /// Evaluates it. Dropping the result undoes the call.
    ///
    /// # Errors
    /// The first error of `source`.
    pub fn evaluate(&self, source: &impl RecordSource) -> Result<Attempt, EngineError> {
        let context = Context { range: &self.range, term: self.term, now_ms: (self.now)() };
        let evaluated = context.evaluate(&self.operations, source, || (self.now)() > context.now_ms + GROUP_TIME_MS)?;
        let pairs = evaluated.iter().zip(&self.operations);
        let growth: usize = pairs.map(|(result, operation)| result.bytes.saturating_sub(operation.encoded_len())).sum();
        let needed = u32::try_from(growth).unwrap_or(u32::MAX).min(MEMORY_BYTES);
        let memory = self.memory.as_ref().filter(|_| growth > UNCOUNTED_BYTES);
        let memory = memory.map(|memory| Arc::clone(memory).try_acquire_many_owned(needed)).transpose();
        Ok(Attempt(memory.map(|memory| Effects { evaluated, memory }).map_err(|_| needed)))
    }
}

/// Evaluates the groups of all shards that a node leads.
pub(crate) struct Evaluator {
    reader: Arc<dyn RecordReader>,
    memory: Arc<Semaphore>,
}

impl Evaluator {
    pub(crate) fn new(reader: Arc<dyn RecordReader>) -> Self {
        Self { reader, memory: Arc::new(Semaphore::new(MEMORY_BYTES as usize)) }
    }

    pub(crate) async fn evaluate(
        &self,
        operations: Vec<Operation>,
        range: KeyRange,
        term: u64,
        now: WallClock,
    ) -> Result<Effects, ReadFailure> {
        let mut group = Arc::new(Group { operations, range, term, now, memory: Some(Arc::clone(&self.memory)) });
        let mut reserved = None;
        loop {
            match self.reader.read(Arc::clone(&group)).await?.0 {
                Ok(Effects { evaluated, memory }) => return Ok(Effects { evaluated, memory: memory.or(reserved) }),
                Err(needed) => reserved = Some(Arc::clone(&self.memory).acquire_many_owned(needed).await?),
            }
            Arc::make_mut(&mut group).memory = None;
        }
    }
}
