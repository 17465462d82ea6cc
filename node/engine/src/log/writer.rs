//! The writer thread: everything that waits becomes one batch, one sync, and then answers, in order.
//!
//! While a sync runs the next requests gather; so the more groups write, the fewer syncs each of them costs. The first storage
//! failure is remembered for good (see [`StorageFailure`]): its batch and everything after it is answered with it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rocksdb::WriteBatch;

use super::batch::{Committer, fill};
use super::error::{LogError, StorageFailure};
use super::fault::BatchFacts;
use super::group::{Group, Span};
use super::options::LogOptions;
use super::reclaim::{Garbage, SPARE_BYTES};
use super::request::{Operation, Request};
use super::segments::{Limits, Segments};
use super::store::Shared;
use super::tail::fair_level;

/// About what a record adds to a batch beside its payload.
const RECORD_OVERHEAD: usize = 64;
/// With less free space above the reserve, segments give back what they can.
const SHORT_SPACE_BYTES: u64 = 32 << 20;

/// The writer and what only it touches.
pub(super) struct Writer {
    directory: PathBuf,
    database: Committer,
    // Until they are enabled, batches go to RocksDB, where older builds find them.
    segments: Option<Segments>,
    // Whether segments may have become due for retirement.
    needs_upkeep: bool,
    garbage: Garbage,
    options: LogOptions,
    // The next incarnation as it is on disk. Groups are numbered when they are made and written when their turn comes, so a
    // smaller number may come after a larger one.
    next_incarnation: u64,
    batches: u64,
}

impl Writer {
    /// A writer for a store whose record says `next_incarnation`.
    pub(super) fn new(
        directory: PathBuf,
        database: Committer,
        segments: Option<Segments>,
        garbage: Garbage,
        next_incarnation: u64,
        options: LogOptions,
    ) -> Self {
        Self { directory, database, segments, needs_upkeep: false, garbage, options, next_incarnation, batches: 0 }
    }

    /// Runs until the queue is closed and drained.
    pub(super) fn run(mut self, shared: &Shared) {
        // A completion that panics must not leave the others waiting: the store stops, and says so to each of them.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.serve(shared)));
        if outcome.is_err() {
            shared.fail(StorageFailure::Panicked);
            while let Some(requests) = shared.queue.take(0, Duration::ZERO) {
                refuse(shared, requests);
            }
        }
    }

    fn serve(&mut self, shared: &Shared) {
        let mut expected = 0;
        while let Some(requests) = shared.queue.take(expected, self.options.linger) {
            expected = requests.len() / 2;
            if shared.failure().is_some() {
                refuse(shared, requests);
                continue;
            }
            self.needs_upkeep |= requests.is_empty();
            if let Err(failure) = self.start_segments(shared).and_then(|()| self.write(shared, &requests)) {
                shared.fail(failure);
                refuse(shared, requests);
                continue;
            }
            answer(shared, requests);
            match self.retire_segments(shared) {
                Ok(()) => self.garbage.hand_over(|| shared.reserve.has_room(SPARE_BYTES)),
                Err(failure) => shared.fail(failure),
            }
        }
    }

    fn limits(&self, shared: &Shared) -> Limits {
        Limits::new(shared.segment_space.get().copied(), self.options.indexed_entries())
    }

    fn start_segments(&mut self, shared: &Shared) -> Result<(), StorageFailure> {
        if self.segments.is_none() && shared.segment_space.get().is_some() && shared.reserve.has_room(0) {
            self.segments = Some(Segments::create(&self.directory, self.next_incarnation, &self.database)?);
        }
        Ok(())
    }

    /// Writes and syncs one batch. An empty batch needs no sync, because all earlier ones are durable.
    fn write(&mut self, shared: &Shared, requests: &[Request]) -> Result<(), StorageFailure> {
        if requests.iter().all(|request| matches!(request.operation, Operation::Nothing)) {
            return Ok(());
        }
        let (mut entries, mut bytes) = (0, 0);
        for request in requests {
            if let Operation::Append { payloads, .. } = &request.operation {
                entries += payloads.len();
                bytes += payloads.iter().map(|payload| payload.len()).sum::<usize>();
            }
            self.count_garbage(shared, request);
        }
        if let Some(fault) = &self.options.fault {
            let facts = BatchFacts { number: self.batches, requests: requests.len(), entries };
            fault.before_write(facts).map_err(StorageFailure::Injected)?;
        }
        let (capacity, limits) = (bytes + (entries + requests.len()) * RECORD_OVERHEAD, self.limits(shared));
        if let Some(segments) = &mut self.segments {
            let mut frame = segments.frame(capacity);
            fill(&mut frame, requests, &mut self.next_incarnation)?;
            self.needs_upkeep |= segments.append(frame, &shared.index, limits).map_err(StorageFailure::Mark)?;
            // The reclaimer compacts as soon as its sweep is answered, and needs the tombstones for that.
            let has_sweep = requests.iter().any(|request| matches!(request.operation, Operation::Sweep(_)));
            if has_sweep || segments.is_checkpoint_due() {
                segments.write_checkpoint(&self.database)?;
            }
        } else {
            let mut batch = WriteBatch::with_capacity_bytes(capacity);
            fill(&mut batch, requests, &mut self.next_incarnation)?;
            self.database.commit(&batch)?;
            self.garbage.appended(bytes);
        }
        self.batches += 1;
        let mut counters = shared.counters.lock();
        counters.batch(requests.len() as u64, entries as u64, bytes as u64);
        counters.segment_syncs += u64::from(self.segments.is_some());
        Ok(())
    }

    /// Counts what a request is about to change in RocksDB. The reclaimer learns of it only once the request is durable.
    fn count_garbage(&mut self, shared: &Shared, request: &Request) {
        let Some(group) = &request.group else { return };
        let (id, incarnation) = (group.id, group.incarnation);
        let stored = |span: &Span| shared.index.lock().in_database((id, incarnation), *span);
        match &request.operation {
            Operation::Append { payloads, .. } if self.segments.is_none() => {
                self.garbage.grew(id, incarnation, payloads)
            }
            Operation::Purge(Some(span)) => {
                self.needs_upkeep = true;
                if let Some(span) = stored(span) {
                    self.garbage.purged(id, incarnation, span);
                }
            }
            Operation::Truncate(span) => {
                self.needs_upkeep = true;
                if let Some(span) = stored(span) {
                    self.garbage.shrank(id, incarnation, span);
                }
            }
            Operation::Remove => {
                self.needs_upkeep = true;
                self.garbage.removed(id, incarnation);
            }
            _ => {}
        }
    }

    /// Retires the segments that are due, and deletes surplus files.
    fn retire_segments(&mut self, shared: &Shared) -> Result<(), StorageFailure> {
        if !std::mem::take(&mut self.needs_upkeep) {
            return Ok(());
        }
        let limits = self.limits(shared);
        let Some(segments) = &mut self.segments else { return Ok(()) };
        loop {
            let is_space_short = !shared.reserve.has_room(SHORT_SPACE_BYTES);
            segments.trim_spares(limits, is_space_short).map_err(StorageFailure::Mark)?;
            let (count, live_bytes) = segments.due(&shared.index.lock(), limits, is_space_short);
            // RocksDB holds a copy in its write-ahead log and in a table file, and votes must still fit.
            if count == 0 || !shared.reserve.has_free(4 * live_bytes) {
                return Ok(());
            }
            segments.retire(count, &shared.index, &self.database, |log, bytes| self.garbage.copied(log, bytes))?;
            // Many segments become due at once when space turns short, and requests must not wait for all of them.
            if is_space_short {
                self.needs_upkeep = true;
                shared.queue.interrupt();
                return Ok(());
            }
        }
    }
}

/// Answers requests that are durable.
fn answer(shared: &Shared, requests: Vec<Request>) {
    for Request { group, operation, done, .. } in requests {
        if let (Some(group), Operation::Append { .. }) = (&group, &operation) {
            group.state.lock().tail.synced();
        }
        done.complete(Ok(()));
    }
    if let Some(target) = shared.tails.target() {
        evict(shared, target);
    }
}

/// Answers requests of a store that has stopped.
fn refuse(shared: &Shared, requests: Vec<Request>) {
    for request in requests {
        let outcome = shared.failure().map_or(Err(LogError::Closed), |failure| Err(LogError::Failed(failure)));
        // One that panics must not keep the others from their answers.
        if catch_unwind(AssertUnwindSafe(|| request.done.complete(outcome))).is_err() {
            tracing::error!("a completion callback of the log store panicked; its caller will never be notified");
        }
    }
}

/// Cuts the tails down to `target` bytes together.
fn evict(shared: &Shared, target: usize) {
    let groups: Vec<Arc<Group>> = shared.groups.read().values().map(Arc::clone).collect();
    let sizes = groups.iter().map(|group| group.state.lock().tail.bytes()).collect();
    let level = fair_level(sizes, target);
    for group in groups {
        shared.tails.change(&mut group.state.lock().tail, |tail| tail.evict_to(level));
    }
}
