//! Continues the history of a restored cell. Pure.
//!
//! In another cluster than its own, such a cell has a version floor.
//! The versions below it belong to the lost cluster, and a new one gives them out again until it is
//! restored. So the cell's positions below the floor say nothing about this cluster's feed, and nothing below it is shipped.

use thermocline_kv::{ErrorKind, Result, printable};
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind};
use thermocline_shard::feed::{Cursor, UNSYNCED};

/// Where the feed is read from. The lost cluster's ranges need a snapshot, which records the gap. `head` is the shard's position.
pub(super) fn starting_cursor(confirmed: &Cursor, floor: u64, head: u64, is_restoring: bool) -> Result<Cursor> {
    let mut cursor = confirmed.clone();
    for (span, _) in confirmed.parts().filter(|(_, position)| *position < floor) {
        // A snapshot during the restore would record the keys that are still to come as deleted.
        if head <= floor || is_restoring {
            return Err(ErrorKind::Precondition.error(
                "the archive was restored from a backup; shipping waits until this cluster has been restored too, at a later time than that backup was taken",
            ));
        }
        cursor.set(&span, UNSYNCED);
    }
    Ok(cursor)
}

/// Refuses the records that the restore of a prefix has left below the floor.
pub(super) fn check_versions(changes: &[FeedChange], floor: u64) -> Result<()> {
    let collides = |change: &&FeedChange| change.kind() == FeedChangeKind::Put && change.version < floor;
    let Some(change) = changes.iter().find(collides) else { return Ok(()) };
    Err(ErrorKind::Precondition.error(format!(
        "key {} was written before this cluster's restore, so its version may collide with the restored archive's; write it again or delete it",
        printable(&change.key)
    )))
}

#[cfg(test)]
mod tests {
    use thermocline_shard::feed::Span;

    use super::*;

    #[test]
    fn only_a_restored_cluster_continues_a_restored_cell_and_it_starts_with_a_snapshot() {
        let (mut confirmed, lost) = (Cursor::new(Span::ALL, 150), Span::new(b"a", b"b").unwrap());
        assert_eq!(starting_cursor(&confirmed, 100, 200, true).unwrap(), confirmed);
        confirmed.set(&lost, 7);
        assert_eq!(starting_cursor(&confirmed, 0, 0, true).unwrap(), confirmed);
        for (head, is_restoring) in [(3, false), (9, false), (100, false), (200, true)] {
            assert!(starting_cursor(&confirmed, 100, head, is_restoring).is_err(), "{head}, {is_restoring}");
        }
        let cursor = starting_cursor(&confirmed, 100, 200, false).unwrap();
        assert_eq!((cursor.unsynced(), cursor.position(b"c")), (Some(lost), 150));
    }

    #[test]
    fn a_record_below_the_floor_is_not_shipped() {
        let put = |version| FeedChange { kind: FeedChangeKind::Put.into(), version, ..FeedChange::default() };
        assert!(check_versions(&[put(101)], 100).is_ok() && check_versions(&[put(1)], 0).is_ok());
        assert!(check_versions(&[put(101), put(99)], 100).is_err());
    }
}
