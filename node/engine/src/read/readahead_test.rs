//! How many bytes of files reads fetch, by RocksDB's own count.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rocksdb::statistics::Ticker;

use super::scan::Reach;
use crate::heat::PrefetchChoice;
use crate::rocks::Compactions;
use crate::{
    Cancel, Durability, Engine, EngineOptions, Environment, KeyRange, Medium, MoveRequest, ScanOptions, TierSpec,
};

const RECORDS: u32 = 6000;
/// Some blocks of 64 KiB, with what opening a file costs.
const FEW_BLOCKS: u64 = 512 << 10;

fn key(i: u32) -> Vec<u8> {
    format!("key{i:05}").into_bytes()
}

/// A store with 6 MB in files of its slowest tier, opened anew so that nothing is cached.
fn open(folder: &Path) -> Engine {
    let open = || {
        let tier = |name: &str, rank, medium| TierSpec::new(name, rank, medium, folder.join(name), 1 << 30);
        let tiers = vec![tier("hot", 0, Medium::Nvme), tier("cold", 20, Medium::Hdd)];
        let mut options = EngineOptions::new(tiers, 64 << 20);
        options.background_moves = false;
        Engine::open(options, Environment::system(7)).unwrap()
    };
    let engine = open();
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for i in 0..RECORDS {
        let mut value = [0; 1000];
        random.fill_bytes(&mut value);
        engine.put(&key(i), &value, Durability::Wal).unwrap();
    }
    let (range, to) = (KeyRange::all(), "cold".to_owned());
    let (cancel, progress) = (&Cancel::default(), &|_| {});
    engine.move_range(&MoveRequest { range, to, bytes_per_second: None, cancel, progress }).unwrap();
    // The count is of all threads: leave nothing for a compaction to read.
    for tier in 0..2 {
        engine.storage().compact(tier, &KeyRange::all()).unwrap();
    }
    engine.close().unwrap();
    let engine = open();
    let files = engine.storage().database.raw().live_files().unwrap();
    let tiers = files.iter().filter(|file| file.column_family_name.starts_with("tier-"));
    assert!(tiers.clone().all(|file| file.level > 0) && tiers.count() > 0, "{files:?}");
    engine
}

/// What it reads: bytes, and how many of them ahead of what was asked for.
fn reads(engine: &Engine, read: impl FnOnce()) -> (u64, u64) {
    let count = |ticker| engine.storage().database.options().get_ticker_count(ticker);
    let bytes = || count(Ticker::LastLevelReadBytes) + count(Ticker::NonLastLevelReadBytes);
    let before = (bytes(), count(Ticker::PrefetchBytes));
    read();
    (bytes() - before.0, count(Ticker::PrefetchBytes) - before.1)
}

#[test]
fn a_short_scan_of_the_slowest_tier_reads_a_few_blocks() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path());
    for reverse in [false, true] {
        let options = ScanOptions { limit: Some(10), reverse, ..ScanOptions::default() };
        let range = KeyRange::new(key(1000), key(5000)).unwrap();
        let (bytes, _) = reads(&engine, || {
            assert_eq!(engine.snapshot().unwrap().scan(&range, options).filter(Result::is_ok).count(), 10);
        });
        assert!(bytes > 0 && bytes < FEW_BLOCKS, "{bytes} bytes for 10 records");
    }
}

#[test]
fn fetching_ahead_of_a_reader_reads_a_few_blocks() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path());
    let (bytes, _) = reads(&engine, || {
        engine.reader().fetch(&PrefetchChoice::Following { after: key(1000), count: 8, skip: 0 }).unwrap();
    });
    assert!(engine.get_cached(&key(1008)).is_some());
    assert!(bytes > 0 && bytes < FEW_BLOCKS, "{bytes} bytes for 8 records");
}

#[test]
fn what_reads_a_whole_range_reads_far_ahead_in_it() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path());
    let (bytes, ahead) = reads(&engine, || {
        assert_eq!(engine.logical_hash(&KeyRange::all()).unwrap().records, u64::from(RECORDS));
    });
    assert!(bytes > 6_000_000 && bytes < 12_000_000, "{bytes} bytes for 6 MB");
    assert!(ahead > 1 << 20, "{ahead} bytes ahead");
}

#[test]
fn the_readahead_of_many_files_takes_a_small_part_of_the_memory() {
    let folder = tempfile::tempdir().unwrap();
    let engine = crate::mover::race_test::open(folder.path(), 2);
    let database = &engine.storage().database;
    database.set_compactions(1, Compactions::Manual).unwrap();
    let (mut random, mut value) = (ChaCha8Rng::seed_from_u64(1), vec![0; 10_000]);
    for file in 0..8 {
        for i in (file..1600).step_by(8) {
            random.fill_bytes(&mut value);
            engine.put(&key(i), &value, Durability::Wal).unwrap();
        }
        let (range, to) = (KeyRange::all(), "cold".to_owned());
        let (cancel, progress) = (&Cancel::default(), &|_| {});
        engine.move_range(&MoveRequest { range, to, bytes_per_second: None, cancel, progress }).unwrap();
    }
    assert!(database.level0_files(1) >= 7);
    let snapshot = engine.snapshot().unwrap();
    let (bytes, _) = reads(&engine, || {
        let mut merge = snapshot.merge(&KeyRange::all(), false, Reach::Whole);
        // Past the first block of each file, which may be cached.
        assert!((0..100).all(|_| matches!(merge.next(true), Ok(Some(_)))));
    });
    assert!((2 << 20..8 << 20).contains(&bytes), "{bytes} bytes for 1 MB, with 64 MiB of memory");
}

#[test]
fn only_a_short_scan_is_repeated_from_the_cache() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path());
    let is_cached = [100, 500].map(|limit| {
        let options = ScanOptions { limit: Some(limit), ..ScanOptions::default() };
        let scan = || assert_eq!(engine.snapshot().unwrap().scan(&KeyRange::all(), options).count() as u64, limit);
        scan();
        reads(&engine, scan).0 == 0
    });
    assert_eq!(is_cached, [true, false]);
}

#[test]
fn an_incoming_record_counts_as_an_overwrite_only_if_a_cached_filter_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path());
    let database = &engine.storage().database;
    let percent_after = |key: &[u8]| {
        database.sample_incoming(1, &crate::format::keys::encode(key));
        (database.overwrite_share(1) * 100.0) as u32
    };
    assert_eq!([percent_after(b"outside all files"), percent_after(b"key03000 is new")], [0, 0]);
    engine.get(&key(3000)).unwrap().unwrap();
    assert!(percent_after(&key(3000)) > 0);
}
