//! Samples of what the processors do while a load runs, for `scripts/profile`.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use tokio::process::Command;

/// Runs some work and samples all processors with perf meanwhile, for a time; what the file held is written over.
///
/// # Errors
/// The work's, and when perf cannot be started or fails.
pub async fn sampled<T>(
    file: &Path,
    length: Duration,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut perf = Command::new("perf");
    perf.args(["record", "--quiet", "--all-cpus", "--freq", "997", "--output"]).arg(file);
    perf.args(["--", "sleep", &length.as_secs().to_string()]).stdout(Stdio::null()).kill_on_drop(true);
    let mut sampling = perf.spawn().context("start perf, which --profile needs")?;
    let done = work.await?;
    let ended = sampling.wait().await.context("wait for perf")?;
    anyhow::ensure!(ended.success(), "perf failed: {ended}");
    Ok(done)
}
