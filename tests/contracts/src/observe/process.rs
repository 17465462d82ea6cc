//! Child processes, waiting and scraping.

use std::{
    io::{Read, Write},
    net::TcpStream,
    process::{Child, Command, ExitStatus, Output},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::{Build, Outline, compare, extract};

/// Far longer than any step takes on a loaded host. Only a failing test waits this long.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// A child process that is killed when it is dropped.
pub struct Running(pub Child);

impl Running {
    pub fn spawn(command: &mut Command) -> Result<Self> {
        command.spawn().map(Self).with_context(|| format!("starting {command:?}"))
    }

    /// Sends one signal and waits for the exit.
    pub fn stop(mut self, signal: Signal) -> Result<ExitStatus> {
        kill_process(Pid::from_child(&self.0), signal)?;
        self.wait()
    }

    /// Repeats a signal until the process exits. Two signals in quick succession can arrive as one.
    pub fn stop_insistently(mut self, signal: Signal) -> Result<ExitStatus> {
        until("the process exits", || {
            kill_process(Pid::from_child(&self.0), signal)?;
            Ok(self.0.try_wait()?)
        })
    }

    pub fn wait(&mut self) -> Result<ExitStatus> {
        until("the process exits", || Ok(self.0.try_wait()?))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both fail only if the process is gone already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub fn run(command: &mut Command) -> Result<Output> {
    command.output().with_context(|| format!("running {command:?}"))
}

/// Runs a command that must succeed, and returns its standard output.
pub fn succeed(command: &mut Command) -> Result<String> {
    let output = run(command)?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The version that the programs of a build report.
pub fn version(build: &Build) -> Result<String> {
    let text = succeed(build.command("thermoctl")?.arg("--version"))?;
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

/// Polls until `attempt` has a value.
pub fn until<T>(condition: &str, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = attempt()? {
            return Ok(value);
        }
        ensure!(Instant::now() < deadline, "timed out waiting until {condition}");
        thread::sleep(POLL);
    }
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

/// The response to `GET /metrics`.
pub fn scrape(address: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).with_context(|| format!("connecting to {address}"))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// A loopback address that no other test process uses: the second byte is this crate's, and the process ID sets the rest.
/// Each `slot` has eight addresses.
pub fn loopback(slot: u8) -> String {
    let process = std::process::id();
    format!("127.{}.{}.{}", 32 + process % 32, process / 32 % 256, 1 + 8 * slot)
}
