//! Keeps brief forward steps of the wall clock out of the log. A shard's clock never goes back, so one bad reading would expire
//! records for good.

/// Smaller steps pass at once.
const TOLERANCE_MS: u64 = 5_000;
/// A larger step passes once it has lasted this long.
const PROBATION_MS: u64 = 60_000;

/// Compares the wall clock with a steady one.
#[derive(Debug)]
pub(super) struct StepFilter {
    /// The trusted wall time at which the steady clock read 0.
    origin_ms: u64,
    /// The steady time at which the current step was first seen.
    stepped_at_ms: Option<u64>,
}

impl StepFilter {
    pub(super) const fn new(origin_ms: u64) -> Self {
        Self { origin_ms, stepped_at_ms: None }
    }

    /// The wall time to log.
    pub(super) fn trusted(&mut self, wall_ms: u64, steady_ms: u64) -> u64 {
        let expected_ms = self.origin_ms.saturating_add(steady_ms);
        let has_stepped = wall_ms.abs_diff(expected_ms) > TOLERANCE_MS;
        if has_stepped && steady_ms.saturating_sub(*self.stepped_at_ms.get_or_insert(steady_ms)) < PROBATION_MS {
            return wall_ms.min(expected_ms);
        }
        *self = Self::new(wall_ms.saturating_sub(steady_ms));
        wall_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forward_step_counts_only_after_a_minute() {
        let mut filter = StepFilter::new(100_000);
        for (steady_ms, wall_ms, logged) in [
            (1_000, 102_000, 102_000),
            (2_000, 900_000, 103_000),
            (3_000, 104_000, 104_000),
            (4_000, 7, 7),
            (5_000, 106_000, 106_000),
            (70_000, 900_000, 171_000),
            (130_000, 960_000, 960_000),
            (131_000, 961_000, 961_000),
        ] {
            assert_eq!(filter.trusted(wall_ms, steady_ms), logged, "at {steady_ms}");
        }
    }
}
