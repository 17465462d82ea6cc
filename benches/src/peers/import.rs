//! `thermoctl import` of all records in random key order, against the fill of Kvrocks. Each runs once, and alone.

use std::io::{BufWriter, Write};
use std::time::{Duration, Instant};

use anyhow::Context;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tempfile::NamedTempFile;
use thermocline_harness::stdout_of;

use super::harness::{Harness, await_settled};
use super::settings::ADDRESSES;
use super::workload::{Command, Keys, Load, STRING, key};

/// The nodes start to merge the imported files within this time.
const MERGE_DELAY: Duration = Duration::from_secs(5);

pub async fn run(harness: &mut Harness<'_>) -> anyhow::Result<()> {
    let kvrocks = harness.start_kvrocks(harness.settings.records()).await?;
    let theirs = harness.write_records(&kvrocks).await?;
    drop(kvrocks);

    let input = write_input(harness).context("write the file to import")?;
    let ours = harness.start_cluster(ADDRESSES[0], harness.settings.sizes()).await?;
    let (records, cpu, start) = (ours.records as f64, ours.cpu_time()?, Instant::now());
    stdout_of(ours.nodes()?.fleet.command().arg("import").arg(input.path()))?;
    let rate = records / start.elapsed().as_secs_f64();
    let cpu_micros = ours.cpu_time()?.saturating_sub(cpu).as_micros() as f64 / records;
    drop(input);
    harness.report.pair("import", "records/s", &[(rate, theirs.rate)], ">= 0.4 x; aim 1 x", |ratio| ratio >= 0.4);
    harness.report.pair("import: server CPU", "us/record", &[(cpu_micros, theirs.cpu_micros)], "", |_| true);

    tokio::time::sleep(MERGE_DELAY).await;
    await_settled(&ours, rate).await?;
    harness.await_splits(&ours).await?;
    // The generator also checks the values.
    let cold = harness.generator.run(&ours, Load::new(Command::Get, Keys::Cold), harness.settings.length()).await?;
    let name = "cold GET after the import: slow device";
    harness.report.single(name, "reads/key", &[cold.slow_reads], "<= 1.15", |reads| reads <= 1.15);
    harness.report_cluster("after the import", &ours).await
}

/// Writes the records as JSON Lines.
fn write_input(harness: &Harness<'_>) -> std::io::Result<NamedTempFile> {
    let mut output = BufWriter::new(NamedTempFile::new_in(&harness.bench.folder)?);
    for record in 0..harness.settings.records() {
        let value = BASE64_STANDARD.encode(harness.generator.values.of(record));
        writeln!(output, r#"{{"key":"{}","valueBase64":"{value}"}}"#, key(STRING, record).escape_ascii())?;
    }
    let file = output.into_inner()?;
    // Its writeback must not compete with the import.
    file.as_file().sync_all()?;
    Ok(file)
}
