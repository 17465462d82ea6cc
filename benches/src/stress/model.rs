//! What a read of a record may return, given the last write.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::ensure;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

const VALUE_BYTES: usize = 1000;
/// How far a shard's clock may differ from the client's.
const CLOCK_SLACK: Duration = Duration::from_secs(1);

/// The last write of a record.
#[derive(Debug, Default)]
pub struct Expected {
    /// The number of writes since the initial load.
    pub writes: u32,
    /// The record expires within this interval.
    pub expiry: Option<Range<Instant>>,
    /// A write failed, and may still take effect.
    pub is_unknown: bool,
}

impl Expected {
    pub fn value(&self, record: u64) -> Vec<u8> {
        crate::load::value(&mut ChaCha8Rng::seed_from_u64((record << 32) | u64::from(self.writes)), VALUE_BYTES)
    }

    /// Checks the result of a read that ran during `read`.
    pub fn check(&self, record: u64, found: Option<&[u8]>, read: Range<Instant>) -> anyhow::Result<()> {
        let (expiry, writes) = (self.expiry.as_ref(), self.writes);
        match found {
            _ if self.is_unknown => {}
            Some(value) => {
                ensure!(value == self.value(record), "the value is not that of write {writes}");
                let late = expiry.map_or(Duration::ZERO, |expiry| read.start.saturating_duration_since(expiry.end));
                ensure!(late <= CLOCK_SLACK, "write {writes} is readable {late:?} after its expiry");
            }
            None => {
                let left = expiry.map(|expiry| expiry.start.saturating_duration_since(read.end));
                ensure!(left.is_some_and(|left| left <= CLOCK_SLACK), "write {writes} is missing; TTL left: {left:?}");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_lost_and_overdue_records_fail() {
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second)..start + Duration::from_secs(second + 1);
        let (loaded, expiring) = (Expected::default(), Expected { writes: 1, expiry: Some(at(10)), is_unknown: false });
        let passes =
            |found: Option<Vec<u8>>| [0, 10, 20].map(|second| expiring.check(7, found.as_deref(), at(second)).is_ok());
        assert_eq!(passes(Some(expiring.value(7))), [true, true, false]);
        assert_eq!(passes(None), [false, true, true]);
        assert_eq!(passes(Some(loaded.value(7))), [false; 3]);
        assert!(loaded.check(7, None, at(20)).is_err());
    }
}
