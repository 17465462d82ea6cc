//! The commands and flags of every program, from its `--help`.

use std::{os::unix::process::CommandExt, process::Command};

use anyhow::{Context, Result};
use thermocline_harness::stdout_of;

use super::{
    files::lines,
    input,
    plugin::PLUGIN,
    process::{run, version},
};
use crate::{Build, Outline, extract::help::Help};

const PROGRAMS: [&str; 4] = ["thermoctl", PLUGIN, "thermocline-node", "thermocline-operator"];

pub fn outline(build: &Build) -> Result<Outline> {
    let mut outline = Outline::default();
    // A default that is the program's version changes with every release.
    let version = format!("[default: {}]", version(build)?);
    let help = |line: &str| -> Result<Help> {
        Ok(Help::parse(&stdout_of(&mut asking_for_help(build, line)?)?.replace(&version, "[default: VERSION]")))
    };
    for program in PROGRAMS {
        let root = help(program)?;
        outline.merge(root.outline(program, None));
        let mut pending: Vec<String> = root.commands.iter().map(|name| format!("{program} {name}")).collect();
        while let Some(line) = pending.pop() {
            let help = help(&line)?;
            outline.merge(help.outline(&line, Some(&root)));
            pending.extend(help.commands.iter().map(|name| format!("{line} {name}")));
        }
    }
    for line in lines(&input("flag-values.txt"))? {
        let accepted = run(&mut asking_for_help(build, &line)?)?.status.success();
        outline.add(&line, "is", if accepted { "accepted" } else { "refused" });
    }
    Ok(outline)
}

/// clap parses the values before `--help`, and then exits without running the command.
fn asking_for_help(build: &Build, line: &str) -> Result<Command> {
    let mut words = line.split(' ');
    let name = words.next().context("the command line is empty")?;
    let mut command = build.command(if name == PLUGIN { "thermoctl" } else { name })?;
    command.arg0(name).args(words).arg("--help").env("COLUMNS", "10000");
    Ok(command)
}
