//! A move waits while RocksDB has too much left to do for its target (rule 5).
#![allow(clippy::unwrap_used)]

use super::race_test::{linger, move_all, open};
use crate::Durability;
use crate::tier::Backlog;

#[test]
fn a_move_waits_until_its_target_has_caught_up() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    let (database, cold) = (&engine.storage().database, 1);
    let compactions = |off: &str| {
        database.raw().set_options_cf(database.tier(cold), &[("disable_auto_compactions", off)]).unwrap();
    };
    compactions("true");
    for number in 0..=Backlog::LIMIT.level0_files {
        engine.put(format!("before/{number:02}").as_bytes(), b"v", Durability::Wal).unwrap();
        move_all(&engine, "cold");
        database.raw().flush_cf(database.tier(cold)).unwrap();
    }
    assert_eq!(engine.stats().tiers[cold].backlog.level0_files, Backlog::LIMIT.level0_files + 1);
    engine.put(b"now", b"v", Durability::Wal).unwrap();
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| move_all(&engine, "cold"));
        linger(&moving);
        assert!(!moving.is_finished(), "it did not wait for a target with too many files in level 0");
        compactions("false");
        database.raw().compact_range_cf(database.tier(cold), None::<&[u8]>, None::<&[u8]>);
    });
    assert_eq!(engine.explain(b"now").unwrap().copies[0].tier, "cold");
}
