//! Runs consecutive commands of a pipeline together.
//!
//! A batch holds commands of one class, and ends before the next batch starts. Writes and reads become one program, which keeps
//! their order. `GET`s are plain reads, which are much cheaper: one call if they share a shard, and otherwise concurrent ones.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use thermocline_structures::{Entry, Kind, Program, Reply, check_key, wrong_type};
use tokio::time::Instant;

use super::{Session, count};
use crate::Failure;
use crate::error::{Error, Result};
use crate::memory::ALLOWANCE;
use crate::programs::Replies;
use crate::table::{Action, Call, Local};

pub(super) const MAX_BATCH: usize = 64;
/// Batches of reads are sized for replies of this total.
const TARGET_REPLY_BYTES: usize = 1 << 20;
/// A batch that changes shards more often than this is cheaper as one cross-shard transaction than piece by piece.
const MAX_SHARD_CHANGES: usize = 8;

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
            Action::Data(_) if call.spec.name == "get" && check_key(&call.args()[0]).is_ok() => Some(Self::Get),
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
    /// After a conflict, this many commands run without a cross-shard transaction.
    cooldown: usize,
}

impl Batching {
    fn limit(&self, class: Option<Class>) -> usize {
        match class {
            Some(Class::Get | Class::Read) => self.reply_bytes.map_or(1, |bytes| TARGET_REPLY_BYTES / bytes.max(1)),
            _ => MAX_BATCH,
        }
    }
}

impl Session {
    /// Runs `first`, and with it as many of the following commands as is useful.
    pub(super) async fn run_batch(&mut self, first: Call, started: Instant) {
        let class = Class::of(&first);
        let joins =
            |next: &&Result<Call>| next.as_ref().is_ok_and(|call| Class::of(call) == class && self.admit(call).is_ok());
        let followers = self.queue.iter().take(self.batching.limit(class).saturating_sub(1)).take_while(joins).count();
        let mut batch: Vec<Call> = std::iter::once(first).chain(self.queue.drain(..followers).flatten()).collect();
        let (kind, answered) = match class {
            Some(Class::Get) if followers == 0 => ("read", self.get_one(&batch[0].args()[0]).await),
            Some(Class::Get) => ("read", self.get_many(&batch).await),
            Some(Class::Read) => ("read", self.read(&batch).await),
            Some(Class::Write) | None => ("write", self.write(&batch).await),
            Some(Class::Publish) => {
                self.publish(&batch).await.into_iter().for_each(|receivers| self.output.push(&count(receivers)));
                ("other", batch.len())
            }
        };
        batch.drain(answered..).rev().for_each(|call| self.queue.push_front(Ok(call)));
        self.batching.cooldown = self.batching.cooldown.saturating_sub(answered);
        self.record(kind, batch.iter().map(|call| call.spec), started);
    }

    /// Like the functions below, it returns the number of commands that it has answered. The others run again.
    async fn get_one(&mut self, key: &Bytes) -> usize {
        let found = self.frontend.storage.get(key.clone()).await;
        let bytes = value_bytes(&found);
        self.batching.reply_bytes = Some(bytes);
        if self.answer_get(found) { 1 } else { self.wait_for_room(bytes).await }
    }

    async fn get_many(&mut self, batch: &[Call]) -> usize {
        let keys = batch.iter().map(|call| call.args()[0].clone()).collect();
        let leading = match self.frontend.storage.get_leading(keys).await {
            Ok(leading) if leading.is_empty() => return self.get_concurrently(batch).await,
            Ok(leading) => leading,
            Err(failure) => return self.fail(batch.len(), failure.into()),
        };
        let (read, largest) = (leading.len(), leading.iter().flatten().map(|entry| entry.value.len()).max());
        let answered = leading.into_iter().map_while(|found| self.answer_get(Ok(found)).then_some(())).count();
        self.batching.reply_bytes = (answered == read).then_some(largest.unwrap_or(0));
        answered
    }

    async fn get_concurrently(&mut self, batch: &[Call]) -> usize {
        // A repeated key is read once, so that a later reply is never older than an earlier one.
        let first_of = |index: usize| batch.iter().position(|call| call.args() == batch[index].args()).unwrap_or(index);
        let sources: Vec<usize> = (0..batch.len()).map(first_of).collect();
        let storage = &self.frontend.storage;
        let read = |index: usize| async move { (index, storage.get(batch[index].args()[0].clone()).await) };
        let mut reads: FuturesUnordered<_> =
            (0..batch.len()).filter(|index| sources[*index] == *index).map(read).collect();
        let (mut results, mut memory, mut largest) =
            (vec![None; batch.len()], self.frontend.pool.reservation(ALLOWANCE), 0);
        while let Some((index, found)) = reads.next().await {
            largest = value_bytes(&found).max(largest);
            results[index] = memory.grow(value_bytes(&found)).is_ok().then_some(found);
        }
        drop((reads, memory));
        let found = sources.into_iter().map_while(|source| results[source].clone());
        let answered = found.map_while(|found| self.answer_get(found).then_some(())).count();
        self.batching.reply_bytes = (answered == batch.len()).then_some(largest);
        answered
    }

    /// Returns whether the reply fits.
    fn answer_get(&mut self, found: Result<Option<Entry>, Failure>) -> bool {
        if !self.output.try_reserve(value_bytes(&found)) {
            return false;
        }
        self.output.push(&match found {
            Ok(Some(Entry { kind: Kind::Plain, value, .. })) => {
                self.frontend.statistics.hits.add(1);
                Reply::Bulk(value)
            }
            Ok(Some(_)) => wrong_type(),
            Ok(None) => {
                self.frontend.statistics.misses.add(1);
                Reply::Null
            }
            Err(failure) => Error::from(failure).into(),
        });
        true
    }

    /// Waits without holding the reply, so that waiting connections use no memory. The read then runs again.
    async fn wait_for_room(&mut self, bytes: usize) -> usize {
        self.batching.reply_bytes = None;
        match self.output.reserve(bytes).await {
            Ok(()) => 0,
            Err(error) => self.fail(1, error),
        }
    }

    async fn read(&mut self, batch: &[Call]) -> usize {
        let (length, mut replies) = match self.execute_prefix(batch).await {
            (length, Ok(replies)) => (length, replies),
            (length, Err(error)) => return self.fail(length, error),
        };
        self.batching.reply_bytes = None;
        for index in 0..length {
            let reply = replies.take();
            let bytes = reply.len();
            self.batching.reply_bytes = self.batching.reply_bytes.max(Some(bytes));
            if (index > 0 && is_limit_error(&reply)) || !self.output.try_reserve(bytes) {
                drop((reply, replies));
                return if index > 0 { index } else { self.wait_for_room(bytes).await };
            }
            self.output.push_encoded(&reply);
        }
        length
    }

    async fn write(&mut self, batch: &[Call]) -> usize {
        let mut executed = self.execute_prefix(batch).await;
        // Full tiers refuse a whole program, but only the commands that add data or recall an archived value are meant.
        while let (length @ 2.., Err(error)) = &executed
            && error.is_storage_full()
        {
            let is_adding = adds_data(&batch[0]);
            let alike = batch[..*length].iter().take_while(|call| adds_data(call) == is_adding).count();
            if is_adding {
                executed.0 = alike;
                break;
            }
            let fewer = if alike < *length { alike } else { 1 };
            executed = Box::pin(self.execute_prefix(&batch[..fewer])).await;
        }
        let (length, mut replies) = match executed {
            (length, Ok(replies)) => (length, replies),
            (length, Err(error)) => return self.fail(length, error),
        };
        let mut replies: Vec<Bytes> = (0..length).map(|_| replies.take()).collect();
        // A failed command has changed nothing. It can run again in order only if no later one has run.
        while replies.len() > 1 && replies.pop_if(|reply| is_limit_error(reply)).is_some() {}
        for reply in &replies {
            self.output.push_final(reply).await;
        }
        replies.len()
    }

    fn fail(&mut self, commands: usize, error: Error) -> usize {
        let reply = error.into();
        (0..commands).for_each(|_| self.output.push(&reply));
        commands
    }

    /// Runs the first commands of a batch as one program, and returns their number.
    async fn execute_prefix(&mut self, batch: &[Call]) -> (usize, Result<Replies>) {
        if batch.len() > 1 {
            let changes = self.shard_changes(batch).await;
            if changes.len() > MAX_SHARD_CHANGES && self.batching.cooldown == 0 {
                match Box::pin(self.frontend.attempt(&self.program(batch))).await {
                    Ok(Some(replies)) => return (batch.len(), Ok(replies)),
                    Err(error) if error != Error::NO_MEMORY => return (batch.len(), Err(error)),
                    _ => self.batching.cooldown = batch.len(),
                }
            }
            let length = changes.first().copied().unwrap_or(batch.len());
            if let Some(result) = self.frontend.execute_in_shard(&self.program(&batch[..length])).await.transpose() {
                return (length, result);
            }
        }
        (1, self.frontend.execute(&self.program(&batch[..1])).await)
    }

    /// The first positions at which a command starts in another shard than the one before it. It is only a hint.
    async fn shard_changes(&self, batch: &[Call]) -> Vec<usize> {
        let (mut changes, mut previous) = (Vec::new(), None);
        for (index, call) in batch.iter().enumerate() {
            let Some(key) = call.keys().into_iter().next() else { continue };
            let Ok(shard) = self.frontend.storage.shard_end(&key).await else { break };
            changes.extend(previous.replace(shard.clone()).filter(|previous| *previous != shard).map(|_| index));
            if changes.len() > MAX_SHARD_CHANGES {
                break;
            }
        }
        changes
    }

    /// A program of the commands on keys among `calls`.
    pub(super) fn program(&self, calls: &[Call]) -> Program {
        let mut program = Program::new(self.output.protocol, self.frontend.random());
        for call in calls.iter().filter(|call| matches!(call.spec.action, Action::Data(_))) {
            program.push(&call.words);
        }
        program
    }
}

fn adds_data(call: &Call) -> bool {
    matches!(call.spec.action, Action::Data(command) if command.adds_data())
}

/// Whether a command may have failed only because the earlier ones used up the limits of their program.
fn is_limit_error(reply: &[u8]) -> bool {
    reply.starts_with(b"-ERR") && String::from_utf8_lossy(reply).contains(" limit of ")
}

fn value_bytes(found: &Result<Option<Entry>, Failure>) -> usize {
    found.iter().flatten().map(|entry| entry.value.len()).sum()
}
