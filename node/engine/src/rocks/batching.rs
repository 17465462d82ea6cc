//! Compaction under a flood of writes: fewer and larger compactions, in exchange for more files that a read has to probe.

use super::database::Database;
use crate::error::{Result, RocksContext};

/// Files in level 0 at which a compaction begins: RocksDB's default ...
const USUAL_LEVEL0_FILES: u32 = 4;
/// ... and during a flood. The fastest tier stays under the number at which RocksDB slows writers.
const FASTEST_BATCHED_FILES: u32 = 16;
pub(crate) const BATCHED_LEVEL0_FILES: u32 = 32;

/// When RocksDB compacts a tier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Compactions {
    #[default]
    Usual,
    /// When level 0 or the base level holds so many bytes.
    Batched(u64),
    /// Only on request. The caller has to bound level 0.
    Manual,
}

impl Compactions {
    /// Every change rewrites RocksDB's options file, so a small one is not made.
    const fn is_like(self, other: Self) -> bool {
        match (self, other) {
            (Self::Usual, Self::Usual) | (Self::Manual, Self::Manual) => true,
            (Self::Batched(one), Self::Batched(other)) => one.abs_diff(other) <= one / 4,
            _ => false,
        }
    }
}

impl Database {
    /// Whether automatic compactions of a tier are off.
    pub(crate) fn is_manual(&self, tier: usize) -> bool {
        *self.compactions[tier].lock() == Compactions::Manual
    }

    /// Whether a slower tier collects many files in level 0 for one compaction.
    pub(crate) fn is_batching(&self, tier: usize) -> bool {
        tier > 0 && matches!(*self.compactions[tier].lock(), Compactions::Batched(_))
    }

    pub(crate) fn set_compactions(&self, tier: usize, wanted: Compactions) -> Result<()> {
        let mut current = self.compactions[tier].lock();
        if current.is_like(wanted) {
            return Ok(());
        }
        let (files, base_level) = match (wanted, *current) {
            (Compactions::Batched(bytes), _) if tier > 0 => (BATCHED_LEVEL0_FILES, bytes),
            (Compactions::Batched(bytes), _) => (FASTEST_BATCHED_FILES, bytes),
            (Compactions::Manual, _) => (FASTEST_BATCHED_FILES, 0),
            // A small base level would make a slower tier rewrite what it has collected in two more levels.
            (Compactions::Usual, Compactions::Batched(bytes)) if tier > 0 => (USUAL_LEVEL0_FILES, bytes / 4),
            (Compactions::Usual, _) => (USUAL_LEVEL0_FILES, 0),
        };
        let options = [
            ("level0_file_num_compaction_trigger", files.to_string()),
            ("max_bytes_for_level_base", base_level.max(self.shape(tier).base_level_bytes).to_string()),
            ("disable_auto_compactions", (wanted == Compactions::Manual).to_string()),
        ];
        let options = options.each_ref().map(|(name, value)| (*name, value.as_str()));
        self.raw().set_options_cf(self.tier(tier), &options).attempting("change the compaction trigger of a tier")?;
        *current = wanted;
        Ok(())
    }
}
