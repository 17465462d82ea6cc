//! What surrounds a transaction: its memory, the order of its prepares, and its cleanup after the reply.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use thermocline_proto::LONGEST_WRITE;
use thermocline_proto::replica::v1::{AttemptId, Program};
use thermocline_shard::operation::{self, Obstacle, Outcome, Update, blocked};
use thermocline_shard::session::{RequestId, staged_receipt};
use thermocline_shard::transaction::{Failure, Order, Transaction};
use thermocline_shard::waits;

use super::Coordinator;
use super::reply::Reply;
use crate::byte_bound::HeldBytes;
use crate::dispatcher::receipt_key;
use crate::{ErrorKind, KvError, Result, limits};

/// The memory of a lock besides its keys and value.
pub(super) const LOCK_OVERHEAD_BYTES: usize = 512;
/// The size of a lock's record besides its keys and value.
const LOCK_FRAMING_BYTES: usize = 64;
/// A snapshot carries all locks of its shard in one message.
pub(super) const MAX_LOCK_BYTES: usize = 66 << 20;
/// A larger transaction replies after its cleanup, because its memory could refuse its client's next one.
const EARLY_REPLY_BYTES: usize = 2 << 20;
/// After parallel prepares have met a lock, this many transactions prepare in key order.
const ORDERED_AFTER_CONFLICT: u32 = 4;

pub(super) type Attempted<T> = Result<T, Failure<KvError>>;

/// A transaction and its memory. The memory bounds the transactions that have replied but not finished.
pub(super) struct Open {
    pub(super) transaction: Transaction,
    memory: Option<(HeldBytes, usize)>,
    /// Whether its programs may [stage](super::staging).
    pub(super) stages: bool,
    /// For each program, the id under which another node has forwarded it.
    pub(super) attempts: Vec<Option<AttemptId>>,
}

impl Open {
    pub(super) fn new(request: Option<RequestId>) -> Self {
        Self { transaction: Transaction::new(request), memory: None, stages: false, attempts: Vec::new() }
    }

    /// Has the replies of the forwarded programs commit with their changes, in case this node fails before it responds.
    pub(super) fn stage_receipts(&mut self, programs: &[Program], outcomes: &[Outcome], update: &Update) {
        let writers: BTreeSet<_> = update.changes.iter().map(|change| change.step as usize).collect();
        let update_bytes = prost::Message::encoded_len(update);
        let receipts = writers.into_iter().filter_map(|step| {
            let attempt = (*self.attempts.get(step)?)?;
            Some(staged_receipt(receipt_key(programs.get(step)?)?.clone(), attempt, outcomes.get(step)?, update_bytes))
        });
        self.transaction.set_receipts(receipts.collect());
    }
}

impl Coordinator {
    /// Applies an update as a transaction of its own.
    pub(crate) async fn commit(self: &Arc<Self>, update: Update, request: Option<RequestId>) -> Attempted<Outcome> {
        let (this, (reply, replied)) = (Arc::clone(self), Reply::channel(self.dispatcher.router()));
        tokio::spawn(waits::scope(async move {
            let mut open = Open::new(request);
            open.transaction.serve([reply.caller()]);
            let result = this.write(&mut open, update).await;
            this.close(open, || reply.send(result), || ()).await;
        }));
        replied.await.map_err(Failure::Unknown)?
    }

    /// Takes an update to its commit point.
    pub(super) async fn write(&self, open: &mut Open, update: Update) -> Attempted<Outcome> {
        self.reserve(open, &update, &[])?;
        let written = Box::pin(open.transaction.write(&*self.dispatcher, &update, self.order()));
        tokio::time::timeout(LONGEST_WRITE, written).await.unwrap_or_else(|_| Err(Failure::Unknown(unended())))
    }

    /// Replaces a transaction's memory with that of the locks of an update and of further keys.
    pub(super) fn reserve(&self, open: &mut Open, update: &Update, locked: &[Bytes]) -> Attempted<()> {
        open.memory = None;
        let keys = operation::keys_of(update).chain(locked);
        let anchor_bytes = keys.clone().min().map_or(0, Bytes::len);
        let names: usize = keys.clone().map(|key| key.len() + anchor_bytes + LOCK_FRAMING_BYTES).sum();
        let stored = prost::Message::encoded_len(update) + names;
        limits::at_most("a batch across shards", "bytes of locks", stored, MAX_LOCK_BYTES).map_err(Failure::Refused)?;
        let bytes = stored + keys.count() * LOCK_OVERHEAD_BYTES;
        limits::fits_memory(bytes, self.node.memory_limit()).map_err(Failure::Refused)?;
        open.memory = Some((self.hold(bytes).map_err(Failure::Refused)?, bytes));
        Ok(())
    }

    /// Counted with the responses, because a part's leader on this node counts the part with the requests.
    pub(super) fn hold(&self, bytes: usize) -> Result<HeldBytes> {
        let pool = self.dispatcher.replicas().reader().pool();
        let mut held = pool.answer_bytes();
        pool.grow(&mut held, bytes)?;
        Ok(held)
    }

    pub(super) fn order(&self) -> Order {
        let had_conflict = self.ordered.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        if had_conflict.is_err() && self.has_request_core() { Order::Parallel } else { Order::ByKey }
    }

    /// Replies and cleans up. `unlocked` is called once the next transaction can have the keys.
    pub(super) async fn close(&self, open: Open, reply: impl FnOnce(), unlocked: impl FnOnce()) {
        let (Open { mut transaction, memory, .. }, mut reply) = (open, Some(reply));
        if transaction.has_yielded() {
            self.ordered.store(ORDERED_AFTER_CONFLICT, Ordering::Relaxed);
        }
        if let Some(reply) = reply.take_if(|_| memory.as_ref().is_none_or(|(_, bytes)| *bytes <= EARLY_REPLY_BYTES)) {
            reply();
        }
        Box::pin(transaction.clean_up_then(&*self.dispatcher, unlocked)).await;
        drop(memory);
        if let Some(reply) = reply {
            reply();
        }
    }
}

/// Fails unless a transaction has committed.
pub(super) fn committed(outcome: &Outcome) -> Attempted<()> {
    Err(Failure::Refused(match outcome {
        Outcome::Done(_) => return Ok(()),
        outcome if *outcome == blocked(Obstacle::Aborted) => timed_out(),
        outcome => ErrorKind::Internal.error(format!("a shard refused the transaction: {outcome:?}")),
    }))
}

pub(super) fn timed_out() -> KvError {
    ErrorKind::Unavailable.error("the transaction timed out before it locked all keys; nothing was written")
}

pub(super) fn unended() -> KvError {
    ErrorKind::Unavailable.error("the transaction did not end; it may still take effect")
}

/// The error of a command. If a step before its commit has an unknown outcome, the command still had no effect.
pub(crate) fn error_of(failure: Failure<KvError>) -> KvError {
    use ErrorKind::{DeadlineExceeded, Disconnected, Unavailable, Unreachable};
    match failure {
        Failure::Refused(error)
            if !error.had_no_effect()
                && matches!(error.kind(), Unavailable | Unreachable | Disconnected | DeadlineExceeded) =>
        {
            let message = format!("the command had no effect, because a step before its commit failed: {error}");
            Unavailable.error(message).with_source(error).without_effect()
        }
        // No other kind may suggest that the commit can be repeated.
        Failure::Unknown(error) => Unavailable.error(error.message()).with_source(error),
        failure => failure.into(),
    }
}
