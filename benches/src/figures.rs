//! The engine results of `docs/reference/benchmarks.md`: puts, cached reads, batches, multi-gets, reads of data larger than memory.

use std::hint::black_box;
use std::path::Path;

use rocksdb::DB;
use thermocline_engine::{Durability, KeyRange, ScanOptions};

use crate::baseline::{rocksdb, rocksdb_with_tickers};
use crate::load::{Bench, Draw, by_threads, in_turn, key, rate, value};
use crate::report::Report;
use crate::stores::engine;
use crate::{batches, reads, seeks};

/// Memory of both sides.
pub const MEMORY: u64 = 512 << 20;

/// The groups of figures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Figure {
    /// Single puts.
    Puts,
    /// Seeks after a mass demotion.
    Seeks,
    /// Hits of the row cache.
    CachedReads,
    /// Scans of cached blocks.
    CachedScans,
    /// Batches and multi-gets.
    Batches,
    /// Reads of more data than memory.
    Reads,
}

/// Measures the figures named; all, if none is.
pub fn run(bench: &Bench, report: &mut Report, only: &[Figure]) -> anyhow::Result<()> {
    let wanted = |figure| only.is_empty() || only.contains(&figure);
    if wanted(Figure::Puts) {
        for values in sizes_and_draws() {
            puts(bench, report, 1, values, "", rocksdb)?;
            puts(bench, report, 1, values, ", raw with tickers too", rocksdb_with_tickers)?;
        }
        // More than there are cores: what batches the writes that wait for each other.
        puts(bench, report, 8, (100, Draw::Uniform), "", rocksdb)?;
    }
    if wanted(Figure::Seeks) {
        seeks::run(bench, report)?;
    }
    if wanted(Figure::CachedReads) {
        for (bytes, draw) in sizes_and_draws() {
            cached_reads(bench, report, bytes, draw)?;
        }
    }
    if wanted(Figure::CachedScans) {
        for bytes in [100, 1000] {
            cached_scans(bench, report, bytes)?;
        }
    }
    if wanted(Figure::Batches) {
        batches::one_large(bench, report)?;
        for (bytes, draw) in sizes_and_draws() {
            batches::of_a_thousand(bench, report, bytes, draw)?;
        }
    }
    if wanted(Figure::Reads) {
        for draw in [Draw::Zipf, Draw::Uniform] {
            reads::larger_than_memory(bench, report, draw)?;
        }
    }
    Ok(())
}

/// The values' bytes, and which keys are drawn.
fn sizes_and_draws() -> impl Iterator<Item = (usize, Draw)> {
    [100, 1000].into_iter().flat_map(|bytes| [(bytes, Draw::Uniform), (bytes, Draw::Zipf)])
}

/// Single puts of random keys, acknowledged from the page cache (`Wal`), by so many threads.
fn puts(
    bench: &Bench,
    report: &mut Report,
    threads: usize,
    (bytes, draw): (usize, Draw),
    against: &str,
    baseline: impl Fn(&Path, u64) -> anyhow::Result<DB>,
) -> anyhow::Result<()> {
    const COUNT: usize = 200_000;
    // Short, so that flushes, compactions and what else runs on the machine fall on both sides alike; longer where each turn starts
    // threads.
    let turn_length = if threads == 1 { 10_000 } else { 20_000 };
    let value = value(&mut bench.random(), bytes);
    let draws = bench.draws(draw, 10_000_000, COUNT)?;
    let mut pairs = Vec::new();
    for round in 0..bench.rounds {
        let engine = engine(&bench.folder.join("ours"), MEMORY, 8 << 20)?;
        let raw = baseline(&bench.folder.join("raw"), MEMORY)?;
        for (turn, draws) in draws.chunks_exact(turn_length).enumerate() {
            let put = |n| Ok(engine.put(&key(n), &value, Durability::Wal).map(|_| ())?);
            let ours = || rate(turn_length, || by_threads(threads, draws, put));
            let put = |n| Ok(raw.put(key(n), &value)?);
            let raw = || rate(turn_length, || by_threads(threads, draws, put));
            pairs.push(in_turn(round + turn, ours, raw)?);
        }
    }
    let by = if threads == 1 { "1 thread".to_owned() } else { format!("{threads} threads") };
    let name = format!("single puts, {bytes} B, {draw}, durability Wal, {by}{against}");
    report.pair(&name, "puts/s", &pairs, ">= 0.95 x", |ratio| ratio >= 0.95);
    Ok(())
}

/// Whole scans of 32 MB of keys and values, which fit the block cache.
fn cached_scans(bench: &Bench, report: &mut Report, bytes: usize) -> anyhow::Result<()> {
    const SCANS_PER_ROUND: usize = 5;
    let (value, record_bytes) = (value(&mut bench.random(), bytes), key(0).len() + bytes);
    let records = 32_000_000 / record_bytes;
    let engine = engine(&bench.folder.join("ours"), MEMORY, 8 << 20)?;
    for number in 0..records as u64 {
        engine.put(&key(number), &value, Durability::Wal)?;
    }
    engine.flush()?;
    let scan = || -> anyhow::Result<()> {
        let (snapshot, mut scanned) = (engine.snapshot()?, 0);
        for record in snapshot.scan(&KeyRange::all(), ScanOptions::default()) {
            black_box(record?);
            scanned += 1;
        }
        anyhow::ensure!(scanned == records, "a scan returned {scanned} of {records} records");
        Ok(())
    };
    scan()?;
    let mut rates = Vec::new();
    for _ in 0..bench.rounds * SCANS_PER_ROUND {
        rates.push(rate(records * record_bytes, scan)? / 1e9);
    }
    let name = format!("scan of cached blocks, {bytes} B, 1 thread");
    report.single(&name, "GB/s", &rates, ">= 2", |gigabytes| gigabytes >= 2.0);
    Ok(())
}

/// The same hot keys again and again: from the row cache, and from RocksDB's block cache.
fn cached_reads(bench: &Bench, report: &mut Report, bytes: usize, draw: Draw) -> anyhow::Result<()> {
    const KEYS: u64 = 50_000;
    const COUNT: usize = 1_000_000;
    let value = value(&mut bench.random(), bytes);
    let draws = bench.draws(draw, KEYS, COUNT)?;
    let engine = engine(&bench.folder.join("ours"), MEMORY, 128 << 20)?;
    let raw = rocksdb(&bench.folder.join("raw"), MEMORY)?;
    for number in 0..KEYS {
        engine.put(&key(number), &value, Durability::Wal)?;
        raw.put(key(number), &value)?;
    }
    // From files, as data of a store is, not from the write buffer.
    engine.flush()?;
    raw.flush()?;
    for number in &draws {
        black_box((engine.get(&key(*number))?, raw.get(key(*number))?));
    }
    let mut pairs = Vec::new();
    for _ in 0..bench.rounds {
        // In turns: what else runs on the machine then spoils some pairs, not all. Each asks for every key several times, or it
        // would measure how the processor's caches are filled again after the other side's turn.
        for turn in draws.as_chunks::<{ 5 * KEYS as usize }>().0 {
            let keys: Vec<[u8; 16]> = turn.iter().map(|n| key(*n)).collect();
            let ours = rate(keys.len(), || {
                Ok(keys.iter().try_for_each(|key| engine.get(key).map(|r| drop(black_box(r))))?)
            })?;
            let cached =
                rate(keys.len(), || Ok(keys.iter().try_for_each(|key| raw.get(key).map(|r| drop(black_box(r))))?))?;
            pairs.push((ours, cached));
        }
    }
    let stats = engine.stats();
    anyhow::ensure!(stats.row_cache_hits > stats.row_cache_misses, "the row cache did not answer");
    let name = format!("row-cache hit against a RocksDB cached get, {bytes} B, {draw}, 1 thread");
    report.pair(&name, "reads/s", &pairs, ">= 15 x", |ratio| ratio >= 15.0);
    Ok(())
}
