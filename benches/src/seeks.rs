//! Seeks after a mass demotion: what it left behind above must not be stepped over again and again.

use std::hint::black_box;

use anyhow::Context as _;
use thermocline_engine::{Cancel, Durability, Engine, KeyRange, MoveRequest, ScanOptions};

use crate::figures::MEMORY;
use crate::load::{Bench, Draw, in_turn, key, milliseconds, value};
use crate::report::Report;
use crate::stores::engine;

/// In a store whose records have all moved to its slowest tier, against one where none has.
pub fn run(bench: &Bench, report: &mut Report) -> anyhow::Result<()> {
    const KEYS: u64 = 200_000;
    const TURN: usize = 2000;
    let value = value(&mut bench.random(), 100);
    let [moved, still] = ["ours", "still"].map(|name| engine(&bench.folder.join(name), MEMORY, 8 << 20));
    let (moved, still) = (moved?, still?);
    for engine in [&moved, &still] {
        (0..KEYS).try_for_each(|number| engine.put(&key(number), &value, Durability::Wal).map(|_| ()))?;
        engine.flush()?;
    }
    let cancel = Cancel::default();
    let all = MoveRequest {
        range: KeyRange::all(),
        to: "cold".to_owned(),
        bytes_per_second: None,
        cancel: &cancel,
        progress: &|_| {},
    };
    anyhow::ensure!(moved.move_range(&all)?.records == KEYS, "not everything moved");
    let seek = |engine: &Engine, draws: &[u64]| {
        milliseconds(|| {
            let snapshot = engine.snapshot()?;
            for number in draws {
                let from = KeyRange::new(key(*number), "").context("a range from a key on")?;
                let options = ScanOptions { limit: Some(1), ..ScanOptions::default() };
                black_box(snapshot.scan(&from, options).next().transpose()?);
            }
            Ok(())
        })
    };
    let draws = bench.draws(Draw::Uniform, KEYS, 50 * TURN)?;
    // Both with their blocks in memory.
    seek(&moved, &draws)?;
    seek(&still, &draws)?;
    let mut pairs = Vec::new();
    for round in 0..bench.rounds {
        for (turn, draws) in draws.as_chunks::<TURN>().0.iter().enumerate() {
            let (after, before) = in_turn(round + turn, || seek(&moved, draws), || seek(&still, draws))?;
            pairs.push((after * 1000.0 / TURN as f64, before * 1000.0 / TURN as f64));
        }
    }
    let name = "seeks after 200,000 records moved to the slowest tier, against before, 100 B, uniform";
    report.pair(name, "us", &pairs, "<= 2 x", |ratio| ratio <= 2.0);
    Ok(())
}
