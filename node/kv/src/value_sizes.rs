//! Predicts the size of the next value read. A read learns the size of its value only when the value is in memory, so memory for
//! it is reserved by the sizes of recent ones.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Smaller values need no reservation: the bound on running reads bounds their memory.
pub const LARGE_VALUE_BYTES: usize = 256 << 10;

/// The largest recent value.
#[derive(Debug, Default)]
pub struct ValueSizes(AtomicUsize);

impl ValueSizes {
    /// The size to reserve for a value; 0 while recent values were small.
    pub fn expected(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// A value of this size was written or scanned.
    pub fn saw(&self, bytes: usize) {
        if bytes >= LARGE_VALUE_BYTES {
            self.0.fetch_max(bytes, Ordering::Relaxed);
        }
    }

    /// A value of this size was read. Each read lowers the prediction by a sixteenth, so a few large values among many small ones
    /// do not limit the concurrency of all. A lost update only delays that.
    pub fn read(&self, bytes: usize) {
        let before = self.expected();
        let next = (before - before / 16).max(bytes);
        let next = if next < LARGE_VALUE_BYTES { 0 } else { next };
        if next != before {
            self.0.store(next, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_value_is_expected_again_until_many_small_ones_were_read() {
        let sizes = ValueSizes::default();
        sizes.saw(1000);
        assert_eq!(sizes.expected(), 0);
        sizes.saw(8 << 20);
        sizes.read(8 << 20);
        assert_eq!(sizes.expected(), 8 << 20);
        sizes.read(1000);
        assert!(sizes.expected() > 7 << 20);
        (0..60).for_each(|_| sizes.read(1000));
        assert_eq!(sizes.expected(), 0);
    }
}
