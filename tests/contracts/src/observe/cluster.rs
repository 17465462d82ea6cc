//! A local cluster in a temporary directory, and the outline of the commands that were run against it.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output},
    time::Instant,
};

use anyhow::{Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use thermocline_harness::{Programs, Site, stdout_of, until};

use super::{
    files::{find, read},
    input,
    process::{TIMEOUT, collect, result, run, version},
};
use crate::{Build, Outline};

/// Stopped and removed when it is dropped.
pub struct Cluster<'a> {
    build: &'a Build,
    pub local: thermocline_harness::Cluster,
    directory: TempDir,
    expected: &'a Outline,
    /// After one wait for expected facts has timed out, the test fails anyway, and no other wait is made.
    timed_out: bool,
    pub seen: Outline,
}

impl<'a> Cluster<'a> {
    /// Prepares the working directory with the files of `inputs/cluster`. Nothing runs yet.
    pub fn new(build: &'a Build, expected: &'a Outline) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let version = version(build)?;
        for extension in ["yaml", "jsonl"] {
            for file in find(&input("cluster"), extension)? {
                let copy = directory.path().join(file.file_name().unwrap_or_default());
                fs::write(copy, read(&file)?.replace("VERSION", &version))?;
            }
        }
        let local = thermocline_harness::Cluster::at(Site::free(directory.path())?, Programs::at(&build.programs)?);
        Ok(Self { build, local, directory, expected, timed_out: false, seen: Outline::default() })
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// `thermoctl -o json` with the words of `line`.
    pub fn command(&self, line: &str) -> Result<Command> {
        let mut command = self.build.command("thermoctl")?;
        command.current_dir(self.directory.path()).env("THERMOCLINE_HOME", self.local.site.state());
        command.args(["-o", "json"]).args(line.split(' '));
        if !line.contains("--timeout") {
            command.arg(format!("--timeout={}s", TIMEOUT.as_secs()));
        }
        Ok(command)
    }

    /// Runs a command once and notes its exit code and output.
    pub fn run(&mut self, line: &str) -> Result<Output> {
        self.run_as(line, &mut self.command(line)?)
    }

    /// As [`Self::run`], for a command whose line differs from run to run or does not describe the case.
    pub fn run_as(&mut self, case: &str, command: &mut Command) -> Result<Output> {
        let output = run(command)?;
        self.seen.merge(result(case, &output));
        Ok(output)
    }

    /// Repeats an idempotent command until it has shown the expected facts: many fields are optional.
    pub fn read(&mut self, line: &str) -> Result<()> {
        self.read_as(line, &mut self.command(line)?)
    }

    /// As [`Self::read`], under another name than the command line.
    pub fn read_as(&mut self, case: &str, command: &mut Command) -> Result<()> {
        let fields = format!("{case}: ");
        let expected = self.expected.filtered(|fact| fact.subject == case || fact.subject.starts_with(&fields));
        self.collect(&expected, || Ok(result(case, &run(command)?)))
    }

    pub fn collect(&mut self, expected: &Outline, observe: impl FnMut() -> Result<Outline>) -> Result<()> {
        let deadline = if self.timed_out { Instant::now() } else { Instant::now() + TIMEOUT };
        self.seen.merge(collect(expected, deadline, observe)?);
        self.timed_out = Instant::now() >= deadline;
        Ok(())
    }

    /// Waits until a command succeeds and its output meets a condition. Notes nothing.
    pub fn wait_for(&self, line: &str, mut condition: impl FnMut(&Value) -> bool) -> Result<Value> {
        let mut command = self.command(line)?;
        until(&format!("`{line}` shows the awaited state"), || {
            let output: Value = serde_json::from_str(&stdout_of(&mut command)?)?;
            ensure!(condition(&output), "{output}");
            Ok(output)
        })
    }
}
