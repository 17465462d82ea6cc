//! The requests that change a log. Each is validated and queued under its group's lock.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::LogStore;
use crate::log::completion::Completion;
use crate::log::error::LogError;
use crate::log::format::{GroupRecord, StateKey};
use crate::log::group::{Group, GroupState};
use crate::log::request::{Operation, Request};

/// What one request may hold: far below the 4 GiB that a batch can.
const MAX_REQUEST_BYTES: usize = 1 << 30;
/// What an entry takes in the queue and in a batch beside its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;

impl LogStore {
    /// Appends entries, which must follow each other and the last one; an empty group that was never purged takes any start.
    ///
    /// All of them are in one batch, and readable when this returns; `done` is called when they are durable, after everything
    /// that was asked of the group before. Waits while the queue is full.
    pub fn append(&self, group: u64, entries: Vec<(u64, Bytes)>, done: Completion) {
        self.append_deferred(group, entries, done);
        self.start_deferred();
    }

    /// Wakes the writer for the entries of [`append_deferred`](Self::append_deferred). Does not wait for them.
    pub fn start_deferred(&self) {
        self.shared.queue.wake_for(|request| matches!(request.operation, Operation::Append { .. }));
    }

    /// As [`append`](Self::append), but the write may wait for [`start_deferred`](Self::start_deferred), which the caller must call.
    /// The appends of several groups then share one sync.
    pub fn append_deferred(&self, group: u64, entries: Vec<(u64, Bytes)>, done: Completion) {
        let bytes = entries.iter().map(|(_, payload)| payload.len().saturating_add(ENTRY_OVERHEAD_BYTES)).sum();
        if bytes > MAX_REQUEST_BYTES {
            return done.complete(Err(LogError::TooLarge { group, bytes, limit: MAX_REQUEST_BYTES }));
        }
        if let Err(refusal) = self.shared.reserve.admit(bytes) {
            // The writer may have segments to delete.
            self.shared.queue.interrupt();
            return done.complete(Err(refusal));
        }
        let tails = &self.shared.tails;
        self.submit(group, bytes, done, |state| {
            let Some((first, payloads)) = state.append(group, entries)? else { return Ok(Operation::Nothing) };
            tails.change(&mut state.tail, |tail| tail.append(first, &payloads));
            Ok(Operation::Append { first, payloads })
        });
    }

    /// Removes the entry at `index` and everything after it; nothing where there is none. Refused at or below the purged index.
    pub fn truncate_from(&self, group: u64, index: u64, done: Completion) {
        let tails = &self.shared.tails;
        self.submit(group, 0, done, |state| {
            let Some(span) = state.truncate(group, index)? else { return Ok(Operation::Nothing) };
            tails.change(&mut state.tail, |tail| tail.truncate(span.from));
            Ok(Operation::Truncate(span))
        });
    }

    /// Removes everything up to and including `index` and remembers it together with `mark`, the caller's bytes.
    ///
    /// The index may lie beyond the end, as after a snapshot: the next entry is then `index + 1`. An index that is purged already,
    /// or that lies further before the first entry, changes nothing.
    pub fn purge_to(&self, group: u64, index: u64, mark: Bytes, done: Completion) {
        let tails = &self.shared.tails;
        self.submit(group, mark.len(), done, |state| {
            let Some(span) = state.purge(group, index, mark)? else { return Ok(Operation::Nothing) };
            tails.change(&mut state.tail, |tail| tail.purge(index + 1));
            Ok(Operation::Purge(span))
        });
    }

    /// Saves a small value beside the group's entries, durable in its turn among the group's other requests.
    pub fn save_state(&self, group: u64, key: StateKey, value: Bytes, done: Completion) {
        let bytes = value.len().saturating_add(ENTRY_OVERHEAD_BYTES);
        if bytes > MAX_REQUEST_BYTES {
            return done.complete(Err(LogError::TooLarge { group, bytes, limit: MAX_REQUEST_BYTES }));
        }
        self.submit(group, bytes, done, |state| {
            state.states.insert(key, value.clone());
            Ok(Operation::SaveState { key, value })
        });
    }

    /// As [`save_state`](Self::save_state), but without a sync or a completion. The value is written with the next synced
    /// batch, or when the store closes, so a crash may lose it.
    pub fn note_state(&self, group: u64, key: StateKey, value: Bytes) {
        let bytes = value.len().saturating_add(ENTRY_OVERHEAD_BYTES);
        self.submit(group, bytes, Completion::new(drop), |state| {
            state.states.insert(key, value.clone());
            Ok(Operation::NoteState { key, value })
        });
    }

    /// Removes a group: entries, states, purged index. It may be made again at once, empty.
    pub fn remove_group(&self, group: u64, done: Completion) {
        let shared = &self.shared;
        if let Some(failure) = shared.failure() {
            return done.complete(Err(LogError::Failed(failure)));
        }
        let Some(place) = shared.queue.reserve(0) else { return done.complete(Err(LogError::Closed)) };
        // Held until the request is queued: a new incarnation must come after it.
        let mut groups = shared.groups.write();
        let Some(group) = groups.remove(&group) else {
            place.fill(Request { group: None, record: None, operation: Operation::Nothing, done });
            return;
        };
        let mut state = group.state.lock();
        state.removed = true;
        shared.tails.change(&mut state.tail, |tail| tail.purge(u64::MAX));
        let operation = if state.recorded { Operation::Remove } else { Operation::Nothing };
        drop(state);
        place.fill(Request { group: Some(group), record: None, operation, done });
    }

    /// Decides a request under the group's lock and queues it there.
    fn submit(
        &self,
        id: u64,
        bytes: usize,
        done: Completion,
        decide: impl FnOnce(&mut GroupState) -> Result<Operation, LogError>,
    ) {
        if let Some(failure) = self.shared.failure() {
            return done.complete(Err(LogError::Failed(failure)));
        }
        let Some(place) = self.shared.queue.reserve_leaving_room(bytes) else {
            return done.complete(Err(LogError::Closed));
        };
        loop {
            let group = self.group_or_new(id);
            let mut state = group.state.lock();
            if state.removed {
                continue;
            }
            match decide(&mut state) {
                Ok(operation) => {
                    let record = record(&group, &mut state, &operation);
                    let is_deferred = matches!(operation, Operation::NoteState { .. } | Operation::Append { .. });
                    let request = Request { group: Some(Arc::clone(&group)), record, operation, done };
                    if is_deferred { place.fill_quietly(request) } else { place.fill(request) }
                }
                Err(refusal) => {
                    // A completion runs without locks.
                    drop(state);
                    drop(place);
                    done.complete(Err(refusal));
                }
            }
            return;
        }
    }

    fn group_or_new(&self, id: u64) -> Arc<Group> {
        if let Some(group) = self.shared.groups.read().get(&id) {
            return Arc::clone(group);
        }
        let mut groups = self.shared.groups.write();
        let group = groups.entry(id).or_insert_with(|| {
            let incarnation = self.shared.next_incarnation.fetch_add(1, Ordering::Relaxed);
            Arc::new(Group::new(id, incarnation))
        });
        Arc::clone(group)
    }
}

/// The record that goes with an operation: the group's first one makes it, a purge changes it.
fn record(group: &Group, state: &mut GroupState, operation: &Operation) -> Option<GroupRecord> {
    let needed = match operation {
        Operation::Nothing => false,
        Operation::Purge(_) => true,
        _ => !state.recorded,
    };
    state.recorded |= needed;
    needed.then(|| GroupRecord { incarnation: group.incarnation, purged: state.purged().cloned() })
}
