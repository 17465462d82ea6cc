//! Picks the archived values that are read twice within a short time. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::v1::Record;
use thermocline_shard::feed::change_bytes;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

const WINDOW: Duration = Duration::from_mins(10);
/// A key's slot follows from its hash. A collision only delays a promotion.
const SLOTS: u64 = 16_384;
const QUEUE_BYTES: usize = 2 << 20;

#[derive(Default)]
pub(super) struct Promotions {
    /// The hash and the time of the latest read in each slot.
    reads: BTreeMap<u64, (u64, Instant)>,
    hot: BTreeMap<u64, Record>,
    hot_bytes: usize,
}

impl Promotions {
    pub(super) fn note_read(&mut self, record: &Record, now: Instant) {
        let hash = xxh3_64(&record.key);
        let earlier = self.reads.insert(hash % SLOTS, (hash, now));
        let is_hot = earlier.is_some_and(|(other, read)| other == hash && now - read < WINDOW);
        if is_hot && self.hot_bytes < QUEUE_BYTES && !self.hot.contains_key(&hash) {
            self.hot_bytes += change_bytes(&record.key, &record.value);
            // Copies, because slices would keep whole messages in memory.
            let (key, value) = (Bytes::copy_from_slice(&record.key), Bytes::copy_from_slice(&record.value));
            self.hot.insert(hash, Record { key, value, version: record.version });
        }
    }

    pub(super) fn take(&mut self) -> Vec<Record> {
        self.hot_bytes = 0;
        std::mem::take(&mut self.hot).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_second_read_within_the_window_promotes_and_the_queue_is_bounded() {
        let (mut promotions, now) = (Promotions::default(), Instant::now());
        let records: Vec<_> = (0..5)
            .map(|key| Record { key: vec![key].into(), value: vec![0; QUEUE_BYTES / 2].into(), version: 1 })
            .collect();
        for (time, promoted) in [(now, 0), (now + WINDOW, 0), (now + WINDOW, 2)] {
            records.iter().for_each(|record| promotions.note_read(record, time));
            assert_eq!(promotions.take().len(), promoted);
        }
    }
}
