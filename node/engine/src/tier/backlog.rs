//! A tier's compaction backlog, and its limits.

use std::time::Duration;

/// The files that the slowest tier collects in level 0.
pub(crate) const SLOWEST_LEVEL0_FILES: u64 = 32;
/// The delay is this times the square of the excess files: 10 s for the last file, and two minutes for all of them.
const DELAY_STEP: Duration = Duration::from_millis(10);

/// What RocksDB still has to do for a tier. The mover waits while it is too much for the tier that data moves to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Files in level 0: each one more for a read to look into.
    pub level0_files: u64,
    /// Bytes that wait for compaction.
    pub pending_bytes: u64,
    /// Write buffers that wait for their flush.
    pub waiting_buffers: u64,
    /// Bytes a second to which RocksDB holds the writers of the whole store; 0: it does not.
    pub delayed_write_rate: u64,
}

impl Backlog {
    /// The most with which the mover goes on. Level 0: half of the files at which reads begin to suffer.
    pub(crate) const LIMIT: Self =
        Self { level0_files: 24, pending_bytes: 2 << 30, waiting_buffers: 1, delayed_write_rate: 0 };

    /// The limit of a tier that batches its compactions. Its level 0 grows while a long compaction runs.
    pub(crate) const BATCHED_LIMIT: Self =
        Self { level0_files: 2 * SLOWEST_LEVEL0_FILES, pending_bytes: u64::MAX, ..Self::LIMIT };

    /// The delay of a move into a tier that batches. It grows with level 0, so that the limit is approached slowly.
    pub(crate) fn batched_delay(self) -> Duration {
        let excess = self.level0_files.min(Self::BATCHED_LIMIT.level0_files).saturating_sub(SLOWEST_LEVEL0_FILES);
        DELAY_STEP * (excess * excess) as u32
    }

    pub(crate) const fn exceeds(self, limit: Self) -> bool {
        let Self { level0_files, pending_bytes, waiting_buffers, delayed_write_rate } = limit;
        self.level0_files > level0_files
            || self.pending_bytes > pending_bytes
            || self.waiting_buffers > waiting_buffers
            || self.delayed_write_rate > delayed_write_rate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mover_waits_for_each_thing_that_its_target_has_too_much_of() {
        let limit = Backlog::LIMIT;
        assert!(!Backlog::default().exceeds(Backlog::LIMIT) && !limit.exceeds(Backlog::LIMIT));
        for more in [
            Backlog { level0_files: limit.level0_files + 1, ..limit },
            Backlog { pending_bytes: limit.pending_bytes + 1, ..limit },
            Backlog { waiting_buffers: limit.waiting_buffers + 1, ..limit },
            Backlog { delayed_write_rate: limit.delayed_write_rate + 1, ..limit },
        ] {
            assert!(more.exceeds(Backlog::LIMIT), "{more:?}");
        }
    }

    #[test]
    fn the_delay_of_a_batching_tier_begins_with_its_compaction_and_is_bounded() {
        let delay = |level0_files| Backlog { level0_files, ..Backlog::default() }.batched_delay().as_millis();
        assert_eq!([0, 32, 33, 42, 64, 1000].map(delay), [0, 0, 10, 1000, 10_240, 10_240]);
    }
}
