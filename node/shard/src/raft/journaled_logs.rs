//! Gives a node's replicas their journal together with their Raft logs, so that they record from the first entry that they replay.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::log::{Purged, StateKey};

use super::{Durable, Logs};
use crate::ReplicaId;
use crate::feed::Journal;

/// Raft logs whose replicas record their changes in a journal.
pub struct JournaledLogs {
    logs: Arc<dyn Logs>,
    journal: Arc<Journal>,
}

impl JournaledLogs {
    /// Adds a journal to logs.
    pub fn new(logs: Arc<dyn Logs>, journal: Arc<Journal>) -> Self {
        Self { logs, journal }
    }
}

impl Logs for JournaledLogs {
    fn journal(&self) -> Option<Arc<Journal>> {
        Some(Arc::clone(&self.journal))
    }

    fn append_with_others(self: Arc<Self>, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: Durable) {
        Arc::clone(&self.logs).append_with_others(replica, entries, done);
    }

    fn is_congested(&self) -> bool {
        self.logs.is_congested()
    }

    fn waits(&self) -> bool {
        self.logs.waits()
    }

    fn has_room(&self) -> bool {
        self.logs.has_room()
    }

    fn fits(&self, bytes: usize) -> bool {
        self.logs.fits(bytes)
    }

    fn append(&self, replica: ReplicaId, entries: Vec<(u64, Bytes)>, done: Durable) {
        self.logs.append(replica, entries, done);
    }

    fn truncate_from(&self, replica: ReplicaId, index: u64, done: Durable) {
        self.logs.truncate_from(replica, index, done);
    }

    fn purge_to(&self, replica: ReplicaId, index: u64, mark: Bytes, done: Durable) {
        self.logs.purge_to(replica, index, mark, done);
    }

    fn save_state(&self, replica: ReplicaId, key: StateKey, value: Bytes, done: Durable) {
        self.logs.save_state(replica, key, value, done);
    }

    fn note_state(&self, replica: ReplicaId, key: StateKey, value: Bytes) {
        self.logs.note_state(replica, key, value);
    }

    fn remove(&self, replica: ReplicaId, done: Durable) {
        self.logs.remove(replica, done);
    }

    fn read(&self, replica: ReplicaId, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<(u64, Bytes)>> {
        self.logs.read(replica, range, max_bytes)
    }

    fn read_recent(&self, replica: ReplicaId, range: &Range<u64>, max_bytes: usize) -> Option<Vec<(u64, Bytes)>> {
        self.logs.read_recent(replica, range, max_bytes)
    }

    fn first_index(&self, replica: ReplicaId) -> Option<u64> {
        self.logs.first_index(replica)
    }

    fn last_index(&self, replica: ReplicaId) -> Option<u64> {
        self.logs.last_index(replica)
    }

    fn purged(&self, replica: ReplicaId) -> Option<Purged> {
        self.logs.purged(replica)
    }

    fn read_state(&self, replica: ReplicaId, key: StateKey) -> Option<Bytes> {
        self.logs.read_state(replica, key)
    }
}
