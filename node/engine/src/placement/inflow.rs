//! Whether users write fast enough for eviction in large batches. A pure decision.

use std::time::Duration;

/// The write rate is measured over windows of this length.
const WINDOW: Duration = Duration::from_secs(1);
/// Writes are heavy if they fill a batch within this time.
const FILL_TIME: Duration = Duration::from_secs(15);
/// After a flood, another burst is expected for this long, while level 0 has fewer files than this.
const BURST_GAP: Duration = Duration::from_secs(60);
const DEFERRED_FILES: u64 = 12;

/// The rate at which users write to the fastest tier.
#[derive(Debug, Default)]
pub(crate) struct Inflow {
    /// When the current window began, and the bytes written until then.
    start: Option<(Duration, u64)>,
    bytes_per_second: f64,
    flooded_at: Option<Duration>,
}

impl Inflow {
    /// `written` counts the bytes since the store opened.
    pub(crate) fn observe(&mut self, now: Duration, written: u64) {
        let (since, before) = *self.start.get_or_insert((now, written));
        let elapsed = now.saturating_sub(since);
        if elapsed >= WINDOW {
            self.bytes_per_second = written.saturating_sub(before) as f64 / elapsed.as_secs_f64();
            self.start = Some((now, written));
        }
    }

    pub(crate) fn is_heavy(&self, batch_bytes: u64) -> bool {
        self.bytes_per_second * FILL_TIME.as_secs_f64() > batch_bytes as f64
    }

    /// Whether new records should stay in level 0. A compaction between two bursts would merge them into the files of the hot
    /// records, which the next eviction would have to rewrite.
    pub(crate) fn defers_compaction(&mut self, now: Duration, in_flood: bool, level0_files: u64) -> bool {
        let is_recent = |at: &Duration| now.saturating_sub(*at) < BURST_GAP && level0_files < DEFERRED_FILES;
        self.flooded_at = if in_flood { Some(now) } else { self.flooded_at.filter(is_recent) };
        self.flooded_at.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_full_window_counts() {
        let mut inflow = Inflow::default();
        let heavy = [(0, 500), (500, 900), (1000, 900), (1500, 900), (2000, 950)].map(|(millis, written)| {
            inflow.observe(Duration::from_millis(millis), written);
            inflow.is_heavy(1500)
        });
        assert_eq!(heavy, [false, false, true, true, false]);
    }

    #[test]
    fn compaction_is_deferred_between_bursts_until_a_minute_has_passed_or_level_0_is_full() {
        let mut inflow = Inflow::default();
        let mut defers =
            |seconds, in_flood, files| inflow.defers_compaction(Duration::from_secs(seconds), in_flood, files);
        assert!(!defers(0, false, 0));
        assert!(defers(1, true, 20) && defers(60, false, 11) && !defers(61, false, 11));
        assert!(defers(70, true, 0) && !defers(71, false, 12) && !defers(72, false, 0));
    }
}
