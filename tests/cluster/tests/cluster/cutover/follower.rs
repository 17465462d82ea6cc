//! A running `thermoctl import --follow` or `thermoctl watch`.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tempfile::NamedTempFile;
use thermocline_harness::{Cluster, Process, Signal};

use crate::structures::connection::Connection;

/// A bound for hangs that also fits the largest source.
const TIMEOUT: Duration = Duration::from_secs(3600);

pub struct Follower {
    pub process: Process,
    output: NamedTempFile,
}

impl Follower {
    pub fn command(cluster: &Cluster, url: &str, options: &[&str]) -> Command {
        let mut command = cluster.thermoctl(&["import", "--follow", "--from", url]);
        command.args(options).env_remove("REDISCLI_AUTH");
        command
    }

    pub fn start(cluster: &Cluster, url: &str, options: &[&str]) -> Result<Self> {
        Self::spawn(&mut Self::command(cluster, url, options))
    }

    pub fn spawn(command: &mut Command) -> Result<Self> {
        let output = NamedTempFile::new()?;
        let process =
            Process::spawn(command.stdout(output.as_file().try_clone()?).stderr(output.as_file().try_clone()?))?;
        Ok(Self { process, output })
    }

    fn output(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.output.path())?)
    }

    fn poll(&mut self, mut is_done: impl FnMut(&mut Self) -> Result<bool>) -> Result<()> {
        let start = Instant::now();
        loop {
            let has_exited = self.process.try_wait()?.is_some();
            if is_done(self)? {
                return Ok(());
            }
            ensure!(!has_exited && start.elapsed() < TIMEOUT, "thermoctl has exited or hangs:\n{}", self.output()?);
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub fn until_it_prints(&mut self, text: &str) -> Result<()> {
        self.poll(|this| Ok(this.output()?.contains(text)))
    }

    /// Waits until the cluster has every write that the source has taken so far.
    pub fn catch_up(&mut self, source: &mut Connection) -> Result<()> {
        self.until_it_prints("following: lag")?;
        // It moves the offset that `WAIT` waits for, and changes no data.
        source.call("PUBLISH offset now")?;
        self.poll(|_| Ok(source.call("WAIT 1 200")?.text == b"1"))
    }

    /// Waits for the exit, checks its code and parts of the output, and returns the output.
    pub fn exits(mut self, code: i32, parts: &[&str]) -> Result<String> {
        self.poll(|this| Ok(this.process.try_wait()?.is_some()))?;
        let (actual, output) = (self.process.wait()?.code().context("a signal has ended it")?, self.output()?);
        ensure!(actual == code && parts.iter().all(|part| output.contains(part)), "exit code {actual}:\n{output}");
        Ok(output)
    }

    pub fn cut_over(self, code: i32, parts: &[&str]) -> Result<String> {
        self.process.signal(Signal::TERM)?;
        self.exits(code, parts)
    }
}
