//! A replica's log and vote, in the node's log store: one group for each replica, one sync for all that wait.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use thermocline_engine::log::StateKey;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::election::Election;
use super::encoding::{decode_entry, decode_log_id, decode_vote, encode_entry, encode_log_id, encode_vote};
use super::log_size::LogSizes;
use super::logs::{Durable, Logs};
use super::pace::Pace;
use super::standby::CommitIndex;
use super::tail::Tail;
use super::types::{Entry, LogId, TypeConfig, Vote, payload_bytes};
use crate::{ReplicaId, offload};

/// What one read of the log brings, in bytes, unless its first entry is larger: what is sent at once to a follower that is
/// behind.
const READ_BYTES: usize = 1 << 20;
/// Entries of a log that was there before by which the others are judged.
const SAMPLES: u64 = 8;

/// The log of one replica. Cheap to clone: readers are clones.
#[derive(Clone)]
pub struct ReplicaLog {
    logs: Arc<dyn Logs>,
    replica: ReplicaId,
    sizes: Arc<Mutex<LogSizes>>,
    /// The start and the size of a large append that openraft is waiting for.
    large_append: Arc<Mutex<Option<(Instant, usize)>>>,
    /// Why an append was refused or has failed. The log lacks its entries, so no later append may succeed.
    append_failure: Arc<OnceLock<String>>,
    pub(super) committed: CommitIndex,
    pub(super) tail: Arc<Mutex<Tail>>,
    /// Set while an append of the fast path is not durable. It then holds openraft's callback, if openraft has the entries.
    unsynced: Arc<Mutex<Option<IOFlushed<TypeConfig>>>>,
    pub(super) election: Arc<Election>,
}

impl ReplicaLog {
    /// The log of a replica; empty where there is none.
    #[must_use]
    pub fn new(logs: Arc<dyn Logs>, replica: ReplicaId) -> Self {
        Self::at_pace(logs, replica, Pace::default())
    }

    pub(super) fn at_pace(logs: Arc<dyn Logs>, replica: ReplicaId, pace: Pace) -> Self {
        Self {
            logs,
            replica,
            sizes: Arc::default(),
            large_append: Arc::default(),
            append_failure: Arc::default(),
            committed: CommitIndex::default(),
            tail: Arc::default(),
            unsynced: Arc::default(),
            election: Arc::new(Election::new(replica, pace)),
        }
    }

    /// The vote that was saved last, whether or not it is durable yet.
    pub(super) fn saved_vote(&self) -> io::Result<Option<Vote>> {
        self.state(StateKey::Vote).map(decode_vote).transpose()
    }

    /// Whether the device is above its reserve.
    pub(super) fn has_room(&self) -> bool {
        self.logs.has_room()
    }

    /// Whether the store would take so many bytes of entries, if need be in its reserve.
    pub(super) fn fits(&self, bytes: usize) -> bool {
        self.logs.fits(bytes)
    }

    /// Whether openraft is waiting for a large append that is not overdue.
    pub(super) fn is_appending_large(&self, pace: Pace) -> bool {
        self.large_append.lock().is_some_and(|(since, bytes)| since.elapsed() < pace.longest_append(bytes))
    }

    pub(super) fn last_index(&self) -> Option<u64> {
        self.logs.last_index(self.replica)
    }

    /// Stores a request's entries without openraft, if they can take the fast path. The receiver tells whether they became durable.
    pub(super) fn append_unseen(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<oneshot::Receiver<bool>> {
        // The caller is the task of a connection, which also carries reads and must not block.
        if self.logs.is_congested() {
            return None;
        }
        // Held until the entries are in the store, so that no vote is saved before them.
        let mut tail = self.tail.lock();
        let is_synced = self.unsynced.lock().is_none();
        if !is_synced || self.append_failure.get().is_some() || !tail.extend(request, self.committed.get()) {
            return None;
        }
        *self.unsynced.lock() = Some(IOFlushed::noop());
        let ((sender, receiver), unsynced) = (oneshot::channel(), Arc::clone(&self.unsynced));
        self.enqueue(request.entries.iter().cloned(), move |outcome| {
            let (is_durable, callback) = (outcome.is_ok(), unsynced.lock().take());
            if let Some(callback) = callback {
                callback.io_completed(outcome);
            }
            let _ = sender.send(is_durable);
        });
        Some(receiver)
    }

    /// Stores those of openraft's entries that the fast path has not.
    ///
    /// A refusal must be returned, and not only passed to the callback: after `Ok`, openraft commits and reads the entries.
    fn submit(&self, mut entries: Vec<Entry>, callback: IOFlushed<TypeConfig>) -> io::Result<()> {
        let stored = self.tail.lock().on_append(&entries).map_err(io::Error::other)?;
        self.check_appends()?;
        if stored == 0 || stored < entries.len() {
            self.enqueue(entries.drain(stored..), |outcome| callback.io_completed(outcome));
        } else if let Some(waiting) = &mut *self.unsynced.lock() {
            *waiting = callback;
        } else {
            callback.io_completed(self.check_appends());
        }
        self.check_appends()
    }

    fn check_appends(&self) -> io::Result<()> {
        self.append_failure.get().map_or(Ok(()), |reason| Err(io::Error::other(reason.clone())))
    }

    /// Encodes entries and queues them for the log writer. Blocks while the writer's queue is full.
    fn enqueue(&self, entries: impl Iterator<Item = Entry>, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        let entries: Vec<(u64, Bytes)> = entries.map(|entry| (entry.log_id.index, encode_entry(&entry))).collect();
        {
            let mut sizes = self.sizes.lock();
            entries.iter().for_each(|(index, bytes)| sizes.append(*index, bytes.len()));
        }
        if let Some((last, _)) = entries.last() {
            self.committed.note_appended(*last);
        }
        let failure = Arc::clone(&self.append_failure);
        let done = Box::new(move |outcome: io::Result<()>| {
            if let Err(error) = &outcome {
                failure.get_or_init(|| thermocline_engine::chain(error));
            }
            done(outcome);
        });
        Arc::clone(&self.logs).append_with_others(self.replica, entries, done);
    }

    /// The bytes of the log, kept up to date. Those of a log that was there before are estimated from some of its entries.
    ///
    /// # Errors
    /// When they cannot be read.
    pub(super) async fn sizes(&self) -> io::Result<Arc<Mutex<LogSizes>>> {
        let replica = self.replica;
        if let (Some(first), Some(last)) = (self.logs.first_index(replica), self.logs.last_index(replica)) {
            let logs = Arc::clone(&self.logs);
            let mean = move || mean_bytes(&*logs, replica, first, last);
            let each = if self.logs.waits() { tokio::task::spawn_blocking(mean).await?? } else { mean()? };
            *self.sizes.lock() = LogSizes::found(first, last, each);
        }
        Ok(Arc::clone(&self.sizes))
    }

    /// Begins the log of a replica behind an entry that its state machine has applied before there was a log: that of a
    /// shard that split off. Nothing where there is a log.
    ///
    /// # Errors
    /// When it cannot be made durable.
    pub(super) async fn begin_behind(&self, applied: LogId) -> io::Result<()> {
        if self.logs.purged(self.replica).is_some() || self.logs.last_index(self.replica).is_some() {
            return Ok(());
        }
        let mark = encode_log_id(&applied);
        self.durable(|done| self.logs.purge_to(self.replica, applied.index, mark, done)).await
    }

    /// Asks the store for something at once. The result resolves when that is durable.
    pub(super) fn durable(&self, ask: impl FnOnce(Durable)) -> impl Future<Output = io::Result<()>> {
        let (sender, receiver) = oneshot::channel();
        // A receiver that is gone no longer wants the answer.
        ask(Box::new(move |outcome| drop(sender.send(outcome))));
        let closed = |_| Err(io::Error::other("the Raft log store closed before the request completed"));
        async move { receiver.await.unwrap_or_else(closed) }
    }

    async fn last_log_id(&self) -> io::Result<Option<LogId>> {
        match self.last_index() {
            None => self.purged(),
            Some(last) => Ok(self.read(last, last + 1).await?.last().map(|entry| entry.log_id)),
        }
    }

    fn state(&self, key: StateKey) -> Option<Bytes> {
        self.logs.read_state(self.replica, key)
    }

    fn purged(&self) -> io::Result<Option<LogId>> {
        self.logs.purged(self.replica).map(|purged| decode_log_id(purged.mark)).transpose()
    }

    /// Entries from the first of a range on, as many as one read brings.
    async fn read(&self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let (logs, replica) = (Arc::clone(&self.logs), self.replica);
        // Nearly always: who replicates and applies follows right behind who appends.
        let entries = match logs.read_recent(replica, &(start..end), READ_BYTES) {
            Some(recent) => recent,
            None => {
                let read = move || logs.read(replica, start..end, READ_BYTES);
                if self.logs.waits() { tokio::task::spawn_blocking(read).await?? } else { read()? }
            }
        };
        entries.into_iter().map(|(_, bytes)| decode_entry(bytes)).collect()
    }
}

/// What the entries of a log have on average, by some of them.
fn mean_bytes(logs: &dyn Logs, replica: ReplicaId, first: u64, last: u64) -> io::Result<u64> {
    let (mut bytes, mut looked_at) = (0, 0);
    for sample in 0..SAMPLES {
        let index = first + (last - first) * sample / (SAMPLES - 1);
        for (_, entry) in logs.read(replica, index..index + 1, READ_BYTES)? {
            bytes += entry.len() as u64;
            looked_at += 1;
        }
    }
    Ok(bytes / looked_at.max(1))
}

/// The half-open range of indices.
fn indices(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for ReplicaLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let (mut start, end) = indices(&range);
        let mut entries = Vec::new();
        // All of them are asked for, and a read brings some.
        while start < end {
            let some = self.read(start, end).await?;
            let Some(last) = some.last() else { break };
            start = last.log_id.index + 1;
            entries.extend(some);
        }
        Ok(entries)
    }

    // Entries are applied from this stream. openraft's own reads the whole range into memory first, and the range of a replica
    // that is behind can be the whole log.
    async fn entries_stream<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> impl Stream<Item = io::Result<Entry>> + Send {
        let ((start, end), log) = (indices(&range), &*self);
        let pages = stream::try_unfold(start, move |start| async move {
            let page = if start < end { log.read(start, end).await? } else { Vec::new() };
            let next = page.last().map(|last| last.log_id.index + 1);
            io::Result::Ok(next.map(|next| (stream::iter(page.into_iter().map(Ok)), next)))
        });
        pages.try_flatten()
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.saved_vote()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end).await
    }
}

impl RaftLogStorage<TypeConfig> for ReplicaLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        Ok(LogState { last_purged_log_id: self.purged()?, last_log_id: self.last_log_id().await? })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.tail.lock().on_change().map_err(io::Error::other)?;
        let synced = self.durable(|done| self.logs.save_state(self.replica, StateKey::Vote, encode_vote(vote), done));
        Box::pin(self.election.cast(*vote, synced, self.last_log_id())).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.committed.advance(committed.map_or(0, |id| id.index));
        // Need not be durable: what it says is found out again from the others, only later. With a sync of its own it would double
        // those of a log, and the next entry would wait behind it.
        let committed = committed.as_ref().map(encode_log_id).unwrap_or_default();
        self.logs.note_state(self.replica, StateKey::Committed, committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let saved = self.state(StateKey::Committed).filter(|bytes| !bytes.is_empty()).map(decode_log_id).transpose()?;
        // Earlier releases saved the commit index of entries that a full device had refused. openraft would not start without
        // those entries, and it learns the commit index from the leader again.
        let end = self.logs.last_index(self.replica).or_else(|| Some(self.logs.purged(self.replica)?.index));
        Ok(saved.filter(|committed| Some(committed.index) <= end))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let bytes = payload_bytes(&entries);
        if bytes < offload::LARGE_BYTES {
            return self.submit(entries, callback);
        }
        *self.large_append.lock() = Some((Instant::now(), bytes));
        let submitted = offload::blocking(|| self.submit(entries, callback));
        *self.large_append.lock() = None;
        submitted
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.tail.lock().on_change().map_err(io::Error::other)?;
        let from = last.map_or(0, |last| last.index + 1);
        self.sizes.lock().truncate(from);
        self.durable(|done| self.logs.truncate_from(self.replica, from, done)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.tail.lock().on_purge(upto.index).map_err(io::Error::other)?;
        let mark = encode_log_id(&upto);
        self.sizes.lock().purge(upto.index);
        let replica = self.replica;
        // Replicas that join rely on the first purge, and a snapshot on a purge past the end of the log.
        if self.logs.purged(replica).is_none() || self.logs.last_index(replica) < Some(upto.index) {
            return self.durable(|done| self.logs.purge_to(replica, upto.index, mark, done)).await;
        }
        // Any other purge only frees space, and is repeated if a crash loses it. openraft sends no heartbeat until this returns,
        // and the sync may be queued behind another shard's large entry. A store that failed also refuses the next append.
        let report = move |outcome: io::Result<()>| {
            if let Err(error) = outcome {
                tracing::warn!(replica = replica.0, %error, "cannot purge the Raft log");
            }
        };
        self.logs.purge_to(replica, upto.index, mark, Box::new(report));
        Ok(())
    }
}
