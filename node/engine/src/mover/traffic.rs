//! How a tier is being used, and what each of its sorted runs costs the reads. Pure decisions.

use std::time::Duration;

/// The cost of one more run, in bytes that a compaction rewrites in the same time. A point read probes a filter ...
const PROBE_BYTES: u64 = 256;
/// ... and a scan reads a block: of the fastest tier, or of a slower one.
const SEEK_BYTES: [u64; 2] = [4 << 10, 64 << 10];
/// Scans of cached blocks are far cheaper than that, so a run costs at most so much a second.
const MOST_BYTES_PER_SECOND: f64 = 48e6;
/// Lower rates are a node's own housekeeping.
const LEAST_READS_PER_SECOND: f64 = 80.0;
const LEAST_WRITTEN_BYTES_PER_SECOND: f64 = 256e3;
/// Writes have ended after a pause of this length.
const PAUSE: Duration = Duration::from_secs(1);
/// A tier is idle after this long without clients' reads and writes.
const IDLE_AFTER: Duration = Duration::from_secs(30);

/// Counts since the store opened.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) reads: u64,
    pub(super) seeks: u64,
    /// These need no run, but a merge would compete with them for the CPU.
    pub(super) cached_reads: u64,
    pub(super) written_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Traffic {
    seek_bytes: u64,
    totals: Totals,
    observed_at: Duration,
    written_at: Duration,
    busy_at: Duration,
    /// The reads and scans of about the last second, or 0 if they have just stopped.
    recent_reads: f64,
    cost: u64,
}

impl Traffic {
    pub(super) fn new(tier: usize) -> Self {
        Self { seek_bytes: SEEK_BYTES[usize::from(tier > 0)], ..Self::default() }
    }

    pub(super) fn observe(&mut self, now: Duration, totals: Totals) {
        let seconds = now.saturating_sub(std::mem::replace(&mut self.observed_at, now)).as_secs_f64();
        let before = std::mem::replace(&mut self.totals, totals);
        if totals.written_bytes.saturating_sub(before.written_bytes) as f64 > LEAST_WRITTEN_BYTES_PER_SECOND * seconds {
            self.written_at = now;
        }
        let (reads, seeks) = (totals.reads.saturating_sub(before.reads), totals.seeks.saturating_sub(before.seeks));
        let count = (reads + seeks) as f64;
        self.recent_reads = if count > 0.0 { (self.recent_reads + count) / (1.0 + seconds) } else { 0.0 };
        let cached_reads = totals.cached_reads.saturating_sub(before.cached_reads) as f64;
        if self.is_busy() || cached_reads > LEAST_READS_PER_SECOND * seconds {
            self.busy_at = now;
        }
        self.cost += (reads * PROBE_BYTES + seeks * self.seek_bytes).min((MOST_BYTES_PER_SECOND * seconds) as u64);
    }

    /// Whether there was any read since the observation before.
    pub(super) const fn is_read(&self) -> bool {
        self.recent_reads > 0.0
    }

    /// Whether clients would notice a compaction.
    pub(super) const fn is_busy(&self) -> bool {
        self.recent_reads >= LEAST_READS_PER_SECOND
    }

    pub(super) fn is_written(&self, now: Duration) -> bool {
        now < self.written_at + PAUSE
    }

    pub(super) fn is_idle(&self, now: Duration) -> bool {
        now >= self.busy_at.max(self.written_at) + IDLE_AFTER
    }

    /// The cost of one run since the last result, once it exceeds `least`.
    pub(super) fn take_cost(&mut self, least: u64) -> Option<u64> {
        (self.cost > least).then(|| std::mem::take(&mut self.cost))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tier_is_not_idle_while_the_row_cache_serves_clients() {
        let (mut traffic, totals) = (Traffic::new(0), Totals { cached_reads: 100_000, ..Totals::default() });
        let is_idle = [IDLE_AFTER, 2 * IDLE_AFTER].map(|now| {
            traffic.observe(now, totals);
            traffic.is_idle(now)
        });
        assert_eq!(is_idle, [false, true]);
    }
}
