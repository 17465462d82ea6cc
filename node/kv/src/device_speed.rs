//! Classifies a tier's device by the time of recent point reads.
//!
//! A device is *quick* while a read takes about as long as a few thread hand-offs. A mean would not do: on a busy host, many reads
//! also wait for a CPU.

use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

const SLOW_SCORE: u8 = 64;
const MAX_SCORE: u8 = 128;

/// A score that slow reads raise, and quick ones lower. The default is quick.
#[derive(Debug, Default)]
pub(crate) struct DeviceSpeed(AtomicU8);

impl DeviceSpeed {
    pub(crate) const fn slow() -> Self {
        Self(AtomicU8::new(MAX_SCORE))
    }

    pub(crate) fn is_quick(&self) -> bool {
        self.0.load(Ordering::Relaxed) < SLOW_SCORE
    }

    /// A lost update only drops a sample.
    pub(crate) fn observe(&self, read_time: Duration) {
        let step = match read_time.as_micros() {
            // Probably a cache hit, which says little about the device.
            0..40 => -1,
            40..400 => -4,
            400..2000 => 1,
            2000..5000 => 4,
            _ => 8,
        };
        let before = self.0.load(Ordering::Relaxed);
        let score = before.saturating_add_signed(step).min(MAX_SCORE);
        if score != before {
            self.0.store(score, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_busy_cpu_nor_cache_hits_hide_the_speed_of_a_device() {
        let speed = DeviceSpeed::slow();
        let is_quick = |micros: &[u64]| {
            micros.iter().cycle().take(400).for_each(|micros| speed.observe(Duration::from_micros(*micros)));
            speed.is_quick()
        };
        assert!(is_quick(&[100, 900, 100, 3000]), "flash on a busy host");
        assert!(!is_quick(&[10, 10, 10, 7000]), "a hard disk behind a cache");
        assert!(is_quick(&[10]), "the page cache");
        assert!(!is_quick(&[700]), "a network volume");
    }
}
