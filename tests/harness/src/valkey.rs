//! A Valkey server on a free loopback port.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::programs::installed_by;
use crate::{Process, until};

/// A running server. Dropping it stops it.
#[derive(Debug)]
pub struct Valkey {
    /// Where it listens.
    pub address: SocketAddr,
    _process: Process,
    _directory: TempDir,
}

impl Valkey {
    /// Starts a server, and waits until it listens.
    pub fn start() -> Result<Self> {
        Self::start_in(&Self::program()?, TempDir::new()?, &[])
    }

    /// Starts Redis 8 instead.
    pub fn start_redis() -> Result<Self> {
        Self::start_in(&installed_by("redis-programs")?.join("redis-server"), TempDir::new()?, &[])
    }

    /// Starts a server that loads an RDB file, and checks every structure in it.
    pub fn load(file: &Path) -> Result<Self> {
        let directory = TempDir::new()?;
        std::os::unix::fs::symlink(file.canonicalize()?, directory.path().join("dump.rdb"))?;
        Self::start_in(&Self::program()?, directory, &["--sanitize-dump-payload", "yes"])
    }

    fn program() -> Result<PathBuf> {
        Ok(installed_by("peer-programs")?.join("valkey-server"))
    }

    fn start_in(program: &Path, directory: TempDir, options: &[&str]) -> Result<Self> {
        let mut command = Command::new(program);
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", "", "--logfile", "log"]);
        command.args(["--enable-debug-command", "local"]).args(options).env("LC_ALL", "C"); // the order of SORT ALPHA
        let process = Process::spawn(command.current_dir(&directory).stdin(Stdio::null()))?;
        until("Valkey listens", || {
            let log = std::fs::read_to_string(directory.path().join("log"))?;
            ensure!(log.contains("Ready to accept"), "{log}");
            Ok(())
        })?;
        Ok(Self { address, _process: process, _directory: directory })
    }
}
