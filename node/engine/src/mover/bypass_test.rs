//! Which bulk changes skip the faster tiers.
#![allow(clippy::unwrap_used)]

use super::*;
use crate::mover::race_test::{move_all, open};
use crate::policy::Policy;
use crate::rocks::Compactions;
use crate::{Attributes, Cancel, Engine};

fn put(key: &'static str, version: u64) -> RecordChange {
    RecordChange { key: key.into(), value: Some("value".into()), version, attributes: Attributes::NONE }
}

fn delete(key: &'static str, version: u64) -> RecordChange {
    RecordChange { value: None, ..put(key, version) }
}

/// The tier and the version of the record that a read finds.
fn found(engine: &Engine, key: &str) -> (usize, u64) {
    let found = engine.reader().find(key.as_bytes()).unwrap().unwrap();
    (found.tier, found.version)
}

#[test]
fn a_bulk_change_is_never_shadowed_by_an_older_record() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 3);
    engine.apply_changes(&[put("warm", 1)], &[]).unwrap();
    move_all(&engine, "warm");
    engine.apply_with_bulk(&[put("cold", 2), put("hot", 2), delete("deleted", 2)], &[0], &[]).unwrap();
    let expected = [("new", 2), ("cold", 2), ("twice", 2), ("warm", 0), ("hot", 0), ("deleted", 0), ("staged", 0)];
    let mut changes = vec![put("staged", 3), put("twice", 3), put("expired", 3), delete("expired", 4)];
    changes.extend(expected.map(|(key, _)| put(key, 4)));
    engine.apply_with_bulk(&changes, &(1..changes.len()).collect::<Vec<_>>(), &[]).unwrap();

    let check = |engine: Engine| {
        for (key, tier) in expected {
            assert_eq!(found(&engine, key), (tier, 4), "{key}");
        }
        assert_eq!(engine.get(b"expired").unwrap(), None);
        assert_eq!(engine.storage().find_in_tier(2, &keys::encode(b"expired")).unwrap(), None);
    };
    check(engine);
    check(open(directory.path(), 3));
}

#[test]
fn bulk_changes_take_the_fastest_tier_beside_a_move_and_while_tiering_is_paused() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    let tier_of = |key| {
        engine.apply_with_bulk(&[put(key, 1)], &[0], &[]).unwrap();
        found(&engine, key).0
    };
    let lease = engine.mover().lease_into(1, &KeyRange::prefix(b"a")).unwrap();
    assert_eq!(["a", "b"].map(tier_of), [0, 1]);
    assert!(lease.effect("the test").is_ok());
    engine.set_policy(&Policy { paused: true, ..Policy::default() }).unwrap();
    assert_eq!(tier_of("c"), 0);
}

#[test]
fn bulk_changes_take_the_fastest_tier_once_the_slowest_is_behind_or_emptied() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    let database = &engine.storage().database;
    let tier_of = |key, version| {
        engine.apply_with_bulk(&[put(key, version)], &[0], &[]).unwrap();
        found(&engine, key).0
    };
    database.set_compactions(1, Compactions::Manual).unwrap();
    for files in 0..=BACKLOG_LIMIT.level0_files {
        assert_eq!(tier_of("a", files + 1), 1);
        database.raw().flush_cf(database.tier(1)).unwrap();
    }
    assert_eq!(tier_of("a", 100), 0);
    engine.storage().compact(1, &KeyRange::all()).unwrap();
    assert_eq!(tier_of("b", 101), 1);
    engine.empty_tier("cold", &Cancel::default()).unwrap();
    assert_eq!(tier_of("c", 102), 0);
}

#[test]
fn an_import_flushes_files_larger_than_the_write_buffer() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    for version in 1..=100 {
        let change = RecordChange { value: Some(vec![0; 64 << 10].into()), ..put("key", version) };
        engine.apply_with_bulk(&[change], &[0], &[]).unwrap();
        engine.mover().evict_once(0).unwrap();
    }
    assert!(engine.storage().database.property(1, "rocksdb.cur-size-active-mem-table") > 4 << 20);
}

#[test]
fn an_import_that_a_restart_ended_is_merged() {
    let phases = [32, 100].map(|files| Phase::default().next(false, files, Duration::ZERO));
    assert_eq!(phases, [Phase::Idle, Phase::Merging]);
}

#[test]
fn level_0_is_merged_once_after_an_import() {
    let mut phase = Phase::Idle;
    let steps = [(false, 9, 0), (true, 9, 1), (false, 9, 5), (false, 9, 6), (false, 0, 7), (false, 9, 8)];
    let merges = steps.map(|(has_written, files, second)| {
        phase = phase.next(has_written, files, Duration::from_secs(second));
        phase == Phase::Merging
    });
    assert_eq!(merges, [false, false, false, true, false, false]);
}

#[test]
fn the_flushed_files_of_an_import_rarely_cost_a_read_of_another_key() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    let database = &engine.storage().database;
    let change = |number: u32| RecordChange { key: (2 * number).to_be_bytes().to_vec().into(), ..put("", 1) };
    let (bulk, changes): (Vec<_>, Vec<_>) = (0..5000).map(change).enumerate().unzip();
    engine.apply_with_bulk(&changes, &bulk, &[]).unwrap();
    engine.mover().evict_once(0).unwrap();
    database.flush(1).unwrap();
    assert!((0..4000_u32).all(|number| engine.get(&(2 * number + 1).to_be_bytes()).unwrap().is_none()));
    let ruled_out = database.options().get_ticker_count(rocksdb::statistics::Ticker::BloomFilterUseful);
    assert!(ruled_out > 3920, "{ruled_out} of 4000");
}
