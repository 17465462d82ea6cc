//! The bounded buffer between readers and the promoter. A reader never waits for it: a record that does not fit is offered
//! again by its next read.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use crate::format::attributes::Attributes;
use crate::stripes::Sequence;

/// The memory of an entry beside its key and value.
const ENTRY_BYTES: usize = 128;

/// A record that belongs in a faster tier.
#[derive(Debug)]
pub(crate) struct Admitted {
    pub(crate) key: Bytes,
    /// The tier it belongs in.
    pub(crate) to: usize,
    /// `None`: the row cache served the read, and the promoter has to find the record.
    pub(crate) read: Option<TierRead<Bytes>>,
}

/// A value as a reader got it from a tier.
#[derive(Debug)]
pub(crate) struct TierRead<V> {
    pub(crate) tier: usize,
    pub(crate) version: u64,
    pub(crate) attributes: Attributes,
    pub(crate) value: V,
    /// The sequence of the key's stripe before the read.
    pub(crate) before: Sequence,
}

#[derive(Default)]
struct Waiting {
    records: Vec<Admitted>,
    bytes: usize,
}

pub(crate) struct PromotionQueue {
    waiting: Mutex<Waiting>,
    arrived: Condvar,
    capacity_bytes: usize,
}

impl PromotionQueue {
    pub(super) fn new(capacity_bytes: usize) -> Self {
        Self { waiting: Mutex::default(), arrived: Condvar::new(), capacity_bytes }
    }

    /// Queues a record unless the buffer is full. An empty buffer takes a record of any size.
    pub(crate) fn offer(&self, record: Admitted) {
        let bytes = ENTRY_BYTES + record.key.len() + record.read.as_ref().map_or(0, |read| read.value.len());
        let mut waiting = self.waiting.lock();
        let was_empty = waiting.records.is_empty();
        if was_empty || waiting.bytes + bytes <= self.capacity_bytes {
            waiting.bytes += bytes;
            waiting.records.push(record);
        }
        if was_empty {
            self.arrived.notify_one();
        }
    }

    /// Waits up to `timeout` for a record. Returns whether one is queued.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let mut waiting = self.waiting.lock();
        if waiting.records.is_empty() {
            self.arrived.wait_for(&mut waiting, timeout);
        }
        !waiting.records.is_empty()
    }

    pub(crate) fn take(&self) -> Vec<Admitted> {
        std::mem::take(&mut *self.waiting.lock()).records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_buffer_drops_records_and_takes_them_again_once_it_is_drained() {
        let queue = PromotionQueue::new(3 * (ENTRY_BYTES + 1));
        for _ in 0..2 {
            (0..10).for_each(|_| queue.offer(Admitted { key: Bytes::from_static(b"k"), to: 0, read: None }));
            assert_eq!(queue.take().len(), 3);
        }
        assert!(!queue.wait(Duration::ZERO));
    }
}
