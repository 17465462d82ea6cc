//! The sources and the built programs of one commit.

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

/// The directory of this crate.
pub(crate) const CRATE: &str = env!("CARGO_MANIFEST_DIR");

/// A commit whose contracts are observed.
#[derive(Debug, Clone)]
pub struct Build {
    /// The root of the repository.
    pub sources: PathBuf,
    /// The directory of `thermoctl`, `thermocline-node`, `thermocline-operator` and `crdgen`.
    pub programs: PathBuf,
}

impl Build {
    /// This working tree. The programs are in `THERMOCLINE_PROGRAMS`, or else where cargo builds them.
    ///
    /// # Errors
    /// If the path of the test binary is unknown.
    pub fn current() -> Result<Self> {
        let programs = match env::var_os("THERMOCLINE_PROGRAMS") {
            Some(directory) => std::path::absolute(directory)?,
            // A test binary is target/PROFILE/build/PACKAGE/HASH/out/NAME.
            None => env::current_exe()?.ancestors().nth(5).context("the test is not in a target directory")?.into(),
        };
        Ok(Self { sources: Path::new(CRATE).join("../.."), programs })
    }

    /// A command for one program. Its environment is empty, so that no setting or cluster of the user reaches it.
    pub(crate) fn command(&self, program: &str) -> Result<Command> {
        let path = self.programs.join(program);
        ensure!(path.is_file(), "{} is missing; run scripts/build, or set THERMOCLINE_PROGRAMS", path.display());
        let mut command = Command::new(path);
        command.env_clear().stdin(Stdio::null());
        Ok(command)
    }
}
