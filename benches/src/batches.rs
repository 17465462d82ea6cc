//! Large batches, many batches, and multi-gets of what they wrote.

use std::hint::black_box;
use std::time::Duration;

use rocksdb::{DB, WriteBatch};
use thermocline_engine::{Batch, Durability, Engine};

use crate::baseline::rocksdb;
use crate::figures::MEMORY;
use crate::load::{Bench, Draw, in_turn, key, milliseconds, rate, value};
use crate::report::{Report, median_of_ours};
use crate::stores::engine;

/// Records of a batch, and keys of a multi-get.
const GROUP: usize = 1000;

/// One batch of 100,000 records.
pub fn one_large(bench: &Bench, report: &mut Report) -> anyhow::Result<()> {
    const LARGE: u64 = 100_000;
    let value = value(&mut bench.random(), 100);
    let mut pairs = Vec::new();
    for _ in 0..bench.rounds {
        let engine = engine(&bench.folder.join("ours"), MEMORY, 8 << 20)?;
        let mut batch = Batch::with_capacity(LARGE as usize);
        for number in 0..LARGE {
            batch.put(key(number).to_vec(), value.clone())?;
        }
        let ours = milliseconds(|| Ok(engine.write(&batch, &[], Durability::Wal).map(|_| ())?))?;
        let raw = rocksdb(&bench.folder.join("raw"), MEMORY)?;
        let mut plain = WriteBatch::default();
        for number in 0..LARGE {
            plain.put(key(number), &value);
        }
        pairs.push((ours, milliseconds(|| Ok(raw.write(&plain)?))?));
    }
    let ours = median_of_ours(&pairs);
    report.pair("one batch of 100,000 records, 100 B, Wal", "ms", &pairs, "< 500 ms", |_| ours < 500.0);
    Ok(())
}

/// Batches of a thousand records one after another, then multi-gets of as many keys.
pub fn of_a_thousand(bench: &Bench, report: &mut Report, bytes: usize, draw: Draw) -> anyhow::Result<()> {
    let value = value(&mut bench.random(), bytes);
    // Fewer where they are large.
    let draws = bench.draws(draw, 10_000_000, 500_000 / (bytes / 100).min(5))?;
    let (mut written, mut read) = (Vec::new(), Vec::new());
    for _ in 0..bench.rounds {
        let engine = engine(&bench.folder.join("ours"), MEMORY, 8 << 20)?;
        let raw = rocksdb(&bench.folder.join("raw"), MEMORY)?;
        let ours = rate(draws.len(), || write_in_groups(&engine, &draws, &value))?;
        let theirs = rate(draws.len(), || {
            for group in draws.chunks(GROUP) {
                let mut batch = WriteBatch::default();
                for number in group {
                    batch.put(key(*number), &value);
                }
                raw.write(&batch)?;
            }
            Ok(())
        })?;
        written.push((ours, theirs));
        // Flushes and compactions of what was just written would be measured instead.
        engine.flush()?;
        raw.flush()?;
        std::thread::sleep(Duration::from_secs(2));
        read.extend(multi_gets(&engine, &raw, &draws)?);
    }
    let ours = median_of_ours(&written);
    let name = format!("batches of {GROUP}, {bytes} B, {draw}, Wal, 1 thread");
    report.pair(&name, "records/s", &written, ">= 200K/s", |_| ours >= 200_000.0);
    let ours = median_of_ours(&read);
    let name = format!("multi_get of {GROUP} keys, {bytes} B, {draw}, blocks in memory");
    report.pair(&name, "ms", &read, "<= 2 ms", |_| ours <= 2.0);
    Ok(())
}

fn write_in_groups(engine: &Engine, draws: &[u64], value: &[u8]) -> anyhow::Result<()> {
    let value = bytes::Bytes::copy_from_slice(value);
    for group in draws.chunks(GROUP) {
        let mut batch = Batch::with_capacity(group.len());
        for number in group {
            batch.put(key(*number).to_vec(), value.clone())?;
        }
        engine.write(&batch, &[], Durability::Wal)?;
    }
    Ok(())
}

/// Milliseconds a call, in turns. The first half of the draws brings both block caches to where a store that runs has them;
/// the row cache holds a tenth of the keys at most.
fn multi_gets(engine: &Engine, raw: &DB, draws: &[u64]) -> anyhow::Result<Vec<(f64, f64)>> {
    const TURN: usize = 10;
    let calls: Vec<Vec<[u8; 16]>> =
        draws.as_chunks::<GROUP>().0.iter().map(|call| call.iter().map(|n| key(*n)).collect()).collect();
    let ours = |calls: &[Vec<[u8; 16]>]| {
        milliseconds(|| Ok(calls.iter().try_for_each(|keys| engine.multi_get(keys).map(|r| drop(black_box(r))))?))
    };
    let theirs = |calls: &[Vec<[u8; 16]>]| {
        milliseconds(|| {
            calls.iter().for_each(|keys| drop(black_box(raw.multi_get(keys))));
            Ok(())
        })
    };
    let (first, measured) = calls.split_at(calls.len() / 2);
    ours(first)?;
    theirs(first)?;
    let turns = measured.as_chunks::<TURN>().0.iter().enumerate();
    let pairs = turns.map(|(turn, calls)| in_turn(turn, || ours(calls), || theirs(calls)));
    pairs.map(|pair| pair.map(|(ours, theirs)| (ours / TURN as f64, theirs / TURN as f64))).collect()
}
