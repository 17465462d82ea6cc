//! Range deletes beside snapshots, caches and tier moves.

use thermocline_engine::*;

use crate::support::pause::Pauses;
use crate::support::sized::{self, MIB, fill, ordered, used};
use crate::support::{audit, eventually, move_all, open, open_with, put, try_move, value};

const ALL: KeyRange = KeyRange::all();
const RECORDS: u64 = 1500;
/// The first is deleted key by key, and the second by range tombstones.
const SIZES: [u64; 2] = [20, 1400];

/// So many keys, after the first one.
fn range(count: u64) -> KeyRange {
    KeyRange::new(ordered(1), ordered(1 + count)).unwrap()
}

fn assert_deleted(engine: &Engine, count: u64) {
    let missing = (0..RECORDS).filter(|number| value(engine, &ordered(*number)).is_none());
    assert!(missing.eq(1..=count));
    assert_eq!(engine.logical_hash(&ALL).unwrap().records, RECORDS - count);
    audit(engine);
}

#[test]
fn a_range_leaves_every_tier_and_cache_but_no_snapshot() {
    for count in SIZES {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), 3);
        for (tier, records) in [("cold", RECORDS), ("warm", 10)] {
            fill(&engine, ordered, 0..records);
            move_all(&engine, tier);
        }
        engine.put(&ordered(2), b"queued", Durability::Buffered).unwrap();
        // These reads fill the row cache and the promotion queue.
        engine.place().unwrap();
        (0..3).for_each(|_| assert_deleted(&engine, 0));
        let before = engine.snapshot().unwrap();
        engine.delete_range_with(&range(count), &[("applied".into(), Some("7".into()))]).unwrap();
        engine.place().unwrap();
        engine.reclaim().unwrap();
        assert_deleted(&engine, count);
        assert_eq!(before.logical_hash(&ALL).unwrap().records, RECORDS);
        drop(before);

        engine.delete_range(&range(count)).unwrap();
        put(&engine, &ordered(count), b"later");
        engine.close().unwrap();
        let engine = open(directory.path(), 3);
        move_all(&engine, "cold");
        engine.reclaim().unwrap();
        assert_deleted(&engine, count - 1);
        assert_eq!(engine.caller_meta(b"applied").unwrap().unwrap(), b"7");
    }
}

#[test]
fn a_paused_move_neither_blocks_a_range_delete_nor_undoes_it() {
    for point in [CrashPoint::MoveJournaled, CrashPoint::WalSynced, CrashPoint::DropJournaled] {
        for (count, from) in SIZES.into_iter().flat_map(|count| [(count, "hot"), (count, "warm")]) {
            let (directory, pauses) = (tempfile::tempdir().unwrap(), Pauses::default());
            let engine = open_with(directory.path(), 3, pauses.environment());
            fill(&engine, ordered, 0..RECORDS);
            move_all(&engine, from);
            pauses.arm(point);
            let moved = std::thread::scope(|scope| {
                let moving = scope.spawn(|| try_move(&engine, &ALL, "cold"));
                pauses.wait(point);
                engine.delete_range(&range(count)).unwrap();
                assert!(!moving.is_finished());
                pauses.release(point);
                moving.join().unwrap()
            });
            assert_eq!(moved.is_ok(), count == SIZES[0], "only a large delete interrupts a move: {moved:?}");
            assert_deleted(&engine, count);
            move_all(&engine, "cold");
            assert_deleted(&engine, count);
        }
    }
}

#[test]
fn the_space_of_a_deleted_range_returns_by_itself_after_a_restart() {
    let (directory, sizes) = (tempfile::tempdir().unwrap(), [64, 256]);
    let engine = sized::open_still(directory.path(), &sizes);
    fill(&engine, ordered, 0..8000);
    move_all(&engine, "cold");
    fill(&engine, ordered, 8000..16_000);
    engine.flush().unwrap();
    engine.delete_range(&range(15_990)).unwrap();
    assert!(used(&engine).iter().all(|bytes| *bytes > 7 * MIB));
    engine.close().unwrap();
    let engine = sized::open(directory.path(), &sizes);
    eventually("both tiers are nearly empty", || used(&engine).iter().all(|bytes| *bytes < MIB));
    assert_eq!(engine.logical_hash(&ALL).unwrap().records, 10);
}
