//! Decides when the oldest segments are retired. Pure.

use super::index::Live;

/// Bounds the time to open a store, which reads all its segments.
const MAX_TOTAL_BYTES: u64 = 512 << 20;
/// Bounds the memory of a checkpoint, and the time for which it delays appends.
const MAX_SEGMENT_BYTES: u64 = 4 << 20;
const MIN_SEGMENTS: u64 = 8;
/// A segment is retired early once at most one part in so many is live.
const NEARLY_DEAD: u64 = 128;
/// Entries of this mean size, such as those of a restore, would take as much disk in RocksDB, and are soon purged.
const BULK_ENTRY_BYTES: u64 = 256 << 10;

#[derive(Debug, Clone, Copy)]
pub(in crate::log) struct Limits {
    /// Of all segment files, including spares, without live bulk entries.
    pub(super) total_bytes: u64,
    pub(super) segment_bytes: u64,
    indexed_entries: usize,
}

impl Limits {
    pub(in crate::log) fn new(total_bytes: Option<u64>, indexed_entries: usize) -> Self {
        let total_bytes = total_bytes.unwrap_or(u64::MAX).clamp(MIN_SEGMENTS * super::PAGE_BYTES, MAX_TOTAL_BYTES);
        let segment_bytes = (total_bytes / MIN_SEGMENTS).min(MAX_SEGMENT_BYTES);
        Self { total_bytes, segment_bytes: segment_bytes - segment_bytes % super::PAGE_BYTES, indexed_entries }
    }
}

/// How many of the full `segments` the next checkpoint retires, and the live bytes that it copies. Each is given by its file
/// size and live entries, oldest first.
pub(super) fn due(segments: &[(u64, Live)], limits: Limits, is_space_short: bool) -> (usize, u64) {
    let mut total: u64 = segments.iter().map(|(bytes, _)| bytes).sum();
    let mut live_bytes: u64 = segments.iter().map(|(_, live)| live.bytes).sum();
    let mut entries: usize = segments.iter().map(|(_, live)| live.entries).sum();
    let mut bulk: u64 = segments.iter().map(|(_, live)| bulk_bytes(*live)).sum();
    let (mut count, mut copied) = (0, 0);
    for &(bytes, live) in segments {
        // The active segment and its successor count too.
        let is_due = total + 2 * limits.segment_bytes > (limits.total_bytes + bulk).min(MAX_TOTAL_BYTES)
            || entries > limits.indexed_entries
            || live.bytes <= bytes / NEARLY_DEAD
            || (is_space_short && live_bytes < total / 2);
        // Dead segments go by themselves, because the device may have no room for a copy.
        let negligible = if is_space_short { 0 } else { bytes / NEARLY_DEAD };
        if !is_due || (count > 0 && live.bytes > negligible) {
            break;
        }
        count += 1;
        copied += live.bytes;
        total -= bytes;
        live_bytes -= live.bytes;
        entries -= live.entries;
        bulk -= bulk_bytes(live);
    }
    (count, copied)
}

const fn bulk_bytes(live: Live) -> u64 {
    if live.bytes >= live.entries as u64 * BULK_ENTRY_BYTES { live.bytes } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn due_of(live_bytes: &[u64], indexed_entries: usize, is_space_short: bool) -> (usize, u64) {
        let segments: Vec<_> = live_bytes.iter().map(|&bytes| (MIB, Live { entries: 10, bytes })).collect();
        due(&segments, Limits::new(Some(8 * MIB), indexed_entries), is_space_short)
    }

    #[test]
    fn the_few_entries_of_an_idle_group_keep_no_segment() {
        assert_eq!(due_of(&[0, 100, MIB, 0], 100, false), (2, 100));
    }

    #[test]
    fn on_a_full_device_dead_segments_are_retired_without_a_copy() {
        assert_eq!(due_of(&[0, 0, 100], 100, true), (2, 0));
    }

    #[test]
    fn live_segments_stay_up_to_the_limits_of_disk_and_index() {
        assert_eq!(due_of(&[MIB; 6], 100, false), (0, 0));
        assert_eq!(due_of(&[MIB; 9], 100, false), (1, MIB));
        assert_eq!(due_of(&[MIB; 6], 59, false), (1, MIB));
    }

    #[test]
    fn bulk_entries_are_copied_only_to_free_dead_segments_or_at_the_hard_limit() {
        let limits = Limits::new(Some(8 * MIB), 1000);
        let (live, dead) = ((4 * MIB, Live { entries: 1, bytes: 4 * MIB }), (4 * MIB, Live { entries: 0, bytes: 0 }));
        assert_eq!(due(&[live; 20], limits, false), (0, 0));
        assert_eq!(due(&[live, dead, dead, live], limits, false), (3, 4 * MIB));
        assert_eq!(due(&[live; 128], limits, false), (1, 4 * MIB));
    }

    #[test]
    fn on_a_full_device_a_live_segment_is_copied_only_to_free_others() {
        assert_eq!(due_of(&[MIB, 0, 0], 100, false), (0, 0));
        assert_eq!(due_of(&[MIB, 0, 0], 100, true), (3, MIB));
        assert_eq!(due_of(&[MIB; 3], 100, true), (0, 0));
    }
}
