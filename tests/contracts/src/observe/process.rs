//! The outlines of what a program prints and how it exits.

use std::{
    process::{Command, ExitStatus, Output},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use thermocline_harness::stdout_of;

use crate::{Build, Outline, compare, extract};

/// Far longer than any step takes on a loaded host. Only a failing test waits this long.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

pub fn run(command: &mut Command) -> Result<Output> {
    command.output().with_context(|| format!("running {command:?}"))
}

/// The version that the programs of a build report.
pub fn version(build: &Build) -> Result<String> {
    let text = stdout_of(build.command("thermoctl")?.arg("--version"))?;
    text.split_whitespace().last().map(str::to_owned).context("`thermoctl --version` printed nothing")
}

/// The exit code of one case.
pub fn exit(case: &str, status: ExitStatus) -> Outline {
    let mut outline = Outline::default();
    outline.add(case, "exit", status.code().map_or_else(|| "by signal".to_owned(), |code| code.to_string()));
    outline
}

/// The exit code of one case and the fields of each JSON document that it printed.
pub fn result(case: &str, output: &Output) -> Outline {
    let mut outline = exit(case, output.status);
    for document in serde_json::Deserializer::from_slice(&output.stdout).into_iter().map_while(Result::ok) {
        outline.merge(extract::json::outline(case, &document));
    }
    if !output.status.success() {
        // The test runner shows this if the test fails.
        eprintln!("{case}: {}", String::from_utf8_lossy(&output.stderr).trim_end());
    }
    outline
}

/// Collects observations until they cover `expected` or the deadline passes. The caller's comparison reports the rest.
pub fn collect(expected: &Outline, deadline: Instant, mut observe: impl FnMut() -> Result<Outline>) -> Result<Outline> {
    let mut seen = observe()?;
    while !compare(expected, &seen).is_empty() && Instant::now() < deadline {
        thread::sleep(POLL);
        seen.merge(observe()?);
    }
    Ok(seen)
}
