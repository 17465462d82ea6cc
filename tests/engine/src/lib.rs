//! Crashing processes and faulty devices for the tests of the engine.

pub mod crash;
pub mod devices;

use std::process::Command;

use anyhow::{Context, Result};

/// A command that runs the calling test again, in a child process.
///
/// # Errors
/// If the caller is not on a test's own thread, which has the test's name.
pub fn this_test() -> Result<Command> {
    let thread = std::thread::current();
    let mut command = Command::new(std::env::current_exe()?);
    command.args([thread.name().context("not on a test's thread")?, "--exact", "--nocapture", "--include-ignored"]);
    Ok(command)
}
