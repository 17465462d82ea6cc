//! A held snapshot reads the same records before, during and after its spills.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use super::*;
use crate::mover::race_test::{move_all, open};
use crate::{Durability, Effort, Engine, EngineError};

const KEYS: u32 = 300;

fn key(number: u32) -> Vec<u8> {
    format!("k{number:03}").into_bytes()
}

fn range(start: u32, end: u32) -> KeyRange {
    KeyRange::new(key(start), key(end)).unwrap()
}

/// Each tier shadows and deletes some keys of the slower ones. The slowest takes several steps to spill.
fn layered(directory: &Path) -> Engine {
    let engine = open(directory, 3);
    for (tier, step) in [("cold", 1), ("warm", 2), ("hot", 3)] {
        for number in (0..KEYS).step_by(step) {
            engine.put(&key(number), tier.repeat(8000).as_bytes(), Durability::Wal).unwrap();
        }
        (1..KEYS).step_by(step + 10).for_each(|number| _ = engine.delete(&key(number), Durability::Wal).unwrap());
        if tier != "hot" {
            move_all(&engine, tier);
        }
    }
    engine
}

fn replace_all(engine: &Engine) {
    engine.wipe(&engine.lease_range(&KeyRange::all()).unwrap()).unwrap();
    (0..KEYS).for_each(|number| _ = engine.put(&key(number), b"later", Durability::Wal).unwrap());
    move_all(engine, "cold");
}

#[test]
fn interleaved_scans_pages_and_hashes_are_unchanged_by_each_spill() {
    let directory = tempfile::tempdir().unwrap();
    let engine = layered(directory.path());
    let snapshot = engine.hold_snapshot().unwrap().confine(range(10, 290));
    let scan = |(part, reverse): (KeyRange, bool)| {
        let scan = snapshot.peek_scan(&part, ScanOptions { reverse, ..ScanOptions::default() });
        scan.map(|found| found.map(|(key, record)| (key, record.version)).unwrap())
    };
    let parts = [(range(0, 300), false), (range(0, 300), true), (range(60, 210), false), (range(60, 210), true)];
    let expected = parts.clone().map(|part| scan(part).collect::<Vec<_>>());
    let ranks = || snapshot.page(&key(100), usize::MAX).unwrap().records.into_iter().map(|record| record.rank);
    let (hash, expected_ranks) = (engine.logical_hash(&range(10, 290)).unwrap(), ranks().collect::<Vec<_>>());

    let mut scans = parts.clone().map(|part| (scan(part), Vec::new()));
    for tier in 0..3 {
        scans.iter_mut().for_each(|(scan, seen)| seen.extend(scan.take(20)));
        assert!(snapshot.held.spill(tier));
        assert!(!engine.storage().database.has_snapshot_from(u64::MAX));
        replace_all(&engine);
        assert_eq!(snapshot.logical_hash(Effort::Full).unwrap(), hash);
        assert_eq!(ranks().collect::<Vec<_>>(), expected_ranks);
        assert_eq!(parts.clone().map(|part| scan(part).collect::<Vec<_>>()), expected);
    }
    assert_eq!(scans.map(|(scan, seen)| seen.into_iter().chain(scan).collect::<Vec<_>>()), expected);
}

#[test]
fn the_spill_files_of_an_empty_range_are_deleted_after_their_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(directory.path(), 2);
    let files = || {
        engine.reader().held_snapshots.delete_unused_files();
        std::fs::read_dir(directory.path().join("cold/incoming")).unwrap().count()
    };
    let snapshot = engine.hold_snapshot().unwrap().confine(KeyRange::all());
    assert!(snapshot.held.spill(0) && snapshot.held.spill(1));
    assert_eq!((files(), snapshot.logical_hash(Effort::Full).unwrap().records), (2, 0));
    drop(snapshot);
    assert_eq!(files(), 0);
}

#[test]
fn a_snapshot_survives_a_spill_without_room_and_fails_once_it_has_expired() {
    let directory = tempfile::tempdir().unwrap();
    let engine = layered(directory.path());
    let snapshot = engine.hold_snapshot().unwrap().confine(KeyRange::all());
    engine.storage().space.set_reserve(2, u64::MAX);
    assert!(!snapshot.held.spill(0));
    assert_eq!(snapshot.logical_hash(Effort::Full).unwrap(), engine.logical_hash(&KeyRange::all()).unwrap());
    snapshot.held.view.lock().expire();
    assert!(matches!(snapshot.logical_hash(Effort::Full), Err(EngineError::ScanExpired)));
}

#[test]
fn key_eviction_ends_only_the_snapshots_of_clients_that_cannot_be_spilled() {
    let directory = tempfile::tempdir().unwrap();
    let engine = layered(directory.path());
    let hold = || engine.hold_snapshot().unwrap().confine(KeyRange::all());
    let spilled = hold();
    engine.detach_snapshots();
    engine.storage().space.set_reserve(2, u64::MAX);
    let (client, replica) = (hold(), hold().with_lost_ranges());
    engine.expire_undetachable_snapshots();
    assert_eq!([&spilled, &client, &replica].map(|one| one.logical_hash(Effort::Full).is_ok()), [true, false, true]);
    drop(replica);
    assert!(!engine.has_snapshot_before(u64::MAX));
}
