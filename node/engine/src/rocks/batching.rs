//! Compaction under a flood of writes: fewer and larger compactions, in exchange for more files that a read has to probe.

use super::database::Database;
use crate::error::{Result, RocksContext};

/// Files in level 0 at which a compaction begins: RocksDB's default, and during a flood. Both are well under the number at
/// which writers or the mover are held up.
const USUAL_LEVEL0_FILES: u32 = 4;
const BATCHED_LEVEL0_FILES: u32 = 16;

/// When RocksDB compacts a tier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Compactions {
    #[default]
    Usual,
    /// When level 0 or the base level holds so many bytes.
    Batched(u64),
    /// Only on request, with a base level of so many bytes. The caller has to bound level 0.
    Manual(u64),
}

impl Compactions {
    /// Every change rewrites RocksDB's options file, so a small one is not made.
    const fn is_like(self, other: Self) -> bool {
        match (self, other) {
            (Self::Usual, Self::Usual) => true,
            (Self::Batched(one), Self::Batched(other)) | (Self::Manual(one), Self::Manual(other)) => {
                one.abs_diff(other) <= one / 4
            }
            _ => false,
        }
    }
}

impl Database {
    pub(crate) fn set_compactions(&self, tier: usize, wanted: Compactions) -> Result<()> {
        let mut current = self.compactions[tier].lock();
        if current.is_like(wanted) {
            return Ok(());
        }
        let (files, base_level) = match (wanted, *current) {
            (Compactions::Batched(bytes) | Compactions::Manual(bytes), _) => (BATCHED_LEVEL0_FILES, bytes),
            // A small base level would make a slower tier rewrite what it has collected in two more levels.
            (Compactions::Usual, Compactions::Batched(bytes)) if tier > 0 => (USUAL_LEVEL0_FILES, bytes / 4),
            (Compactions::Usual, _) => (USUAL_LEVEL0_FILES, 0),
        };
        let options = [
            ("level0_file_num_compaction_trigger", files.to_string()),
            ("max_bytes_for_level_base", base_level.max(self.shape(tier).base_level_bytes).to_string()),
            ("disable_auto_compactions", matches!(wanted, Compactions::Manual(_)).to_string()),
        ];
        let options = options.each_ref().map(|(name, value)| (*name, value.as_str()));
        self.raw().set_options_cf(self.tier(tier), &options).attempting("change when a tier is compacted")?;
        *current = wanted;
        Ok(())
    }
}
