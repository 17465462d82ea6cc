//! The sizes of a tier's files and levels.

use super::scale::Scale;
use crate::tier::Profile;

/// A compaction between two levels rewrites one file and the ten that it overlaps.
const FILES_PER_COMPACTION: u64 = 11;
const BASE_LEVEL_FILES: u64 = 4;

/// The sizes that a tier is compacted by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) fastest: bool,
    pub(super) write_buffer_bytes: u64,
    /// A full table file.
    pub(super) file_bytes: u64,
    /// The first level below level 0.
    pub(super) base_level_bytes: u64,
    /// Whether indexes and filters are partitioned.
    pub(super) is_partitioned: bool,
    /// Whether they stay in the cache while their file is open.
    pub(super) is_pinned: bool,
    /// Whether RocksDB writes larger filters than the profile's.
    pub(super) has_large_filters: bool,
}

impl Shape {
    /// The fastest tier has small files, so that a compaction needs little of its size. A slower tier has files of the size
    /// that evictions bring, so that a large one does not hold thousands open.
    pub(super) fn of(profile: &Profile, fastest: bool, size_bytes: u64) -> Self {
        let by_buffer = (profile.write_buffer_bytes / 2).clamp(2 << 20, 64 << 20);
        let file_bytes = if fastest {
            by_buffer.min((size_bytes / 128).max(512 << 10))
        } else {
            by_buffer.max((size_bytes / 256).min(8 << 20))
        };
        let base_level_bytes = profile.write_buffer_bytes.max(file_bytes).saturating_mul(BASE_LEVEL_FILES);
        Self {
            fastest,
            write_buffer_bytes: profile.write_buffer_bytes,
            file_bytes,
            base_level_bytes,
            is_partitioned: false,
            is_pinned: false,
            has_large_filters: false,
        }
    }

    /// The shape of a tier that has grown.
    pub(super) fn at(self, Scale { file_bytes, is_partitioned, is_pinned }: Scale) -> Self {
        let base_level_bytes = self.base_level_bytes.max(file_bytes * BASE_LEVEL_FILES);
        Self { file_bytes: self.file_bytes.max(file_bytes), base_level_bytes, is_partitioned, is_pinned, ..self }
    }

    /// The bytes that a compaction below level 0 writes before it deletes its input.
    pub(super) const fn compaction_bytes(&self) -> u64 {
        FILES_PER_COMPACTION * self.file_bytes
    }
}
