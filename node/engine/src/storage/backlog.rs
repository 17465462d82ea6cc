//! Whether a tier can take more moves.

use std::sync::atomic::Ordering;

use super::Storage;
use crate::error::Result;
use crate::tier::Backlog;

impl Storage {
    pub(crate) fn check_damage(&self, to: usize) -> Result<()> {
        match self.database.damage(to) {
            Some(detail) => Err(self.tier_damaged("tier moves are refused", to, &detail)),
            None => Ok(()),
        }
    }

    /// Whether moves into a tier would be refused for its damage.
    pub(crate) fn is_blocked_by_damage(&self, to: usize) -> bool {
        self.check_damage(to).is_err() && self.target_is_busy(to)
    }

    pub(crate) fn takes_batches(&self, to: usize) -> bool {
        to + 1 == self.tiers.len() && self.database.is_batching(to)
    }

    pub(crate) fn target_is_busy(&self, to: usize) -> bool {
        if self.takes_batches(to) {
            self.batched_backlog(to).exceeds(Backlog::BATCHED_LIMIT)
        } else {
            self.backlog(to).exceeds(Backlog::LIMIT)
        }
    }

    /// The slowest tier's backlog without the extra files of an import, which must not delay evictions.
    pub(crate) fn batched_backlog(&self, slowest: usize) -> Backlog {
        let (backlog, extra) = (self.backlog(slowest), self.extra_level0_files.load(Ordering::Relaxed));
        Backlog { level0_files: backlog.level0_files.saturating_sub(extra), ..backlog }
    }

    pub(crate) fn backlog(&self, tier: usize) -> Backlog {
        let property = |name| self.database.property(tier, name);
        Backlog {
            level0_files: property("rocksdb.num-files-at-level0"),
            pending_bytes: property("rocksdb.estimate-pending-compaction-bytes"),
            waiting_buffers: property("rocksdb.num-immutable-mem-table"),
            delayed_write_rate: property("rocksdb.actual-delayed-write-rate"),
        }
    }
}
