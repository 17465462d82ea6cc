//! Runs consecutive commands of a pipeline together.
//!
//! A batch holds commands of one class, and ends before the next batch starts. Writes and reads become one program, which keeps
//! their order. `GET`s are plain reads, which are cheaper. A batch that fails without effect runs again in smaller parts, so
//! that a command does not fail for its neighbour's sake.

use std::ops::ControlFlow;

use bytes::Bytes;
use thermocline_structures::{Entry, Kind, Reply, exceeds_budget, keys, wrong_type};
use tokio::time::Instant;

use super::chunked_get::is_string_head;
use super::programs::Unit;
use super::{Session, count};
use crate::Failure;
use crate::error::{Error, Result};
use crate::programs::Replies;
use crate::table::{Action, Call, Local};

pub(super) const MAX_BATCH: usize = 64;
/// Batches of reads are sized for replies of this total.
const TARGET_REPLY_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Get,
    Read,
    Write,
    Publish,
}

impl Class {
    fn of(call: &Call) -> Option<Self> {
        match call.spec.action {
            Action::Data(_) if call.spec.name == "get" && call.args()[0].len() <= keys::MAX_NAME_BYTES => {
                Some(Self::Get)
            }
            Action::Data(command) if command.may_block() => None,
            Action::Data(command) => Some(if command.is_read_only() { Self::Read } else { Self::Write }),
            Action::Local(Local::Publish) => Some(Self::Publish),
            _ => None,
        }
    }
}

/// The recent behaviour of a connection's commands.
#[derive(Default)]
pub(super) struct Batching {
    /// The largest reply of the last batch of reads. `None` before the first one.
    reply_bytes: Option<usize>,
    /// This many further commands are batched only within a shard.
    by_shard: usize,
    /// This many further commands run one by one.
    singly: usize,
}

impl Batching {
    pub(super) fn isolate_next(&mut self) {
        self.singly = self.singly.max(1);
    }

    fn limit(&self, class: Option<Class>) -> usize {
        match class {
            _ if self.singly > 0 => 1,
            Some(Class::Get | Class::Read) => self.reply_bytes.map_or(1, |bytes| TARGET_REPLY_BYTES / bytes.max(1)),
            _ => MAX_BATCH,
        }
    }
}

impl Session {
    /// Runs `first`, and with it as many of the following commands as is useful.
    pub(super) async fn run_batch(&mut self, first: Call, started: Instant) {
        let class = Class::of(&first);
        let joins = |next: &&Result<Call>| {
            next.as_ref()
                .is_ok_and(|call| Class::of(call) == class && self.admit(call).is_ok() && !self.awaits_v2(call))
        };
        let followers = self.queue.iter().take(self.batching.limit(class).saturating_sub(1)).take_while(joins).count();
        let mut batch: Vec<Call> = std::iter::once(first).chain(self.queue.drain(..followers).flatten()).collect();
        let length = if self.batching.by_shard > 0 { Box::pin(self.in_first_shard(&batch)).await } else { batch.len() };
        self.track_reads(&batch[..length]).await;
        let observed = self.observed_key(class, &batch[..length]);
        if let (Some(observer), Some(key)) = (&mut self.observer, &observed) {
            observer.before_read(key);
        }
        let (kind, answered) = match class {
            Some(Class::Get) if length == 1 => ("read", self.get_one(&batch[0]).await),
            Some(Class::Get) => ("read", self.get_many(&batch[..length]).await),
            Some(Class::Read) => ("read", self.read(&batch[..length]).await),
            Some(Class::Write) | None => ("write", self.write(&batch[..length]).await),
            Some(Class::Publish) => {
                self.publish(&batch).await.into_iter().for_each(|receivers| self.output.push(&count(receivers)));
                ("other", batch.len())
            }
        };
        if let (Some(observer), Some(key)) = (&mut self.observer, &observed) {
            observer.after_read(key);
        }
        let took = self.record(kind, batch[..answered].iter().map(|call| call.spec), started);
        self.log_if_slow(batch[0].spec.name, &batch[..answered.max(1)], took);
        batch.drain(answered..).rev().for_each(|call| self.queue.push_front(Ok(call)));
        self.batching.by_shard = self.batching.by_shard.saturating_sub(answered);
        self.batching.singly = self.batching.singly.saturating_sub(answered);
    }

    /// Like the functions below, it returns the number of commands that it has answered. The others run again.
    async fn get_one(&mut self, call: &Call) -> usize {
        let found = match self.frontend.storage.get(keys::stored(self.database, &call.args()[0])).await {
            Ok(Some(head)) if is_string_head(&head) => return Box::pin(self.get_chunked(call, head)).await,
            Ok(found) => found,
            Err(failure) => return self.fail(1, failure.into()),
        };
        let bytes = value_bytes(found.as_ref());
        self.batching.reply_bytes = Some(bytes);
        if self.answer_gets([found]) == 1 { 1 } else { self.wait_for_room(bytes).await }
    }

    async fn get_many(&mut self, batch: &[Call]) -> usize {
        let keys = batch.iter().map(|call| keys::stored(self.database, &call.args()[0])).collect();
        let leading = match self.frontend.storage.get_leading(keys).await {
            Ok(leading) if leading.is_empty() => return self.get_one(&batch[0]).await,
            Ok(leading) => leading,
            Err(failure) => return Box::pin(self.narrow(batch, Some(failure))).await,
        };
        let (read, largest) = (leading.len(), leading.iter().flatten().map(|entry| entry.value.len()).max());
        let answered = self.answer_gets(leading);
        self.batching.reply_bytes = (answered == read).then_some(largest.unwrap_or(0));
        answered
    }

    /// Stops at the first reply that does not fit, or that needs more than its record.
    fn answer_gets(&mut self, records: impl IntoIterator<Item = Option<Entry>>) -> usize {
        let (mut answered, mut hits, mut misses) = (0, 0, 0);
        for found in records {
            if found.as_ref().is_some_and(is_string_head) || !self.output.try_reserve(value_bytes(found.as_ref())) {
                break;
            }
            let reply = match found {
                Some(Entry { kind: Kind::Plain, value, .. }) => Reply::Bulk(value),
                Some(_) => wrong_type(),
                None => Reply::Null,
            };
            self.output.push(&reply);
            answered += 1;
            hits += usize::from(matches!(reply, Reply::Bulk(_)));
            misses += usize::from(matches!(reply, Reply::Null));
        }
        self.frontend.statistics.hits.add(hits);
        self.frontend.statistics.misses.add(misses);
        answered
    }

    /// Waits without holding the reply, so that waiting connections use no memory. The read then runs again.
    pub(super) async fn wait_for_room(&mut self, bytes: usize) -> usize {
        self.batching.reply_bytes = None;
        // The memory that it lacks may be that of its unread replies.
        if self.output.revoke_credit() {
            return 0;
        }
        match self.output.reserve(bytes).await {
            Ok(()) => 0,
            Err(error) => self.fail(1, error),
        }
    }

    pub(super) async fn read(&mut self, batch: &[Call]) -> usize {
        let (length, mut replies) = match self.execute_batch(batch).await {
            ControlFlow::Continue(replies) => (batch.len(), replies),
            ControlFlow::Break(answered) => return answered,
        };
        self.batching.reply_bytes = None;
        for index in 0..length {
            let reply = replies.take();
            let bytes = reply.len();
            self.batching.reply_bytes = self.batching.reply_bytes.max(Some(bytes));
            if (index > 0 && exceeds_budget(&reply)) || !self.output.try_push_encoded(reply) {
                drop(replies);
                return if index > 0 { index } else { self.wait_for_room(bytes).await };
            }
        }
        length
    }

    async fn write(&mut self, batch: &[Call]) -> usize {
        let (length, mut replies) = match self.execute_batch(batch).await {
            ControlFlow::Continue(replies) => (batch.len(), replies),
            ControlFlow::Break(answered) => return answered,
        };
        let mut replies: Vec<Bytes> = (0..length).map(|_| replies.take()).collect();
        // A failed command has changed nothing. It can run again in order only if no later one has run.
        while replies.len() > 1 && replies.pop_if(|reply| exceeds_budget(reply)).is_some() {}
        for reply in &replies {
            self.output.push_final(reply).await;
        }
        replies.len()
    }

    pub(super) fn fail(&mut self, commands: usize, error: Error) -> usize {
        std::iter::repeat_n(error, commands).for_each(|error| self.output.push_error(error));
        commands
    }

    /// Runs a batch as one program. If that has no replies, it breaks with the number of commands that have got an error.
    async fn execute_batch(&mut self, batch: &[Call]) -> ControlFlow<usize, Replies> {
        if batch.len() == 1 {
            return match self.execute(batch, Unit::Commands).await {
                Ok(replies) => ControlFlow::Continue(replies),
                Err(error) if self.closes_after(batch, &error) => ControlFlow::Break(1),
                Err(error) => ControlFlow::Break(self.fail(1, error)),
            };
        }
        let Ok(program) = self.pipelined_program(batch).await else {
            self.batching.singly = batch.len();
            return ControlFlow::Break(0);
        };
        match self.frontend.execute_pipelined(program).await {
            Ok(Some(replies)) => {
                self.note_own_changes(batch, &replies.changed);
                ControlFlow::Continue(replies)
            }
            declined => ControlFlow::Break(Box::pin(self.narrow(batch, declined.err())).await),
        }
    }

    /// Handles a batch that has failed, or that the storage has declined: fails the commands that the cause concerns, or else makes
    /// the next batches smaller.
    async fn narrow(&mut self, batch: &[Call], failure: Option<Failure>) -> usize {
        let depends_on_shard = matches!(failure, None | Some(Failure::Unavailable(_) | Failure::Full(_)));
        if depends_on_shard && self.batching.by_shard == 0 && self.in_first_shard(batch).await < batch.len() {
            self.batching.by_shard = batch.len();
            return 0;
        }
        self.batching.singly = match failure {
            Some(failure @ (Failure::Final(_) | Failure::Unavailable(_))) => {
                let error = failure.into();
                return if self.closes_after(batch, &error) { batch.len() } else { self.fail(batch.len(), error) };
            }
            // Full tiers refuse a whole program, but only the commands that add data or recall an archived value are meant.
            Some(failure @ Failure::Full(_)) if adds_data(&batch[0]) => {
                return self.fail(batch.iter().take_while(|call| adds_data(call)).count(), failure.into());
            }
            Some(Failure::Full(_)) => batch.iter().take_while(|call| !adds_data(call)).count(),
            Some(Failure::Archive(_) | Failure::Refused(_) | Failure::Invalid(_) | Failure::OverQuota(_)) => {
                batch.len()
            }
            None => 1,
        };
        0
    }

    /// The number of leading commands whose keys share a shard, and at least one. It is only a hint.
    async fn in_first_shard(&self, batch: &[Call]) -> usize {
        let mut first = None;
        for (index, call) in batch.iter().enumerate() {
            for name in call.keys() {
                let key = keys::stored(self.database, &name);
                let Ok(shard) = self.frontend.storage.shard_end(&key).await else { return batch.len() };
                if *first.get_or_insert_with(|| shard.clone()) != shard {
                    return index.max(1);
                }
            }
        }
        batch.len()
    }

    /// The stored key of a read of one key that runs alone. Batched reads reach their devices in parallel without prefetch.
    fn observed_key(&self, class: Option<Class>, batch: &[Call]) -> Option<Bytes> {
        let stored = |names: &[Bytes]| if let [name] = names { Some(keys::stored(self.database, name)) } else { None };
        match (class, batch) {
            (Some(Class::Get), [call]) => stored(call.args()),
            (Some(Class::Read), [call]) => stored(&call.keys()),
            _ => None,
        }
    }
}

/// Only running a script shows whether it does.
fn adds_data(call: &Call) -> bool {
    !call.is_script() && matches!(call.spec.action, Action::Data(command) if command.adds_data())
}

fn value_bytes(found: Option<&Entry>) -> usize {
    found.map_or(0, |entry| entry.value.len())
}
