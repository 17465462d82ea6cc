//! How far the copies are that this node sends to new replicas.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use thermocline_shard::ReplicaId;

use super::bandwidth::Bandwidths;

/// How much of a copy has been sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Copied {
    /// Bytes that were sent.
    pub bytes: u64,
    /// Of so many: an estimate until the last ones are exported.
    pub of: u64,
}

impl Copied {
    /// Whether nothing is left to be sent: it is being installed.
    pub const fn is_whole(self) -> bool {
        self.of > 0 && self.bytes >= self.of
    }
}

/// The copies that are being sent, by the receiving replica.
#[derive(Debug, Default)]
pub struct Copies {
    /// With the number of each.
    under_way: Mutex<BTreeMap<ReplicaId, (u64, Copied)>>,
    begun: AtomicU64,
    /// Memory that all of them share for unconfirmed data.
    memory: Option<u64>,
    /// Measured by the finished ones.
    #[doc(hidden)]
    pub bandwidths: Bandwidths,
}

impl Copies {
    /// Copies that share so much memory.
    pub(crate) fn within(memory: u64) -> Self {
        Self { memory: Some(memory), ..Self::default() }
    }

    /// The unconfirmed bytes that each copy may hold now.
    pub(super) fn window_bytes(&self) -> usize {
        let each = self.memory.map(|memory| memory / self.under_way.lock().len().max(1) as u64);
        each.and_then(|each| usize::try_from(each).ok()).unwrap_or(usize::MAX)
    }

    /// How far the copy for a replica is; 0 of 0 where none is being sent.
    pub fn of(&self, replica: ReplicaId) -> Copied {
        self.under_way.lock().get(&replica).map(|(_, copied)| *copied).unwrap_or_default()
    }

    /// Begins to count the copy for a replica, for as long as what it gives is there.
    pub fn begin(&self, replica: ReplicaId) -> Counting<'_> {
        Counting { copies: self, replica, number: self.begun.fetch_add(1, Ordering::Relaxed) }
    }
}

/// The count of one copy.
#[derive(Debug)]
pub struct Counting<'a> {
    copies: &'a Copies,
    replica: ReplicaId,
    number: u64,
}

impl Counting<'_> {
    /// No other copy of this process has the same.
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// So far it is.
    pub fn set(&self, copied: Copied) {
        self.copies.under_way.lock().insert(self.replica, (self.number, copied));
    }
}

impl Drop for Counting<'_> {
    fn drop(&mut self) {
        // The next copy to the same replica may have begun.
        self.copies.under_way.lock().retain(|_, (number, _)| *number != self.number);
    }
}
