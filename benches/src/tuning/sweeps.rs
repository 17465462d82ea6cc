//! The cases and columns of each sweep.

use anyhow::{Context, ensure};
use clap::ValueEnum;
use thermocline_engine::{BackgroundJobs, Codec, Codecs, KeyRange, Medium, TierSettings, TierSpec};

use super::MIB;
use super::dataset::Dataset;
use super::sweep::{Column, Sweep};
use super::trial::{Setup, Trial, tier};
use crate::load::{Bench, Draw};

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Subject {
    /// None, LZ4, Snappy, Zstd and a codec per level.
    Compression,
    /// The compression ratio of the default profiles, by tier and overall.
    Profiles,
    /// The size of the block cache.
    Cache,
    /// The size of a write buffer.
    WriteBuffer,
    /// The number of background jobs.
    Jobs,
}

impl Subject {
    pub fn run(self, bench: &Bench, dataset: &Dataset) -> anyhow::Result<Sweep> {
        match self {
            Self::Compression => compression(bench, dataset),
            Self::Profiles => profiles(bench, dataset),
            Self::Cache => cache(bench, dataset),
            Self::WriteBuffer => write_buffer(bench, dataset),
            Self::Jobs => jobs(bench, dataset),
        }
    }
}

const fn plotted(title: &'static str, decimals: usize) -> Column {
    Column { title, decimals, plotted: true }
}

const fn listed(title: &'static str, decimals: usize) -> Column {
    Column { title, decimals, plotted: false }
}

const RATIO: Column = plotted("compression ratio", 2);
const WRITES: Column = plotted("writes, MiB/s", 0);
const READS: Column = plotted("reads, K/s", 0);

fn hot() -> TierSpec {
    tier("hot", 0, Medium::Nvme)
}

fn three_tiers() -> Vec<TierSpec> {
    vec![hot(), tier("warm", 10, Medium::Ssd), tier("cold", 20, Medium::Hdd)]
}

fn compression(bench: &Bench, dataset: &Dataset) -> anyhow::Result<Sweep> {
    let per_level = Codecs::new(Codec::Zstd(3)).with_levels([Codec::None, Codec::Lz4, Codec::Zstd(3)]);
    let cases = [
        ("none", Codecs::new(Codec::None)),
        ("LZ4", Codecs::new(Codec::Lz4)),
        ("Snappy", Codecs::new(Codec::Snappy)),
        ("Zstd 1", Codecs::new(Codec::Zstd(1))),
        ("Zstd 3", Codecs::new(Codec::Zstd(3))),
        ("per level: none, LZ4, Zstd 3", per_level),
    ];
    let cases = cases.map(|(label, codecs)| {
        let mut setup = Setup::of(vec![hot()]);
        setup.tuning.codecs.insert(hot().name, codecs);
        (label.to_owned(), setup)
    });
    let numbers = bench.draws(Draw::Uniform, dataset.records.len() as u64, 100_000)?;
    let columns = [RATIO, WRITES, listed("CPU s per GiB", 1), READS];
    Sweep::measure(("compression", "Compression of the fastest tier"), columns, &cases, bench.rounds, |setup| {
        let trial = Trial::open(bench, dataset, setup)?;
        let (loaded, reads) = (trial.load()?, trial.read(&numbers)?);
        let ratio = trial.compression_ratio();
        Ok([ratio, loaded.mebibytes_per_second, loaded.cpu_seconds_per_gib, reads.thousands_per_second])
    })
}

/// Sizes do not depend on the host's speed, so there is one round.
fn profiles(bench: &Bench, dataset: &Dataset) -> anyhow::Result<Sweep> {
    let trial = Trial::open(bench, dataset, &Setup::of(three_tiers()))?;
    trial.load()?;
    let (warm_from, cold_from) = (dataset.key_at(10), dataset.key_at(40));
    trial.demote(KeyRange::all().from_key(&cold_from), "cold")?;
    trial.demote(KeyRange::new(warm_from, cold_from).context("the data set has too few records")?, "warm")?;
    let labels = ["NVMe, 10 % of the data", "SSD, 30 %", "HDD, 60 %", "overall"];
    let ratios = trial.tier_ratios().into_iter().chain([trial.compression_ratio()]);
    let cases: Vec<_> = labels.map(str::to_owned).into_iter().zip(ratios).collect();
    Sweep::measure(("profiles", "Compression with the default profiles"), [RATIO], &cases, 1, |ratio| Ok([*ratio]))
}

fn cache(bench: &Bench, dataset: &Dataset) -> anyhow::Result<Sweep> {
    const WARM_UP: usize = 200_000;
    let cases = [2, 5, 10, 25, 50].map(|percent| {
        let (mut tier, bytes) = (hot(), (dataset.bytes * percent / 100).max(MIB));
        tier.profile.cache_bytes = bytes;
        (format!("{} MiB, {percent} % of the data", bytes / MIB), Setup::of(vec![tier]))
    });
    let records = dataset.records.len() as u64;
    let (zipf, uniform) =
        (bench.draws(Draw::Zipf, records, 2 * WARM_UP)?, bench.draws(Draw::Uniform, records, WARM_UP)?);
    let first = Trial::open(bench, dataset, &Setup::of(vec![hot()]))?;
    first.load()?;
    let mut loaded = Some(first);
    let columns = [plotted("zipf reads, K/s", 0), plotted("zipf hit rate, %", 0), plotted("uniform reads, K/s", 0)];
    Sweep::measure(("cache", "Block cache size"), columns, &cases, bench.rounds, |setup| {
        let reopened = loaded.take().context("the store is closed")?.reopen(setup)?;
        let trial = loaded.insert(reopened);
        trial.read(&zipf[..WARM_UP])?;
        let (skewed, uniform) = (trial.read(&zipf[WARM_UP..])?, trial.read(&uniform)?);
        Ok([skewed.thousands_per_second, skewed.hit_percent, uniform.thousands_per_second])
    })
}

fn write_buffer(bench: &Bench, dataset: &Dataset) -> anyhow::Result<Sweep> {
    let cases = [2, 4, 8, 16, 32, 64].map(|mebibytes| {
        let mut tier = hot();
        tier.profile.write_buffer_bytes = mebibytes * MIB;
        (format!("{mebibytes} MiB"), Setup::of(vec![tier]))
    });
    let columns =
        [WRITES, plotted("flushes per GiB", 0), listed("flushes per second", 1), plotted("rewrites by compaction", 1)];
    Sweep::measure(("write-buffer", "Write buffer size"), columns, &cases, bench.rounds, |setup| {
        let loaded = Trial::open(bench, dataset, setup)?.load()?;
        Ok([loaded.mebibytes_per_second, loaded.flushes_per_gib, loaded.flushes_per_second, loaded.rewrites])
    })
}

/// Three tiers, of which the faster two overflow, so that every tier has flushes or compactions to run.
fn jobs(bench: &Bench, dataset: &Dataset) -> anyhow::Result<Sweep> {
    let mut tiers = three_tiers();
    for tier in &mut tiers[..2] {
        tier.settings = TierSettings::of_size((dataset.bytes / 10).max(16 * MIB));
    }
    let cases = [Some(2), Some(4), Some(8), None, Some(16)].map(|count| {
        let mut setup = Setup { background_moves: true, ..Setup::of(tiers.clone()) };
        setup.tuning.background_jobs = count.and_then(BackgroundJobs::new);
        (count.map_or_else(|| "9 (default)".to_owned(), |count| count.to_string()), setup)
    });
    let columns = [WRITES, plotted("busy cores", 2), listed("CPU s per GiB", 1), plotted("batch p99, ms", 1)];
    Sweep::measure(("jobs", "Background jobs, with three tiers"), columns, &cases, bench.rounds, |setup| {
        let trial = Trial::open(bench, dataset, setup)?;
        let loaded = trial.load()?;
        ensure!(trial.uses_every_tier(), "the data set does not reach the slowest tier; raise --mebibytes");
        Ok([loaded.mebibytes_per_second, loaded.busy_cores, loaded.cpu_seconds_per_gib, loaded.batch_p99_milliseconds])
    })
}
