//! Runs valkey-benchmark against one server.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, ensure};
use tokio::process::Command;

use crate::closed_loop::Measured;

pub struct Benchmark {
    program: PathBuf,
    pub address: SocketAddr,
}

impl Benchmark {
    pub fn new(programs: &Path, address: SocketAddr) -> Self {
        Self { program: programs.join("valkey-benchmark"), address }
    }

    /// Runs one test. The arguments are separated by spaces.
    pub async fn run(&self, arguments: &str) -> anyhow::Result<Measured> {
        let mut command = Command::new(&self.program);
        command.args(format!("--csv -h {} -p {} {arguments}", self.address.ip(), self.address.port()).split(' '));
        let output = command.stdin(Stdio::null()).output().await.context("run valkey-benchmark")?;
        ensure!(output.status.success(), "valkey-benchmark failed: {}", String::from_utf8_lossy(&output.stderr));
        parse(&String::from_utf8_lossy(&output.stdout))
    }
}

/// Reads the result of one test from valkey-benchmark's CSV. That program exits at the first failed request.
fn parse(csv: &str) -> anyhow::Result<Measured> {
    let mut rows = csv.lines().map(|line| line.split(',').map(|cell| cell.trim_matches('"')).collect::<Vec<_>>());
    let (header, result) = rows.next().zip(rows.next()).context("valkey-benchmark printed no result")?;
    let number = |column: &str| {
        let cell = header.iter().zip(&result).find_map(|(name, cell)| (*name == column).then_some(cell));
        cell.and_then(|cell| cell.parse().ok()).with_context(|| format!("no number in column {column} of {csv:?}"))
    };
    Ok(Measured {
        per_second: number("rps")?,
        p50_ms: number("p50_latency_ms")?,
        p99_ms: number("p99_latency_ms")?,
        failed: 0,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn results_are_read_by_column_name() {
        let csv = "\"test\",\"rps\",\"p99_latency_ms\",\"p50_latency_ms\"\n\"GET\",\"61349.69\",\"1.5\",\"0.5\"\n";
        assert_eq!(parse(csv).unwrap(), Measured { per_second: 61349.69, p50_ms: 0.5, p99_ms: 1.5, failed: 0 });
        assert!(parse("\"test\",\"rps\"\n\"GET\",\"1\"\n").unwrap_err().to_string().contains("p50_latency_ms"));
    }
}
