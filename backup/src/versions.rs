//! The versions of a restored cluster. They must exceed those that the source gave out after the backup, which are not recorded.
//!
//! The floor therefore follows the clock, at a rate that no shard sustains. That also orders any two restores, whichever backups they
//! use.

use jiff::Timestamp;

/// 2026-01-01, in Unix milliseconds.
const EPOCH_MS: i64 = 1_767_225_600_000;
/// A Raft entry takes 1024 versions, so this allows 16,000 entries per second in each shard. A higher rate would pass 2^53 before
/// 2043, and many JSON parsers round larger numbers.
const VERSIONS_PER_MS: u64 = 1 << 14;
/// The assumed age of a backup if the clock is before its start.
const UNKNOWN_AGE_MS: u64 = 30 * 24 * 3600 * 1000;

/// The version above which a cluster continues that is restored at `now`.
pub(crate) fn floor(highest_version: u64, started_at: Timestamp, now: Timestamp) -> u64 {
    let since = |then_ms: i64| u64::try_from(now.as_millisecond() - then_ms).ok();
    let by_clock = since(EPOCH_MS).unwrap_or(0).saturating_mul(VERSIONS_PER_MS);
    // The source is ahead of the clock if a wrong one gave it its own floor.
    let age_ms = since(started_at.as_millisecond()).unwrap_or(UNKNOWN_AGE_MS);
    by_clock.max(highest_version.saturating_add(age_ms.saturating_mul(VERSIONS_PER_MS)))
}

/// The version that a cluster must exceed to continue a cell's backup. Only one that is restored after that backup does.
pub(crate) fn cell_floor(highest_version: u64, started_at: Timestamp) -> u64 {
    floor(highest_version, started_at, started_at).saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3600;
    const YEAR: i64 = 365 * 24 * HOUR;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(EPOCH_MS / 1000 + YEAR + seconds).unwrap()
    }

    /// The versions of a busy shard in so many seconds.
    fn used(seconds: i64) -> u64 {
        seconds as u64 * 15_000 * 1024
    }

    #[test]
    fn each_restore_starts_above_every_earlier_cluster() {
        let mut current = 5000;
        for round in 1..1000 {
            let (backed_up, restored) = (at(round * 2 * HOUR - HOUR), at(round * 2 * HOUR));
            let (in_backup, last) = (current + used(HOUR), current + used(2 * HOUR));
            // An empty backup, and the first one of all, know nothing of the source's versions.
            assert!(floor(0, backed_up, restored) > last && floor(5000, at(0), restored) > last);
            current = floor(in_backup, backed_up, restored);
            assert!(current > last);
        }
        assert!(floor(current, at(0), at(15 * YEAR)) < 1 << 53);
    }

    #[test]
    fn a_restored_cluster_passes_the_floor_of_an_older_or_newer_authority_backup() {
        for first in [0, floor(0, at(0), at(0)), floor(0, at(0), at(YEAR))] {
            for (cluster, cell) in [(HOUR, 2 * HOUR), (2 * HOUR, HOUR)] {
                let required = cell_floor(first + used(cell), at(cell));
                assert!(required > first + used(cell));
                assert!(floor(first + used(cluster), at(cluster), at(2 * HOUR + 1)) > required);
            }
        }
    }

    #[test]
    fn a_wrong_clock_leaves_a_gap_above_the_backup() {
        let ahead = floor(0, at(0), at(YEAR));
        assert!(floor(ahead, at(HOUR), at(2 * HOUR)) > ahead + used(HOUR));
        assert!(floor(ahead, at(HOUR), Timestamp::UNIX_EPOCH) > ahead + used(24 * HOUR));
    }
}
