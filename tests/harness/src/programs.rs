//! The programs of one build.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};

use crate::stdout_of;

const CURRENT: &str = "THERMOCLINE_PROGRAMS";
const RELEASED: &str = "THERMOCLINE_RELEASED_PROGRAMS";
const NODE: &str = "thermocline-node";
const THERMOCTL: &str = "thermoctl";

/// A directory with `thermoctl` and `thermocline-node`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Programs(PathBuf);

impl Programs {
    /// This build: the directory in `THERMOCLINE_PROGRAMS`, or else the one that cargo builds the programs into.
    ///
    /// # Errors
    /// A program is missing, or is older than its sources and would be tested in their place.
    pub fn current() -> Result<Self> {
        let programs = Self::built()?;
        for name in [NODE, THERMOCTL].into_iter().filter(|_| env::var_os(CURRENT).is_none()) {
            if let Some(source) = newer_source(&programs.0.join(name)) {
                bail!("{name} is older than {}; run scripts/build", source.display());
            }
        }
        Ok(programs)
    }

    /// The programs as they were last built, linked or copied into `directory` so that a rebuild does not change them.
    ///
    /// # Errors
    /// A program is missing, or cannot be copied.
    pub fn pinned_in(directory: &Path) -> Result<Self> {
        let built = Self::built()?;
        for name in [NODE, THERMOCTL] {
            let (from, to) = (built.0.join(name), directory.join(name));
            if fs::hard_link(&from, &to).is_err() {
                // Another thread's child could inherit a file that this process writes, and executing it would then fail.
                stdout_of(Command::new("cp").arg(from).arg(to))?;
            }
        }
        Self::at(directory)
    }

    /// As [`Self::current`], without the comparison with the sources.
    pub fn built() -> Result<Self> {
        if let Some(directory) = env::var_os(CURRENT) {
            return Self::at(Path::new(&directory)).context(CURRENT);
        }
        let test = env::current_exe()?;
        // A test binary is target/PROFILE/build/PACKAGE/HASH/out/NAME.
        let directory = test.ancestors().nth(5).context("the test binary is not in a target directory")?;
        Self::at(directory).context("run scripts/build first")
    }

    /// The released build: the directory in `THERMOCLINE_RELEASED_PROGRAMS`.
    ///
    /// # Errors
    /// The variable is not set, or a program is missing.
    pub fn released() -> Result<Self> {
        let directory =
            env::var_os(RELEASED).with_context(|| format!("set {RELEASED} to the programs of the released commit"))?;
        Self::at(Path::new(&directory)).context(RELEASED)
    }

    /// The programs in `directory`.
    pub fn at(directory: &Path) -> Result<Self> {
        for name in [NODE, THERMOCTL] {
            ensure!(directory.join(name).is_file(), "{} has no {name}", directory.display());
        }
        Ok(Self(directory.canonicalize()?))
    }

    /// The path of `thermocline-node`.
    #[must_use]
    pub fn node(&self) -> PathBuf {
        self.0.join(NODE)
    }

    /// Whether the build has TTLs and the Redis port, which came with format version 2.
    pub fn has_redis(&self) -> Result<bool> {
        Ok(self.command(THERMOCTL).args(["expire", "--help"]).output()?.status.success())
    }

    /// Runs a program without the caller's `THERMOCLINE_` variables, which could select another cluster.
    #[must_use]
    pub fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.0.join(name));
        for (variable, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("THERMOCLINE_")) {
            command.env_remove(variable);
        }
        command.stdin(Stdio::null());
        command
    }

    /// Checks that a process runs the program `name` of this build.
    pub(crate) fn check_process(&self, name: &str, pid: u32) -> Result<()> {
        let (found, wanted) = (fs::read_link(format!("/proc/{pid}/exe"))?, self.0.join(name).canonicalize()?);
        ensure!(found == wanted, "process {pid} runs {}, not {}", found.display(), wanted.display());
        Ok(())
    }
}

/// A source that changed after the program was built, by the list that cargo keeps beside the program.
fn newer_source(program: &Path) -> Option<PathBuf> {
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let list = fs::read_to_string(program.with_extension("d")).ok()?.replace("\\ ", "\0");
    let mut sources = list.split_ascii_whitespace().map(|path| PathBuf::from(path.replace('\0', " ")));
    sources.find(|path| path.extension().is_some_and(|end| end == "rs") && modified(path) > modified(program))
}

/// Runs a script that installs a third-party program, and returns the path that it prints.
pub(crate) fn installed_by(script: &str) -> Result<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts").join(script);
    Ok(stdout_of(&mut Command::new(script))?.trim().into())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_program_that_is_older_than_its_sources_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let (program, source) = (directory.path().join("program"), directory.path().join("main.rs"));
        fs::write(program.with_extension("d"), format!("{}: {}\n", program.display(), source.display())).unwrap();
        let touch = |path, seconds| fs::File::create(path)?.set_modified(UNIX_EPOCH + Duration::from_secs(seconds));
        touch(&source, 1000).unwrap();
        touch(&program, 2000).unwrap();
        assert_eq!(newer_source(&program), None);
        touch(&source, 3000).unwrap();
        assert_eq!(newer_source(&program), Some(source));
    }
}
