//! The bulk paths of three small nodes, at several sizes (docs/reference/benchmark-method.md#bulk-paths).

mod cold;
mod dataset;
mod nodes;
mod repair;
mod steps;
mod usage;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use self::cold::ColdReader;
use self::dataset::{Checksum, Dataset};
use self::nodes::Nodes;
use self::steps::{Run, Step};
use crate::load::Bench;
use crate::report::Report;

/// The sizes and the steps.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// The thermoctl to run, with the node's program beside it; by default the one beside this program.
    #[arg(long)]
    thermoctl: Option<PathBuf>,
    /// The numbers of records, such as 500K or 20M. The time per record of each is compared with that of the first.
    #[arg(long, value_delimiter = ',', default_value = "10M,100M", value_parser = parse_records)]
    records: Vec<u64>,
    /// Only these steps, and those that they need.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Step>,
    /// The backup time of another build, for each number of records. It replaces this run's as the unit of the goals.
    #[arg(long, value_delimiter = ',')]
    backup_seconds: Vec<f64>,
}

impl Settings {
    fn selects(&self, step: Step) -> bool {
        let needs_backup = self.only.iter().any(|step| matches!(step, Step::Rebackup | Step::Restore));
        self.only.is_empty()
            || self.only.contains(&step)
            || step == Step::Import
            || (step == Step::Backup && needs_backup)
    }
}

fn parse_records(text: &str) -> Result<u64, String> {
    let scaled =
        [('K', 1000), ('M', 1_000_000)].into_iter().find_map(|(unit, scale)| Some((text.strip_suffix(unit)?, scale)));
    let (digits, scale): (&str, u64) = scaled.unwrap_or((text, 1));
    let count = digits.parse::<u32>().ok().filter(|count| *count > 0);
    count
        .map(|count| u64::from(count) * scale)
        .ok_or_else(|| "expected a positive number, such as 500K or 20M".to_owned())
}

/// Fails if a step has failed or read wrong data. A missed goal only shows in the report.
pub fn run(bench: &Bench, report: &mut Report, settings: &Settings) -> Result<()> {
    let units = &settings.backup_seconds;
    let fits = units.len() == settings.records.len() && units.iter().all(|seconds| *seconds > 0.0);
    ensure!(units.is_empty() || fits, "--backup-seconds needs one positive time for each of --records");
    let runtime = tokio::runtime::Runtime::new().context("start the runtime of the clients")?;
    let (mut failed, mut first_micros) = (Vec::<String>::new(), BTreeMap::new());
    for (index, &records) in settings.records.iter().enumerate() {
        let directory = tempfile::tempdir_in(&bench.folder).context("create a directory for the backups")?;
        let repository = directory.path().canonicalize()?.join("repository");
        let dataset = Dataset { records, seed: bench.seed };
        let mut run = Run {
            report: &mut *report,
            dataset,
            repository: &repository,
            unit: units.get(index).copied(),
            seconds: BTreeMap::new(),
            imported: Checksum::default(),
            cold: ColdReader::new(dataset),
            peak_rss_mib: 0,
        };
        failed.extend(runtime.block_on(Box::pin(run_steps(bench, settings, &mut run)))?);
        let times = run.finish();
        for (step, seconds) in times {
            let micros = seconds * 1e6 / records as f64;
            if index == 0 {
                first_micros.insert(step, micros);
            } else if let Some(&first) = first_micros.get(&step) {
                let name = format!("{records} records: {step:?}, per record");
                report.pair(&name, "us", &[(micros, first)], "<= 1.5 x the first size", |ratio| ratio <= 1.5);
            }
        }
    }
    ensure!(failed.is_empty(), "these steps failed: {}", failed.join("; "));
    Ok(())
}

/// Returns the steps that failed. The later ones still run, unless their records are missing.
async fn run_steps(bench: &Bench, settings: &Settings, run: &mut Run<'_>) -> Result<Vec<String>> {
    let (dataset, mut failed) = (run.dataset, Vec::new());
    let start = || Box::pin(Nodes::start(settings.thermoctl.as_deref(), &bench.folder, dataset));
    let mut nodes = start().await?;
    for step in Step::value_variants().iter().copied().filter(|step| settings.selects(*step)) {
        if step == Step::Restore {
            drop(nodes);
            nodes = start().await?;
        }
        let outcome = Box::pin(run.step(step, &mut nodes)).await;
        if let Err(error) = outcome {
            eprintln!("{} failed: {error:#}", run.name(step));
            failed.push(run.name(step));
            if matches!(step, Step::Import | Step::Restore) && !run.seconds.contains_key(&step) {
                break;
            }
        }
    }
    Ok(failed)
}

#[cfg(test)]
mod tests {
    use thermocline_harness::Programs;

    use super::*;
    use crate::machine::Machine;

    #[test]
    fn a_number_of_records_is_positive_and_may_have_a_unit() {
        assert_eq!(["7", "500K", "100M"].map(parse_records), [Ok(7), Ok(500_000), Ok(100_000_000)]);
        assert!(["", "M", "0", "-1", "1.5M", "1G"].into_iter().all(|text| parse_records(text).is_err()));
    }

    #[suite::long]
    #[test]
    fn every_step_runs_and_keeps_the_checksum() {
        let directory = tempfile::tempdir().unwrap();
        let bench = Bench { folder: directory.path().to_owned(), rounds: 1, seed: 1 };
        let thermoctl = Some(Programs::built().unwrap().node().with_file_name("thermoctl"));
        let settings = Settings { thermoctl, records: vec![5000], only: Vec::new(), backup_seconds: Vec::new() };
        let mut report = Report::new(Machine::read(&bench.folder), bench.seed);
        run(&bench, &mut report, &settings).unwrap();
        assert_eq!(report.to_string().matches("equals the input's | yes").count(), 2, "{report}");
    }
}
