//! The compaction triggers of each tier (docs/operations/tiering.md#compaction). Pure decisions.

use std::time::Duration;

use super::stream::FILE_BYTES;
use crate::rocks::Levels;
use crate::tier::SLOWEST_LEVEL0_FILES;

/// The other tiers serve more reads, and their flushed files have ordinary filters.
const FASTER_LEVEL0_FILES: u64 = 8;
/// Level 0 and the base level of a slower tier may each supersede this part of it.
const GARBAGE_SHARE: u64 = 9;
/// Above [`GARBAGE_SHARE`], so that a base level of that size lies directly on the last level.
const SLOWER_FANOUT: u64 = 10;
/// Inserts supersede nothing, and are collected for up to this many times as long.
const INSERT_STRETCH: f64 = 8.0;
/// The upper levels of the fastest tier then hold half as much as its last one, which is more than arrives between two evictions.
const FASTEST_FANOUT: u64 = 3;
/// If an import flushes smaller files than [`FILE_BYTES`], level 0 collects up to this many times as many.
const IMPORT_STRETCH: u64 = 8;
/// A seek in one more file costs about as much as rewriting so many bytes.
const SEEK_BYTES: u64 = 64 << 10;
/// The bounds of a [`Lull`] without compactions. The files stay well under RocksDB's slowdown trigger.
const LONGEST_LULL: Duration = Duration::from_secs(600);
const LULL_LEVEL0_FILES: u64 = 12;
/// A hot set under this part of its tier is cheap to rewrite.
const SMALL_HOT_SHARE: f64 = 0.125;

/// A fastest tier after a flood.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lull {
    pub(super) length: Duration,
    pub(super) is_read: bool,
    pub(super) level0_files: u64,
    /// The last level's share of the capacity.
    pub(super) hot_share: f64,
}

impl Lull {
    /// RocksDB would rewrite the whole hot set to drop the deletes that evictions left above it. Only reads gain from that.
    pub(super) fn defers_compactions(&self) -> bool {
        !self.is_read
            && self.length < LONGEST_LULL
            && self.level0_files <= LULL_LEVEL0_FILES
            && self.hot_share >= SMALL_HOT_SHARE
    }
}

/// What decides the triggers of a slower tier. The write rate does not.
#[derive(Debug, Clone, Copy)]
pub(super) struct SlowerTier {
    pub(super) is_slowest: bool,
    pub(super) stored_bytes: u64,
    /// The part of `stored_bytes` in level 0.
    pub(super) level0_bytes: u64,
    pub(super) room_bytes: u64,
    /// The size of a file that an eviction brings.
    pub(super) file_bytes: u64,
    /// The size of a file that an import flushes, until its files are merged.
    pub(super) imported_file_bytes: Option<u64>,
    pub(super) overwrite_share: f64,
    /// The seeks that the false positives of imported files have cost since level 0 was last small.
    pub(super) extra_seeks: u64,
}

impl SlowerTier {
    /// The files of an import that level 0 may hold beyond its usual limits.
    pub(super) fn extra_files(&self) -> u64 {
        let stretch = self.imported_file_bytes.map_or(1, |bytes| FILE_BYTES / bytes.max(1));
        (stretch.clamp(1, IMPORT_STRETCH) - 1) * SLOWEST_LEVEL0_FILES
    }

    /// The size at which level 0 supersedes its share of the tier.
    fn garbage_limit(&self) -> u64 {
        let garbage = (self.stored_bytes / GARBAGE_SHARE).max(self.file_bytes);
        let overwrite_share = self.overwrite_share.max(1.0 / INSERT_STRETCH);
        let current = (garbage as f64 / overwrite_share) as u64;
        // The limit grows with level 0. If it passed the size of the last level on the way, RocksDB would drain the base level
        // at once, and rewrite the whole tier for one file. Such a limit therefore starts at its final value.
        let sorted_bytes = self.stored_bytes.saturating_sub(self.level0_bytes);
        let eventual = (sorted_bytes as f64 / overwrite_share.mul_add(GARBAGE_SHARE as f64, -1.0)) as u64;
        if eventual > sorted_bytes { current.max(eventual) } else { current }
    }

    /// Whether level 0, which has `files`, takes two more files of an import without a compaction.
    pub(super) fn collects_import(&self, files: u64) -> bool {
        let levels = self.levels();
        files + 2 < levels.level0_files
            && self.imported_file_bytes.is_some_and(|bytes| self.level0_bytes + 2 * bytes < levels.base_bytes)
    }

    pub(super) fn levels(&self) -> Levels {
        let files = if self.is_slowest { SLOWEST_LEVEL0_FILES } else { FASTER_LEVEL0_FILES } + self.extra_files();
        let collected = match self.imported_file_bytes {
            // An import ends with a merge, which frees what it overwrote.
            Some(bytes) => files * bytes.min(FILE_BYTES),
            None => self.garbage_limit().min(files * self.file_bytes),
        };
        // Level 0 itself, and the output of its merge with the base level, must fit.
        let base_bytes = collected.min(self.room_bytes / 3);
        let reads_have_paid = self.extra_seeks.saturating_mul(SEEK_BYTES) > 2 * base_bytes;
        let level0_files = if reads_have_paid { Levels::USUAL.level0_files } else { files };
        Levels { level0_files, base_bytes, fanout: SLOWER_FANOUT }
    }
}

/// The triggers of a fastest tier that evicts. New records stay above its last level, which holds the hot ones.
pub(super) const fn fastest(base_bytes: u64) -> Levels {
    Levels { level0_files: FASTER_LEVEL0_FILES, base_bytes, fanout: FASTEST_FANOUT }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const TIER: SlowerTier = SlowerTier {
        is_slowest: true,
        stored_bytes: 900 * MIB,
        level0_bytes: 800 * MIB,
        room_bytes: 9000 * MIB,
        file_bytes: 30 * MIB,
        imported_file_bytes: None,
        overwrite_share: 1.0,
        extra_seeks: 0,
    };

    #[test]
    fn a_large_hot_set_is_not_rewritten_in_a_short_lull_without_reads() {
        let lull = Lull { length: Duration::from_secs(30), is_read: false, level0_files: 6, hot_share: 0.4 };
        assert!(lull.defers_compactions());
        for ended in [
            Lull { length: LONGEST_LULL, ..lull },
            Lull { is_read: true, ..lull },
            Lull { level0_files: 13, ..lull },
            Lull { hot_share: 0.05, ..lull },
        ] {
            assert!(!ended.defers_compactions(), "{ended:?}");
        }
    }

    #[test]
    fn a_batch_is_bounded_by_its_garbage_by_level_0_and_by_the_room() {
        let tiers = [
            TIER,
            SlowerTier { overwrite_share: 0.0, ..TIER },
            SlowerTier { stored_bytes: 1 << 40, ..TIER },
            SlowerTier { room_bytes: 30 * MIB, ..TIER },
        ];
        assert_eq!(tiers.map(|tier| tier.levels().base_bytes / MIB), [100, 800, 960, 10]);
    }

    #[test]
    fn the_target_does_not_cross_the_size_of_the_last_level_as_inserts_arrive() {
        let targets = [0, 30 * MIB, 300 * MIB].map(|level0_bytes| {
            let tier =
                SlowerTier { stored_bytes: 900 * MIB + level0_bytes, level0_bytes, overwrite_share: 0.0, ..TIER };
            tier.levels().base_bytes / MIB
        });
        assert_eq!(targets, [960; 3]);
    }

    #[test]
    fn level_0_collects_more_files_of_an_import_the_smaller_they_are() {
        let triggers = [512, 16, 4].map(|mib| {
            let tier = SlowerTier { imported_file_bytes: Some(mib * MIB), ..TIER };
            (tier.levels().level0_files, tier.levels().base_bytes / MIB)
        });
        assert_eq!(triggers, [(32, 2048), (128, 2048), (256, 1024)]);
    }

    #[test]
    fn an_import_is_collected_until_shortly_before_any_trigger() {
        let tier = SlowerTier { imported_file_bytes: Some(16 * MIB), ..TIER };
        assert_eq!([125, 126].map(|files| tier.collects_import(files)), [true, false]);
        let due = [TIER, SlowerTier { level0_bytes: 2020 * MIB, ..tier }, SlowerTier { extra_seeks: u64::MAX, ..tier }];
        assert_eq!(due.map(|tier| tier.collects_import(10)), [false; 3]);
    }

    #[test]
    fn level_0_is_merged_once_false_positives_have_cost_as_much_as_the_merge() {
        let trigger = |extra_seeks| SlowerTier { extra_seeks, ..TIER }.levels().level0_files;
        assert_eq!([3200, 3201].map(trigger), [32, 4]);
    }
}
