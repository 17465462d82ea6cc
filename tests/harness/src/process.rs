//! Child processes.

use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, ExitStatus};

use anyhow::{Context, Result, ensure};
use thermocline_faults::{Signal, signal};

use crate::until;

/// A child process that is killed when it is dropped.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts a command.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        command.spawn().map(Self).with_context(|| format!("cannot start {:?}", command.get_program()))
    }

    /// Sends a signal. After SIGSTOP, it waits until the process has stopped.
    pub fn signal(&self, sent: Signal) -> Result<()> {
        Ok(signal(self.id(), sent)?)
    }

    /// Waits for the exit, with a timeout.
    pub fn exit_status(&mut self) -> Result<ExitStatus> {
        until("the process has exited", || self.try_wait()?.context("it still runs"))
    }

    /// Sends a signal, and waits for the exit.
    pub fn stop(&mut self, sent: Signal) -> Result<ExitStatus> {
        self.signal(sent)?;
        self.exit_status()
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot start {:?}", command.get_program()))?;
    let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8_lossy(&output.stderr));
    let arguments: Vec<_> = command.get_args().collect();
    ensure!(output.status.success(), "{:?} {arguments:?}: {}: {stdout}{stderr}", command.get_program(), output.status);
    Ok(stdout)
}

/// Shell statements that export the environment variables of a command.
#[must_use]
pub fn exports(command: &Command) -> String {
    let variables = command.get_envs();
    variables.filter_map(|(name, value)| Some(format!("export {}='{}'\n", name.display(), value?.display()))).collect()
}
