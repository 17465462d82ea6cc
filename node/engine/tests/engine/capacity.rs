//! Stores with more table files than stay open. `make bench-capacity` runs the ignored measurements.
#![allow(clippy::disallowed_methods)] // measures real time

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rocksdb::{BlockBasedOptions, BottommostLevelCompaction, CompactOptions, DB, DBPath, Options};
use thermocline_engine::*;

use crate::support::sized::{MIB, VALUE_BYTES, hashed, value_of};
use crate::support::{self, EndOnPanic, nap, put};

fn options(directory: &Path, medium: Medium, open_files: u32) -> EngineOptions {
    let tier = |name: &str, rank, medium, bytes| {
        let mut tier = TierSpec::new(name, rank, medium, directory.join(name), bytes);
        (tier.profile.open_files, tier.settings.reserve_bytes) = (open_files / 2, MIB);
        tier
    };
    let tiers = vec![tier("hot", 0, Medium::Nvme, 64 * MIB), tier("cold", 20, medium, 8192 * MIB)];
    EngineOptions { root: Some(directory.join("root")), ..EngineOptions::new(tiers, 128 * MIB) }
}

fn open(options: &EngineOptions) -> Engine {
    Engine::open(options.clone(), Environment::system(7)).unwrap()
}

/// Creates a store with these records in its slow tier.
fn create(options: &EngineOptions, records: u64, value_bytes: usize) {
    let (engine, mut keys) = (open(options), (0..records).map(|number| (hashed(number), number)).collect::<Vec<_>>());
    keys.sort_unstable();
    let record = |(key, number): &(Vec<u8>, u64)| {
        TieredRecord::new(key.clone().into(), value_of(*number)[..value_bytes].to_vec().into(), 20, 0)
    };
    for chunk in keys.chunks(1 << 16) {
        engine.load(&chunk.iter().map(record).collect::<Vec<_>>(), 1).unwrap();
    }
    engine.close().unwrap();
}

/// Opens a store of [`create`] with plain RocksDB. Returns the name of the slow tier's column family too.
fn open_raw(directory: &Path, mut tier: Options) -> (DB, String) {
    let (mut options, path) = (Options::default(), directory.join("root/db"));
    options.set_wal_dir(directory.join("root/wal"));
    options.set_max_open_files(64);
    tier.set_cf_paths(&[DBPath::new(directory.join("cold/data"), u64::MAX).unwrap()]);
    let names = DB::list_cf(&options, &path).unwrap();
    let cold = names.last().unwrap().clone();
    let families = names.iter().map(|name| (name, if *name == cold { tier.clone() } else { Options::default() }));
    (DB::open_cf_with_opts(&options, path, families).unwrap(), cold)
}

/// A store whose slow tier has about so many files. The engine itself writes none that small.
fn fragmented(directory: &Path, records: u64, files: u64, open_files: u32) -> Engine {
    let options = options(directory, Medium::Ssd, open_files);
    create(&options, records, VALUE_BYTES);
    let (mut tier, mut table) = (Options::default(), BlockBasedOptions::default());
    table.set_bloom_filter(8.0, false);
    table.set_block_size(VALUE_BYTES);
    tier.set_block_based_table_factory(&table);
    // A file ends one block after it has reached its target.
    tier.set_target_file_size_base((records / files - 1) * VALUE_BYTES as u64);
    let (database, cold) = open_raw(directory, tier);
    let mut rewrite = CompactOptions::default();
    rewrite.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    database.compact_range_cf_opt(database.cf_handle(&cold).unwrap(), None::<&[u8]>, None::<&[u8]>, &rewrite);
    drop(database);
    let engine = open(&options);
    assert!(slow_files(&engine) >= files, "{} files", slow_files(&engine));
    engine
}

fn slow_files(engine: &Engine) -> u64 {
    engine.lsm_stats()[1].files_per_level.iter().sum()
}

/// The read system calls of `thread-self` or `self` during `work`, including those that the page cache serves.
fn reads(of: &str, work: impl FnOnce()) -> u64 {
    let count = || {
        let mut buffer = [0; 512];
        let length = File::open(format!("/proc/{of}/io")).unwrap().read(&mut buffer).unwrap();
        let mut lines = str::from_utf8(&buffer[..length]).unwrap().lines();
        lines.find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse::<u64>().unwrap()
    };
    let before = count();
    work();
    count() - before - 1
}

fn status(engine: &Engine) {
    assert!(engine.stats().tiers[1].keys > 0 && slow_files(engine) > 0);
}

/// Sizes 100 shards, as a node does.
fn size_shards(engine: &Engine) -> u64 {
    let bound = |shard: u64| format!("user{:020}", u64::MAX / 100 * shard);
    let shards = (0..100).map(|shard| KeyRange::new(bound(shard), bound(shard + 1)).unwrap());
    shards.map(|shard| engine.range_size(&shard).unwrap().bytes()).sum()
}

#[test]
fn status_and_repeated_shard_sizing_read_no_device() {
    let directory = tempfile::tempdir().unwrap();
    let engine = fragmented(directory.path(), 1600, 200, 64);
    put(&engine, b"flushed", b"value");
    engine.flush().unwrap();
    put(&engine, b"in the memtable", b"value");
    assert_eq!(reads("thread-self", || status(&engine)), 0);
    assert!(reads("thread-self", || assert!(size_shards(&engine) > MIB)) > 0);
    assert_eq!(reads("thread-self", || assert!(size_shards(&engine) > MIB)), 0);

    support::move_all(&engine, "cold");
    engine.delete_range(&KeyRange::all()).unwrap();
    engine.reclaim().unwrap();
    support::eventually("the cached sizes expire", || size_shards(&engine) < MIB / 4);
}

#[test]
fn status_does_not_search_deleted_records_again() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&EngineOptions { background_moves: false, ..options(directory.path(), Medium::Ssd, 64) });
    put(&engine, b"moved", b"value");
    engine.flush().unwrap();
    support::move_all(&engine, "cold");
    support::eventually("a status call reads nothing", || reads("thread-self", || drop(engine.stats())) == 0);
    assert_eq!(engine.stats().tiers[0].keys, 0);
    put(&engine, b"new", b"value");
    assert!(engine.stats().tiers[0].keys > 0);
}

/// Polls like a node's controller, for 4 s.
fn poll(engine: &Engine) {
    size_shards(engine);
    for _ in 0..8 {
        status(engine);
        nap(Duration::from_millis(500));
    }
}

/// Writes a second, and the p99 of concurrent hot reads. The small files stay, because the keys lie apart from them and
/// the slow tier remains under 256 MiB, from which size the engine merges them.
fn load(engine: &Engine) -> (f64, Duration) {
    const WRITES: u32 = 1_000_000;
    const WRITTEN_VALUE_BYTES: usize = 100;
    let key = |number: u32| [b"w", &hashed(number.into())[..]].concat();
    (0..1000).for_each(|number| _ = put(engine, &key(number), &value_of(0)));
    let is_running = AtomicBool::new(true);
    let rounds = || (0..).take_while(|_| is_running.load(Ordering::Relaxed));
    let read = |round: u32| {
        nap(Duration::from_micros(100));
        let (key, started) = (key(round % 1000), Instant::now());
        // A snapshot takes RocksDB's mutex, and bypasses the row cache. The plain read keeps the key hot.
        assert!(engine.get(&key).unwrap().is_some() && engine.snapshot().unwrap().get(&key).unwrap().is_some());
        started.elapsed()
    };
    std::thread::scope(|scope| {
        let _end = EndOnPanic(&is_running);
        scope.spawn(|| rounds().for_each(|_| poll(engine)));
        let (reader, started) = (scope.spawn(|| rounds().map(read).collect::<Vec<_>>()), Instant::now());
        (1000..1000 + WRITES)
            .for_each(|number| _ = put(engine, &key(number), &value_of(number.into())[..WRITTEN_VALUE_BYTES]));
        let rate = f64::from(WRITES) / started.elapsed().as_secs_f64();
        is_running.store(false, Ordering::Relaxed);
        let mut latencies = reader.join().unwrap();
        latencies.sort_unstable();
        (rate, latencies[latencies.len() * 99 / 100])
    })
}

#[suite::manual]
#[test]
fn many_files() {
    println!("\n| files | reads for a status call | reads in 12 s idle | writes/s | hot-read p99 |");
    let [few, many] = [2_000, 20_000].map(|files| {
        let directory = tempfile::tempdir().unwrap();
        let engine = fragmented(directory.path(), 80_000, files, 1000);
        let (files, for_status) = (slow_files(&engine), reads("thread-self", || status(&engine)));
        // Outlasts the reclaim pass that follows opening.
        (0..2).for_each(|_| poll(&engine));
        let idle = reads("self", || (0..3).for_each(|_| poll(&engine)));
        let (rate, p99) = load(&engine);
        println!("| {files} | {for_status} | {idle} | {rate:.0} | {p99:.0?} |");
        assert!(slow_files(&engine) >= files * 9 / 10, "compactions merged the small files");
        (rate, p99, for_status + idle)
    });
    let (writes, hot_reads) = (few.0 / many.0, many.1.div_duration_f64(few.1));
    println!("slowdown with 20,000 files: writes {writes:.2}, hot-read p99 {hot_reads:.2}");
    assert_eq!([few.2, many.2], [0, 0], "reads for a status call and while idle");
}

#[suite::manual]
#[test]
fn metadata_per_record() {
    const RECORDS: u64 = 1 << 17;
    println!("\n| medium | value | index B/record | filter B/record | GiB per TiB of keys and values |");
    for medium in [Medium::Nvme, Medium::Ssd, Medium::Hdd] {
        for value_bytes in [100, VALUE_BYTES] {
            let directory = tempfile::tempdir().unwrap();
            create(&options(directory.path(), medium, 64), RECORDS, value_bytes);
            let (database, cold) = open_raw(directory.path(), Options::default());
            let cold = database.cf_handle(&cold).unwrap();
            let totals = database.property_value_cf(cold, "rocksdb.aggregated-table-properties").unwrap().unwrap();
            let [index, filter] = ["index block size", "filter block size"].map(|name| {
                let field = totals.split("; ").find(|field| field.starts_with(name)).unwrap();
                field.rsplit('=').next().unwrap().parse::<f64>().unwrap() / RECORDS as f64
            });
            let per_tib = (index + filter) * 1024.0 / (hashed(0).len() + value_bytes) as f64;
            println!("| {medium:?} | {value_bytes} B | {index:.2} | {filter:.2} | {per_tib:.1} |");
        }
    }
}
