//! `make bench-tiers`: the engine against plain RocksDB on emulated devices. `docs/reference/benchmark-method.md` describes the method.
//!
//! [`cases`] plans jobs, a [`child`] process runs each job on the [`devices`], and [`acceptance`] and [`tables`]
//! present the [`results`].

mod acceptance;
mod cases;
pub mod child;
mod clients;
pub mod dataset;
pub mod devices;
mod plateau;
mod reference;
mod replicated;
mod results;
mod store;
mod tables;
mod timeline;
pub mod trace;
pub mod usage;
mod workload;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use serde::Serialize;

use self::cases::{Case, Job, Overrides};
use self::devices::Devices;
use self::reference::Reference;
use self::results::Results;
use self::trace::Trace;
use crate::load::Bench;
use crate::machine::Machine;

const QUICK_WARM_UP_SECONDS: u64 = 60;
const QUICK_BASELINE_SECONDS: u64 = 6;

/// The cases to run and the files to write.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// Cases to run [default: all].
    #[arg(value_delimiter = ',')]
    cases: Vec<Case>,
    /// Run shorter phases, and by default only hotspot, shift, zipf, uniform and updates.
    #[arg(long)]
    quick: bool,
    /// Replay this trace instead of the cases, beside LRU and Belady's optimum: one key per line, plain or as .xz, .gz or .zst.
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["cases", "quick", "include", "records", "seconds", "baseline_seconds"])]
    trace: Option<PathBuf>,
    #[command(flatten)]
    overrides: Overrides,
    /// Add the results of earlier runs from these JSON files. Without cases, nothing new is measured.
    #[arg(long, value_delimiter = ',')]
    include: Vec<PathBuf>,
    /// The `thermoctl` of the cluster case, with the node's program beside it [default: beside this program].
    #[arg(long)]
    thermoctl: Option<PathBuf>,
}

impl Settings {
    fn selected_cases(&self) -> &[Case] {
        if !self.cases.is_empty() {
            &self.cases
        } else if self.quick {
            &Case::QUICK
        } else if self.include.is_empty() && self.trace.is_none() {
            &Case::ALL
        } else {
            &[]
        }
    }

    fn effective_overrides(&self) -> Overrides {
        Overrides {
            seconds: self.overrides.seconds.or_else(|| self.quick.then_some(QUICK_WARM_UP_SECONDS)),
            baseline_seconds: self.overrides.baseline_seconds.or_else(|| self.quick.then_some(QUICK_BASELINE_SECONDS)),
            ..self.overrides.clone()
        }
    }
}

/// The JSON file.
#[derive(Serialize)]
struct Document<'a> {
    machine: &'a Machine,
    seed: u64,
    checks: Vec<acceptance::Check>,
    #[serde(flatten)]
    results: &'a Results,
}

/// Runs the cases and prints the tables. A failed job does not stop the others; a missed target is not a failure.
pub fn run(bench: &Bench, settings: &Settings, json: Option<PathBuf>) -> anyhow::Result<()> {
    let (start, machine) = (Instant::now(), Machine::read(&bench.folder));
    let json = json.unwrap_or_else(|| bench.folder.join("tiers.json"));
    let save = |results: &Results| {
        let document = Document { machine: &machine, seed: bench.seed, checks: acceptance::checks(results), results };
        std::fs::write(&json, serde_json::to_vec(&document)?).with_context(|| format!("write {}", json.display()))
    };
    let directory = || tempfile::tempdir_in(&bench.folder).context("create a directory for the data");
    let (cases, overrides) = (settings.selected_cases(), settings.effective_overrides());
    let mut results = read_results(&settings.include)?;
    let mut replays = Vec::new();
    if let Some(path) = &settings.trace {
        let trace = Trace::read(path)?;
        let dataset = overrides.trace_dataset(trace.records).with_context(|| format!("replay {}", path.display()))?;
        results.reference = Some(Reference::of(&trace, dataset.records_above_slowest()));
        replays = cases::plan_replays(path, dataset, &overrides.systems);
    }
    save(&results)?;
    for round in 0..bench.rounds {
        let seed = bench.seed.wrapping_add(round as u64);
        let mut jobs = cases::plan(cases, &overrides, seed);
        jobs.extend(replays.iter().map(|job| Job { seed, ..job.clone() }));
        for (index, job) in jobs.iter().enumerate() {
            let label = format!("{} {}", name(&job.setup), name(&job.system));
            let (round, number, elapsed) = (round + 1, index + 1, start.elapsed().as_secs());
            eprintln!("== round {round}, job {number} of {}, at {elapsed} s: {label}: {}", jobs.len(), job.dataset);
            let outcome = run_job(job, directory()?.path(), &mut results);
            results.failures.extend(outcome.err().map(|error| format!("{label}: {error:#}")));
            save(&results)?;
        }
        if cases.contains(&Case::Cluster) {
            match replicated::run(&overrides, settings.thermoctl.as_deref(), directory()?.path(), seed) {
                Ok(run) => results.cluster.push(run),
                Err(error) => results.failures.push(format!("cluster: {error:#}")),
            }
            save(&results)?;
        }
    }
    let Machine { processor, cores, memory_gib, kernel, file_system, .. } = &machine;
    println!("{processor}, {cores} cores, {memory_gib} GiB, Linux {kernel}, {file_system}; seed {}", bench.seed);
    print!("{}", tables::markdown(&results, &acceptance::checks(&results))?);
    eprintln!("\nwrote {} after {} s", json.display(), start.elapsed().as_secs());
    ensure!(results.failures.is_empty(), "{} of the jobs failed", results.failures.len());
    Ok(())
}

/// The measurements in the files. Their failures belong to the earlier runs and are left out.
fn read_results(paths: &[PathBuf]) -> anyhow::Result<Results> {
    let mut all = Results::default();
    for path in paths {
        let text = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
        let results: Results = serde_json::from_slice(&text).with_context(|| format!("parse {}", path.display()))?;
        all.reference = all.reference.or(results.reference);
        all.runs.extend(results.runs);
        all.cluster.extend(results.cluster);
    }
    Ok(all)
}

/// Runs a job in a child process on new devices. The phases that finish are kept even if a later one fails.
fn run_job(job: &Job, root: &Path, results: &mut Results) -> anyhow::Result<()> {
    let devices = Devices::create(root)?;
    let mut command = Command::new(std::env::current_exe().context("find this program")?);
    command.arg("tiers-job").arg(serde_json::to_string(job)?).arg("--folder").arg(root);
    command.envs(devices.environment()).stdout(Stdio::piped());
    let mut child = command.spawn().context("start the child process")?;
    let read = child.stdout.take().into_iter().flat_map(|output| BufReader::new(output).lines()).try_for_each(|line| {
        results.runs.push(serde_json::from_str(&line?)?);
        anyhow::Ok(())
    });
    let status = child.wait().context("wait for the child process")?;
    read.context("read the results of the child process")?;
    ensure!(status.success(), "the child process ended with {status}; its error is in the log above");
    Ok(())
}

/// The name of a value on the command line and in the tables.
fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}
