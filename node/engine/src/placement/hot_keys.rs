//! The bounded buffer of keys that became hot or hotter, from which a leader makes its hint deltas.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::MAX_COUNT;

/// A key that was read once may have been scanned.
pub(crate) const HOT_FROM: u8 = 2;
/// The memory of an entry beside its key.
const ENTRY_BYTES: usize = size_of::<HotKey>();

/// A key and its tier.
pub(crate) type HotKey = (Bytes, usize);

/// Whether an increment from this count is reported to followers: at each doubling, and on saturation. A steadily read key
/// doubles its count after every halving, which refreshes the followers' counts as often as they decay.
pub(super) const fn is_reported(before: u8) -> bool {
    let count = before + 1;
    count == MAX_COUNT || (count >= HOT_FROM && count < MAX_COUNT && count.is_power_of_two())
}

#[derive(Default)]
struct Buffer {
    keys: Vec<HotKey>,
    bytes: usize,
}

pub(crate) struct HotKeys {
    buffer: Mutex<Buffer>,
    /// From a `take` until an overflow, so a store without followers records nothing.
    is_recording: AtomicBool,
    capacity_bytes: usize,
}

impl HotKeys {
    pub(super) fn new(capacity_bytes: usize) -> Self {
        Self { buffer: Mutex::default(), is_recording: AtomicBool::new(false), capacity_bytes }
    }

    pub(crate) fn record(&self, tier: usize, key: &[u8]) {
        if !self.is_recording.load(Ordering::Relaxed) {
            return;
        }
        let entry = (Bytes::copy_from_slice(key), tier);
        let mut buffer = self.buffer.lock();
        buffer.bytes += ENTRY_BYTES + key.len();
        if buffer.bytes <= self.capacity_bytes {
            buffer.keys.push(entry);
        } else {
            self.is_recording.store(false, Ordering::Relaxed);
        }
    }

    /// The distinct keys since the last call in key order, and whether those are all.
    pub(crate) fn take(&self) -> (Vec<HotKey>, bool) {
        let mut buffer = self.buffer.lock();
        let mut keys = std::mem::take(&mut *buffer).keys;
        let is_complete = self.is_recording.swap(true, Ordering::Relaxed);
        drop(buffer);
        keys.sort_unstable();
        keys.dedup();
        (keys, is_complete)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overflow_is_reported_once() {
        let hot = HotKeys::new(2 * (ENTRY_BYTES + 1));
        assert_eq!(hot.take(), (Vec::new(), false));
        for (records, is_complete) in [(3, false), (2, true)] {
            (0..records).for_each(|_| hot.record(0, b"k"));
            assert_eq!(hot.take(), (vec![(Bytes::from_static(b"k"), 0)], is_complete));
        }
    }

    #[test]
    fn a_key_is_reported_after_each_halving_but_not_while_saturated() {
        assert!((HOT_FROM..=MAX_COUNT).all(|count| (count / 2..count).any(is_reported)));
        assert!(!is_reported(0) && !is_reported(MAX_COUNT));
    }
}
