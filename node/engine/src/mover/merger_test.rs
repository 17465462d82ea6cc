//! Merges of real files, on a clock that the test advances.
#![allow(clippy::unwrap_used)]

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rocksdb::BottommostLevelCompaction;

use super::*;
use crate::mover::race_test::open;
use crate::rocks::{Compactions, Levels};
use crate::{Cancel, Durability, Engine, KeyRange, MoveRequest, ScanOptions, TieredRecord};

/// Moves 24 MB to the slow tier, as overlapping runs that RocksDB itself would not merge.
fn load(engine: &Engine) {
    let levels = Levels { level0_files: 32, base_bytes: 16 << 20, fanout: 10 };
    engine.storage().database.set_compactions(1, Compactions::Batched(levels)).unwrap();
    let (mut random, mut value) = (ChaCha8Rng::seed_from_u64(1), vec![0; 10_000]);
    for step in [1, 15, 16, 17] {
        for key in (0..2000_u32).step_by(step) {
            random.fill_bytes(&mut value);
            engine.put(&key.to_be_bytes(), &value, Durability::Wal).unwrap();
        }
        let (range, to) = (KeyRange::all(), "cold".to_owned());
        let request = MoveRequest { range, to, bytes_per_second: None, cancel: &Cancel::default(), progress: &|_| {} };
        engine.move_range(&request).unwrap();
    }
}

/// Takes a step in each of these seconds. Returns whether the tier became one run.
fn is_merged_within(merger: &mut Merger<'_>, mut seconds: std::ops::Range<u64>, load: impl Fn()) -> bool {
    seconds.any(|second| {
        load();
        merger.step(Duration::from_secs(second)).unwrap();
        merger.mover.storage.environment.clock.sleep(Duration::from_millis(10));
        merger.merges().unwrap().is_empty()
    })
}

#[test]
fn a_bulk_load_ends_as_one_run_with_the_same_records() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    let mut merger = Merger::new(engine.mover(), 1);
    load(&engine);
    let before = engine.logical_hash(&KeyRange::all()).unwrap();
    assert!(!merger.merges().unwrap().is_empty());
    assert!(is_merged_within(&mut merger, 1..6000, || ()));
    assert_eq!(engine.logical_hash(&KeyRange::all()).unwrap(), before);
}

#[test]
fn other_runs_are_merged_only_while_they_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    load(&engine);
    let mut merger = Merger::new(engine.mover(), 1);
    let runs = merger.merges().unwrap();
    for cost in [0, 1 << 30] {
        merger.costs.charge(&runs, cost);
    }
    assert!(!is_merged_within(&mut merger, 1..30, || ()));
    assert_eq!(merger.merges().unwrap(), runs);

    merger.forget();
    let options = ScanOptions { limit: Some(1), ..ScanOptions::default() };
    let scans =
        || (0..20).for_each(|_| assert_eq!(engine.snapshot().unwrap().scan(&KeyRange::all(), options).count(), 1));
    assert!(is_merged_within(&mut merger, 30..6000, scans));
}

#[test]
fn the_fast_tier_is_merged_when_it_idles_after_reads_but_not_after_writes() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    let database = &engine.storage().database;
    let levels = Levels { level0_files: 32, base_bytes: 64 << 20, fanout: 10 };
    database.set_compactions(0, Compactions::Batched(levels)).unwrap();
    let write_every = |step: usize| {
        let (mut random, mut value) = (ChaCha8Rng::seed_from_u64(step as u64), vec![0; 10_000]);
        for key in (0..2000_u32).step_by(step) {
            random.fill_bytes(&mut value);
            engine.put(&key.to_be_bytes(), &value, Durability::Wal).unwrap();
        }
    };
    // A run of 5 MB above one of 20 MB.
    write_every(1);
    database.compact_range(0, &KeyRange::all(), BottommostLevelCompaction::Skip).unwrap();
    write_every(4);
    database.flush(0).unwrap();
    // Enough to pay for a merge in idle time, and too few for one under load.
    let options = ScanOptions { limit: Some(1), ..ScanOptions::default() };
    let scans =
        || (0..1000).for_each(|_| assert_eq!(engine.snapshot().unwrap().scan(&KeyRange::all(), options).count(), 1));

    let mut merger = Merger::new(engine.mover(), 0);
    let mut waits =
        |seconds: std::ops::Range<u64>| !is_merged_within(&mut merger, seconds, || ()) && !merger.is_merging_load;
    assert!(waits(1..40), "without reads");
    scans();
    assert!(waits(40..41), "during reads");
    write_every(40);
    assert!(waits(41..80), "after writes");
    scans();
    assert!(waits(80..110), "within 30 s of the reads");
    assert!(!waits(110..111));
    assert!(is_merged_within(&mut merger, 111..6000, || ()));
}

#[test]
fn the_tiny_files_of_loads_are_merged_with_the_same_records() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), 2);
    for key in 0..200_u8 {
        engine.load(&[TieredRecord::new(vec![key].into(), "value".into(), 20, 0)], 1).unwrap();
    }
    let before = engine.logical_hash(&KeyRange::all()).unwrap();
    let mut merger = Merger::new(engine.mover(), 1);
    assert_eq!([1, 2].map(|second| merger.step(Duration::from_secs(second)).unwrap()), [true, false]);
    assert_eq!(engine.storage().database.last_level_files(1), 200 - 128 + 1);
    assert_eq!(engine.logical_hash(&KeyRange::all()).unwrap(), before);
}
