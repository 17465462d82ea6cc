//! Whether users write fast enough for eviction in large batches. A pure decision.

use std::time::Duration;

/// The write rate is measured over windows of this length.
const WINDOW: Duration = Duration::from_secs(1);
/// Writes are heavy if they fill a batch within this time.
const FILL_TIME: Duration = Duration::from_secs(15);

/// The rate at which users write to the fastest tier.
#[derive(Debug, Default)]
pub(crate) struct Inflow {
    /// When the current window began, and the bytes written until then.
    start: Option<(Duration, u64)>,
    bytes_per_second: f64,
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
}
