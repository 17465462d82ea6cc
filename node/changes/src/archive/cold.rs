//! Decides which values are cold. Pure.

use std::time::Duration;

use thermocline_engine::heat::RangeHeat;
use thermocline_proto::replica::v1::FeedChange;
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};

/// A stub would save little or nothing of a shorter value.
const MIN_VALUE_BYTES: usize = 64;

/// The position up to which each range's values are cold. `aged` has the archive's positions of one sweep interval ago, which
/// covers the writes that heat sampling has missed.
pub(super) fn cold_positions(mut aged: Cursor, heat: impl Iterator<Item = RangeHeat>, cold_after: Duration) -> Cursor {
    for range in heat {
        let idle_for = range.read_ago.into_iter().chain(range.write_ago).min().unwrap_or(range.watched_for);
        if let Some(span) = Span::of(&range.range).filter(|_| idle_for < cold_after) {
            aged.set(&span, UNSYNCED);
        }
    }
    aged
}

pub(super) const fn is_worth_archiving(record: &FeedChange, cold_position: u64) -> bool {
    record.version <= cold_position && record.value.len() >= MIN_VALUE_BYTES
}
