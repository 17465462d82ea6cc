//! Atomic batches across shards, by two-phase commit through the shards' own logs.
//!
//! 1. **Prepare.** Each shard checks its part's conditions, locks its keys and stages its changes. The smallest key is the *anchor*. Its
//!    part goes first, because it and the version of its lock identify the transaction. Only a prepare that is sent in key order may
//!    keep waiting for a lock, which rules out deadlocks.
//! 2. **Commit.** The anchor's shard records the decision, if the anchor is still locked. The client can be answered now, since reads
//!    wait for the locks.
//! 3. **Finish.** Each shard applies its staged changes and releases its locks. Then the decision is dropped.
//!
//! The coordinator stores nothing. A leader that sees a lock for too long aborts the transaction at its anchor, or learns there that
//! it committed ([`Resolver`]). Operations are addressed by key, and locks follow their keys, so shards may split, merge and move at
//! any step.

mod coordinator;
mod lease;
mod part;
mod resolver;

use bytes::Bytes;
use futures::StreamExt;
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1 as wire;

pub use self::coordinator::commit;
#[doc(hidden)]
pub use self::coordinator::{LOCK_TIMEOUTS_MS, Order, Transaction};
#[doc(hidden)]
pub use self::lease::Lease;
pub use self::resolver::Resolver;
use crate::operation::{self, Kind, Operation, Outcome, range_of, span_of};

/// Shards that one transaction prepares or finishes at once.
const CONCURRENCY: usize = 64;

/// Why an operation has no outcome.
#[derive(Debug)]
pub enum Failure<E> {
    /// It had no effect, because its keys are in several shards. The second one starts at this key.
    SpansShards(Bytes),
    /// It had no effect.
    Refused(E),
    /// It may have had an effect.
    Unknown(E),
}

/// Carries operations to their shards.
pub trait Shards: Sync {
    /// The cause of a failure.
    type Error: Send;

    /// Applies an operation in the shard of its keys. It retries for a while if the shard has changed, is frozen or has a lock
    /// in the way, so those are never the outcome, except for a prepare that yields.
    fn execute(&self, operation: Operation) -> impl Future<Output = Result<Outcome, Failure<Self::Error>>> + Send;

    /// The exclusive end of the key's shard, if it is known and bounded. It may be outdated.
    fn shard_end(&self, _key: &[u8]) -> Option<Bytes> {
        None
    }
}

/// Sends an idempotent operation again if its outcome is unknown.
async fn insist<S: Shards>(shards: &S, operation: Operation) -> Result<Outcome, Failure<S::Error>> {
    match shards.execute(operation.clone()).await {
        Err(Failure::Unknown(_)) => shards.execute(operation).await,
        result => result,
    }
}

/// Releases a transaction's locks in `spans`, and applies its changes unless `version` is 0. Returns whether all shards did.
async fn finish<S: Shards>(shards: &S, decision: &wire::Decision) -> bool {
    let ranges: Vec<KeyRange> = decision.spans.iter().filter_map(range_of).collect();
    let finished = futures::stream::iter(ranges).map(|range| finish_range(shards, decision, range));
    !finished.buffer_unordered(CONCURRENCY).collect::<Vec<bool>>().await.contains(&false)
}

async fn finish_range<S: Shards>(shards: &S, decision: &wire::Decision, range: KeyRange) -> bool {
    let mut ranges = vec![range];
    while let Some(range) = ranges.pop() {
        let (transaction, version) = (decision.transaction.clone(), decision.version);
        let finish = wire::Finish { transaction, span: Some(span_of(&range)), version };
        match insist(shards, operation::new(Kind::Finish(finish), None)).await {
            Ok(Outcome::Done(_)) => {}
            Err(Failure::SpansShards(boundary)) => {
                ranges.extend([range.from_key(&boundary), range.until_key(&boundary)])
            }
            Ok(_) | Err(_) => return false,
        }
    }
    true
}

/// Finishes a committed transaction and drops its decision. After a failure the anchor's leader does the rest.
async fn complete<S: Shards>(shards: &S, decision: wire::Decision, finished: impl FnOnce()) {
    let is_finished = finish(shards, &decision).await;
    finished();
    if is_finished {
        drop(shards.execute(operation::new(Kind::Forget(decision.transaction.unwrap_or_default()), None)).await);
    }
}
