//! Where the logs of a node's replicas are: the engine's log store, or memory for simulations, where every step must be
//! repeatable. The contract is the log store's: what one replica asks takes effect and becomes durable in its order, can be
//! read when the call returns, and is answered once it is durable.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::log::{Completion, LogError, LogStore, Purged, StateKey};

use crate::ReplicaId;
use crate::feed::Journal;

/// Called once, when what was asked is durable or has failed. Short, and waits for nothing.
pub type Durable = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The logs of one node, one for each replica.
pub trait Logs: Send + Sync + 'static {
    /// Whether reads may wait for a device; they are made on threads that may then.
    fn waits(&self) -> bool;

    /// Whether the device has room for further entries.
    fn has_room(&self) -> bool {
        true
    }

    /// Whether so many bytes of entries would be taken. A device without room may still have a reserve for them.
    fn fits(&self, _bytes: usize) -> bool {
        self.has_room()
    }

    /// Whether an append may block until earlier ones are written.
    fn is_congested(&self) -> bool {
        false
    }

    /// Appends entries, which follow each other and the last one. If they are refused, `done` is called before this returns.
    fn append(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: Durable);

    /// As [`append`](Self::append), but other tasks that are ready to run may add their entries to the same sync first. `done` may
    /// be called after that of a later request.
    fn append_with_others(self: Arc<Self>, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: Durable) {
        self.append(replica, entries, done);
    }

    /// Removes the entry at `index` and everything after it.
    fn truncate_from(&self, replica: ReplicaId, index: u64, done: Durable);

    /// Removes everything up to and including `index`, which may lie beyond the end, and remembers it together with `mark`.
    fn purge_to(&self, replica: ReplicaId, index: u64, mark: Bytes, done: Durable);

    /// Saves a small value beside a replica's entries.
    fn save_state(&self, replica: ReplicaId, key: StateKey, value: Bytes, done: Durable);

    /// As [`save_state`](Self::save_state), but without a callback. A crash may lose the value until a later write is durable.
    fn note_state(&self, replica: ReplicaId, key: StateKey, value: Bytes) {
        self.save_state(replica, key, value, Box::new(drop));
    }

    /// Removes all that there is of a replica.
    fn remove(&self, replica: ReplicaId, done: Durable);

    /// What there is of `range`, without gaps, up to `max_bytes` of entries but at least one.
    ///
    /// # Errors
    /// When it cannot be read.
    fn read(&self, replica: ReplicaId, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<(u64, Bytes)>>;

    /// As [`read`](Self::read), where that waits for nothing; `None` where it may.
    fn read_recent(&self, _: ReplicaId, _: &Range<u64>, _: usize) -> Option<Vec<(u64, Bytes)>> {
        None
    }

    /// The index of the first entry; `None` where there is none.
    fn first_index(&self, replica: ReplicaId) -> Option<u64>;

    /// The index of the last entry; `None` where there is none.
    fn last_index(&self, replica: ReplicaId) -> Option<u64>;

    /// What the last purge left behind.
    fn purged(&self, replica: ReplicaId) -> Option<Purged>;

    /// The value saved last under a key.
    fn read_state(&self, replica: ReplicaId, key: StateKey) -> Option<Bytes>;

    /// Where the replicas record the changes that they apply. By default they record none.
    fn journal(&self) -> Option<Arc<Journal>> {
        None
    }
}

fn completion(done: Durable) -> Completion {
    Completion::new(move |outcome: Result<(), LogError>| done(outcome.map_err(io::Error::other)))
}

impl Logs for LogStore {
    fn waits(&self) -> bool {
        true
    }

    fn has_room(&self) -> bool {
        Self::has_room(self)
    }

    fn fits(&self, bytes: usize) -> bool {
        Self::fits(self, bytes)
    }

    fn is_congested(&self) -> bool {
        Self::is_congested(self)
    }

    fn append(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: Durable) {
        Self::append(self, replica.0, entries, completion(done));
    }

    fn append_with_others(self: Arc<Self>, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: Durable) {
        super::append_batch::append(&self, replica, entries, done);
    }

    fn truncate_from(&self, replica: ReplicaId, index: u64, done: Durable) {
        Self::truncate_from(self, replica.0, index, completion(done));
    }

    fn purge_to(&self, replica: ReplicaId, index: u64, mark: Bytes, done: Durable) {
        Self::purge_to(self, replica.0, index, mark, completion(done));
    }

    fn save_state(&self, replica: ReplicaId, key: StateKey, value: Bytes, done: Durable) {
        Self::save_state(self, replica.0, key, value, completion(done));
    }

    fn note_state(&self, replica: ReplicaId, key: StateKey, value: Bytes) {
        Self::note_state(self, replica.0, key, value);
    }

    fn remove(&self, replica: ReplicaId, done: Durable) {
        self.remove_group(replica.0, completion(done));
    }

    fn read(&self, replica: ReplicaId, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<(u64, Bytes)>> {
        Self::read(self, replica.0, range, max_bytes).map_err(io::Error::other)
    }

    fn read_recent(&self, replica: ReplicaId, range: &Range<u64>, max_bytes: usize) -> Option<Vec<(u64, Bytes)>> {
        Self::read_recent(self, replica.0, range, max_bytes)
    }

    fn first_index(&self, replica: ReplicaId) -> Option<u64> {
        Self::first_index(self, replica.0)
    }

    fn last_index(&self, replica: ReplicaId) -> Option<u64> {
        Self::last_index(self, replica.0)
    }

    fn purged(&self, replica: ReplicaId) -> Option<Purged> {
        Self::purged(self, replica.0)
    }

    fn read_state(&self, replica: ReplicaId, key: StateKey) -> Option<Bytes> {
        Self::read_state(self, replica.0, key)
    }
}
