//! The README's comparison: both systems under each load, with each kind of device holding the bulk of the data.

use std::time::Duration;

use anyhow::ensure;

use super::generator::Sample;
use super::harness::{FILL_TIMEOUT, Harness, order, pairs};
use super::settings::{ADDRESSES, Settings};
use super::system::{Sizes, Stored, System};
use super::workload::{Command, KEY_BYTES, Keys, Load, VALUE_BYTES};
use crate::report::median;
use crate::tiers::dataset::MIB;
use crate::tiers::devices::{Device, Profile, Speed};
use crate::tiers::trace::Trace;

const NO_GOAL: (&str, f64) = ("", 0.0);
const SETTLE_LIMIT: Duration = Duration::from_secs(45);

/// The device of Thermocline's slow tier, and of all files of Kvrocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Medium {
    Nvme,
    Ssd,
    Hdd,
}

impl Medium {
    const ALL: [Self; 3] = [Self::Nvme, Self::Ssd, Self::Hdd];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Nvme => "NVMe",
            Self::Ssd => "SSD",
            Self::Hdd => "HDD",
        }
    }

    const fn speed(self) -> Speed {
        match self {
            Self::Nvme => Speed::NVME,
            Self::Ssd => Speed::SSD,
            Self::Hdd => Profile::Hdd.speed(Device::Slow),
        }
    }

    const fn dollars_per_terabyte(self) -> f64 {
        match self {
            Self::Nvme => 300.0,
            Self::Ssd => 100.0,
            Self::Hdd => 20.0,
        }
    }

    /// Dollars per TB of data.
    fn cost(self, stored: Stored, data_bytes: u64) -> f64 {
        let fast = (stored.fast + stored.fast_logs) as f64 * Self::Nvme.dollars_per_terabyte();
        (fast + (stored.slow + stored.slow_logs) as f64 * self.dollars_per_terabyte()) / data_bytes as f64
    }
}

/// For each medium, the value of Thermocline and that of Kvrocks.
pub type Grid<T> = [[T; 2]; 3];

/// What the chart shows.
#[derive(Default)]
pub struct Headline {
    /// The median operations per second under each load.
    pub rates: Vec<(&'static str, Grid<f64>)>,
    /// Dollars per TB of data and copy.
    pub costs: Grid<f64>,
}

impl Headline {
    /// The loads that add no records. `systems` are Thermocline and Kvrocks.
    pub async fn reads(&mut self, harness: &mut Harness<'_>, systems: [&System; 2]) -> anyhow::Result<()> {
        let (rounds, length) = (harness.bench.rounds, harness.settings.length());
        set_medium(systems, Medium::Nvme)?;
        for (name, load) in [
            ("hotspot", Load::new(Command::Get, Keys::Hotspot)),
            ("mixed", Load::new(Command::Mixed, Keys::Hotspot)),
            ("uniform", Load::new(Command::Get, Keys::Uniform)),
        ] {
            if load.command == Command::Get {
                for system in systems {
                    harness.warm_up(system, load).await?;
                }
            }
            let samples = measure(harness, systems, rounds, length, |_| load).await?;
            self.report(harness, name, &samples);
        }
        self.report_storage(harness, [systems[0].stored()?, systems[1].stored()?]);
        Ok(())
    }

    /// One long round, because write buffers would absorb short ones.
    pub async fn writes(&mut self, harness: &mut Harness<'_>, systems: [&System; 2]) -> anyhow::Result<()> {
        let load = Load::new(Command::Set, Keys::New);
        let samples = measure(harness, systems, 1, 5 * harness.settings.length(), |_| load).await?;
        self.report(harness, "writes", &samples);
        Ok(())
    }

    /// Replays a trace on new systems that hold only its keys. Its first half is the warm-up.
    pub async fn replay(&mut self, harness: &mut Harness<'_>, replay: &Replay) -> anyhow::Result<()> {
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
        let (seconds, most) = (harness.settings.length().as_secs() as usize, half / rounds / Medium::ALL.len());
        let slice = |medium: Medium| next(most.min(seconds * if medium == Medium::Hdd { 400 } else { 20_000 }));
        let samples = measure(harness, systems, rounds, FILL_TIMEOUT, slice).await?;
        self.report(harness, "real trace", &samples);
        harness.generator.values.bytes = VALUE_BYTES;
        Ok(())
    }

    fn report(&mut self, harness: &mut Harness<'_>, load: &'static str, samples: &Grid<Vec<Sample>>) {
        let all_fast = &samples[Medium::Nvme as usize][1];
        for (medium, [ours, theirs]) in Medium::ALL.into_iter().zip(samples) {
            let name = format!("{load} on {}", medium.name());
            harness.report_comparison(&name, ours, theirs, NO_GOAL);
            harness.report.pair(
                &format!("{name}: p99"),
                "ms",
                &pairs(ours, theirs, |sample| sample.p99_ms),
                "",
                |_| true,
            );
            if medium != Medium::Nvme {
                let reads = pairs(ours, theirs, |sample| sample.slow_reads);
                harness.report.pair(&format!("{name}: slow device"), "reads/op", &reads, "", |_| true);
                harness.report_rates(&format!("{name}, against Kvrocks on NVMe"), ours, all_fast, NO_GOAL);
            }
        }
        let rate = |rounds: &Vec<Sample>| median(&rounds.iter().map(|sample| sample.rate).collect::<Vec<_>>());
        self.rates.push((load, samples.each_ref().map(|sides| sides.each_ref().map(rate))));
    }

    fn report_storage(&mut self, harness: &mut Harness<'_>, [ours, theirs]: [Stored; 2]) {
        let (data_bytes, report) = (harness.settings.data_bytes(), &mut *harness.report);
        for (name, bytes) in [
            ("fast tier", ours.fast),
            ("logs", ours.fast_logs),
            ("slow tier", ours.slow),
            ("Kvrocks", theirs.slow),
            ("WAL of Kvrocks", theirs.slow_logs),
        ] {
            report.single(&format!("files per copy: {name}"), "MiB", &[(bytes / MIB) as f64], "", |_| true);
        }
        self.costs = Medium::ALL.map(|medium| [ours, theirs].map(|stored| medium.cost(stored, data_bytes)));
        for (medium, [cost, reference]) in Medium::ALL.into_iter().zip(self.costs) {
            let name = format!("storage cost per copy on {}", medium.name());
            let tables = |stored: Stored| medium.cost(Stored { fast_logs: 0, slow_logs: 0, ..stored }, data_bytes);
            report.pair(&name, "$/TB", &[(cost, reference)], "", |_| true);
            report.pair(&format!("{name}, without logs"), "$/TB", &[(tables(ours), tables(theirs))], "", |_| true);
        }
    }
}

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

/// Runs both systems on each medium in every round. Both get the same load from `next`.
async fn measure(
    harness: &Harness<'_>,
    systems: [&System; 2],
    rounds: usize,
    length: Duration,
    mut next: impl FnMut(Medium) -> Load,
) -> anyhow::Result<Grid<Vec<Sample>>> {
    let mut samples: Grid<Vec<Sample>> = Default::default();
    for round in 0..rounds {
        for medium in Medium::ALL {
            let load = next(medium);
            for side in order(round, systems.len()) {
                set_medium(systems, medium)?;
                samples[medium as usize][side].push(harness.generator.run(systems[side], load, length).await?);
                set_medium(systems, Medium::Nvme)?;
                // Compactions and promotions would take CPU time from the next side.
                if !systems[side].settle(Duration::from_millis(250), SETTLE_LIMIT).await? {
                    eprintln!("{} still writes after {SETTLE_LIMIT:?}, which slows the next run", systems[side].name);
                }
            }
        }
    }
    Ok(samples)
}

fn set_medium(systems: [&System; 2], medium: Medium) -> anyhow::Result<()> {
    systems.iter().try_for_each(|system| system.set_slow_device(medium.speed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_and_logs_have_the_price_of_their_device() {
        let stored = Stored { fast: 10, fast_logs: 5, slow: 100, slow_logs: 20 };
        assert_eq!(Medium::ALL.map(|medium| medium.cost(stored, 100)), [405.0, 165.0, 69.0]);
    }
}
