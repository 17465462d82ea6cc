//! The kubectl plugin, with a script in the place of `kubectl`.

use std::os::unix::process::CommandExt;

use anyhow::Result;

use super::{
    input,
    process::{result, run},
};
use crate::{Build, Outline};

/// Under this name `thermoctl` acts as the plugin.
pub const PLUGIN: &str = "kubectl-thermocline";

const COMMANDS: [&str; 8] = [
    "status",
    "status --namespace empty",
    "status --namespace forbidden",
    "plan",
    "approve proposed",
    "approve missing",
    "cancel proposed",
    "approve",
];

pub fn outline(build: &Build) -> Result<Outline> {
    let mut outline = Outline::default();
    for line in COMMANDS {
        let mut command = build.command("thermoctl")?;
        command.arg0(PLUGIN).env("PATH", input("plugin")).args(["-o", "json"]).args(line.split(' '));
        outline.merge(result(line, &run(&mut command)?));
    }
    Ok(outline)
}
