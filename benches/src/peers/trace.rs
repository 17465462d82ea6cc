//! The part `trace`: both systems replay a real trace, with each kind of device holding the bulk of the data.

use std::time::Duration;

use anyhow::ensure;

use super::generator::Sample;
use super::harness::{FILL_TIMEOUT, Harness, order, pairs};
use super::settings::{ADDRESSES, Settings};
use super::system::{Sizes, System};
use super::workload::{Command, KEY_BYTES, Keys, Load, VALUE_BYTES};
use crate::tiers::devices::{Device, Profile, Speed};
use crate::tiers::trace::Trace;

const SETTLE_LIMIT: Duration = Duration::from_secs(45);
/// The slow devices, each with the reads of a slice for every second of `--seconds`.
const DEVICES: [(&str, Speed, usize); 3] =
    [("NVMe", Speed::NVME, 20_000), ("SSD", Speed::SSD, 20_000), ("HDD", Profile::Hdd.speed(Device::Slow), 400)];

/// A trace, and the value size at which its keys make up the whole data set. Smaller values would fit in the caches.
pub struct Replay {
    trace: Trace,
    value_bytes: usize,
}

impl Replay {
    pub fn read(settings: &Settings, rounds: usize) -> anyhow::Result<Option<Self>> {
        let Some(path) = &settings.trace else { return Ok(None) };
        let trace = Trace::read(path)?;
        let value_bytes = ((settings.data_bytes() / trace.records) as usize).saturating_sub(KEY_BYTES);
        ensure!(
            (100..=65_536).contains(&value_bytes),
            "the {} keys of {} would have values of {value_bytes} B; set --records so that they have 100 B to 64 KiB",
            trace.records,
            path.display()
        );
        ensure!(trace.reads.len() >= 1000 * rounds, "{} needs at least 1000 reads for each round", path.display());
        Ok(Some(Self { trace, value_bytes }))
    }
}

/// Replays a trace on new systems that hold only its keys. Its first half is the warm-up.
pub async fn run(harness: &mut Harness<'_>, replay: &Replay) -> anyhow::Result<()> {
    let Replay { trace, value_bytes } = replay;
    let (records, rounds) = (trace.records, harness.bench.rounds);
    eprintln!("trace: {} reads of {records} records of {value_bytes} B", trace.reads.len());
    // The fill order must not predict the order of first reads. A prime factor makes this a permutation.
    harness.generator.trace = trace.reads.iter().map(|read| u64::from(*read) * 2_654_435_761 % records).collect();
    harness.generator.values.bytes = *value_bytes;
    let ours = harness.start_cluster(ADDRESSES[0], Sizes { records, ..harness.settings.sizes() }).await?;
    let kvrocks = harness.start_kvrocks(records).await?;
    let systems = [&ours, &kvrocks];
    futures::future::try_join_all(systems.map(|system| harness.fill(system))).await?;
    harness.await_splits(&ours).await?;

    let (half, mut end) = (trace.reads.len() / 2, 0);
    let mut next = |reads: usize| {
        end += reads;
        Load::new(Command::Get, Keys::Trace { start: end - reads, end })
    };
    let warm_up = next(half);
    for system in systems {
        harness.generator.run(system, warm_up, FILL_TIMEOUT).await?;
    }
    let (seconds, most) = (harness.settings.length().as_secs() as usize, half / rounds / DEVICES.len());
    let mut samples: [[Vec<Sample>; 2]; DEVICES.len()] = Default::default();
    for round in 0..rounds {
        for ((_, speed, reads), sides) in DEVICES.into_iter().zip(&mut samples) {
            let slice = next(most.min(seconds * reads));
            for side in order(round, systems.len()) {
                sides[side].push(measure(harness, systems[side], speed, slice).await?);
            }
        }
    }
    for ((device, ..), [ours, theirs]) in DEVICES.into_iter().zip(&samples) {
        let name = format!("real trace on {device}");
        harness.report_comparison(&name, ours, theirs, ("", 0.0));
        let (p99, reads) =
            (pairs(ours, theirs, |sample| sample.p99_ms), pairs(ours, theirs, |sample| sample.slow_reads));
        harness.report.pair(&format!("{name}: p99"), "ms", &p99, "", |_| true);
        harness.report.pair(&format!("{name}: slow device"), "reads/op", &reads, "", |_| true);
    }
    harness.generator.values.bytes = VALUE_BYTES;
    harness.report_cluster("after the trace", &ours).await
}

async fn measure(harness: &Harness<'_>, system: &System, slow: Speed, slice: Load) -> anyhow::Result<Sample> {
    system.set_slow_device(slow)?;
    let sample = harness.generator.run(system, slice, FILL_TIMEOUT).await?;
    system.set_slow_device(Speed::NVME)?;
    // Compactions and promotions would take CPU time from the next side.
    if !system.settle(Duration::from_millis(250), SETTLE_LIMIT).await? {
        eprintln!("{} still writes after {SETTLE_LIMIT:?}, which slows the next run", system.name);
    }
    Ok(sample)
}
