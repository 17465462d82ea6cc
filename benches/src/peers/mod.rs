//! A cluster as applications use it: several shards, ordinary connections to all nodes, and more data than cache.
//!
//! The parts are in [`steps`], [`trace`], [`comparison`], [`cold`], [`import`], [`splits`] and [`transport`].
//! `docs/reference/benchmark-method.md` describes the method.

mod chain;
mod chart;
mod cold;
mod comparison;
mod cost;
mod generator;
mod harness;
mod import;
mod kvrocks;
mod meter;
mod pacer;
mod resp;
mod settings;
mod splits;
mod steps;
mod system;
mod trace;
mod training;
mod transport;
mod workload;

use anyhow::{Context, bail, ensure};
use tokio::runtime::{Builder, Runtime};

use crate::load::Bench;
use crate::report::Report;
use generator::Generator;
use harness::Harness;
pub use settings::Settings;
use settings::{ADDRESSES, Part};
use trace::Replay;

const STEPS: [Part; 3] = [Part::Tiers, Part::Fast, Part::Wide];
const AGAINST_KVROCKS: [Part; 3] = [Part::Reads, Part::Grpc, Part::Scripts];

/// Measures the selected parts, and adds each result to the report. Fails at the end if a reply was an error or wrong.
pub fn run(bench: &Bench, report: &mut Report, settings: &Settings) -> anyhow::Result<()> {
    ensure!(
        settings.wants(&[Part::Trace]) == settings.trace.is_some(),
        "--trace and the part `trace` of --only need each other"
    );
    ensure!(
        settings.wants(&STEPS) || settings.svg.is_none(),
        "--svg needs `tiers`, `fast` or `wide` among the parts of --only"
    );
    ensure!(
        settings.wants(&[Part::Tiers]) || settings.chain.is_none(),
        "--chain needs `tiers` among the parts of --only"
    );
    let (step_settings, trace_settings) = (settings.for_steps(), settings.for_trace());
    let blocks = steps::read_blocks(&step_settings, bench.rounds)?;
    let replay = Replay::read(&trace_settings, bench.rounds)?;
    if settings.wants(&[Part::Bulk, Part::Tls]) {
        let runtime = Runtime::new().context("start the runtime of the clients")?;
        runtime.block_on(until_interrupted(Box::pin(transport::run(bench, report, settings))))?;
    }
    // One thread takes the least CPU time from the servers.
    let runtime = Builder::new_current_thread().enable_all().build().context("start the runtime of the load")?;
    let mut harness =
        Harness { bench, settings: &step_settings, report, generator: Generator::new(bench.seed), bars: Vec::new() };
    runtime.block_on(until_interrupted(Box::pin(steps::run(&mut harness, blocks.as_deref()))))?;
    if settings.wants(&STEPS) {
        write_chart(&harness)?;
    }
    if let Some(replay) = &replay {
        harness.settings = &trace_settings;
        runtime.block_on(until_interrupted(Box::pin(trace::run(&mut harness, replay))))?;
    }
    harness.settings = settings;
    runtime.block_on(until_interrupted(Box::pin(run_parts(&mut harness))))?;
    harness.generator.check_replies()
}

/// Runs the [`training`] load.
pub fn train(bench: &Bench) -> anyhow::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build().context("start the runtime of the load")?;
    runtime.block_on(until_interrupted(Box::pin(training::run(bench))))
}

/// Drops the work at Ctrl-C, which stops its servers.
async fn until_interrupted(work: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::select! {
        outcome = work => outcome,
        Ok(()) = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}

async fn run_parts(harness: &mut Harness<'_>) -> anyhow::Result<()> {
    let settings = harness.settings;
    if settings.wants(&AGAINST_KVROCKS) || settings.wants(&[Part::ColdBatches, Part::Isolation]) {
        Box::pin(run_on_all_records(harness)).await?;
    }
    if settings.wants(&[Part::Import]) {
        Box::pin(import::run(harness)).await?;
    }
    if settings.wants(&[Part::Shards]) {
        splits::shards(harness).await?;
    }
    if settings.wants(&[Part::Contention]) {
        splits::contention(harness).await?;
    }
    Ok(())
}

fn write_chart(harness: &Harness<'_>) -> anyhow::Result<()> {
    let settings = harness.settings;
    let conditions = format!(
        "Up to {:.1} GB on emulated devices. Thermocline: 3 nodes of {} MiB, 2 copies. Kvrocks: {} MiB of cache, 1 copy.",
        settings.data_bytes() as f64 / 1e9,
        system::MEMORY_MIB,
        settings.kvrocks_cache()
    );
    let path = settings.svg.clone().unwrap_or_else(|| harness.bench.folder.join("peers.svg"));
    std::fs::write(&path, chart::svg(&harness.bars, &conditions)?)
        .with_context(|| format!("write {}", path.display()))?;
    eprintln!("wrote {}", path.display());
    Ok(())
}

/// The parts that share one fill. The writes come last, because they add records and evict the hot set.
async fn run_on_all_records(harness: &mut Harness<'_>) -> anyhow::Result<()> {
    let settings = harness.settings;
    let ours = harness.start_cluster(ADDRESSES[0], settings.sizes()).await?;
    let kvrocks =
        if settings.wants(&AGAINST_KVROCKS) { Some(harness.start_kvrocks(settings.records()).await?) } else { None };
    futures::future::try_join_all(kvrocks.iter().chain([&ours]).map(|system| harness.fill(system))).await?;
    harness.await_splits(&ours).await?;
    harness.report_cluster("after the fill", &ours).await?;
    if let Some(kvrocks) = &kvrocks {
        comparison::run(harness, &ours, kvrocks, &[Part::Reads, Part::Grpc]).await?;
    }
    if settings.wants(&[Part::Isolation]) {
        cold::isolation(harness, &ours).await?;
    }
    if settings.wants(&[Part::ColdBatches]) {
        cold::batches(harness, &ours).await?;
    }
    if let Some(kvrocks) = &kvrocks {
        comparison::run(harness, &ours, kvrocks, &[Part::Scripts]).await?;
        harness.report.single("peak RSS of Kvrocks", "MiB", &[kvrocks.peak_rss_mib()? as f64], "", |_| true);
    }
    harness.report_cluster("after the loads", &ours).await
}
