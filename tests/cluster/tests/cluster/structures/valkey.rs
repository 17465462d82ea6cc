//! A Valkey server on a free loopback port.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use super::connection::Connection;

pub struct Valkey {
    pub address: SocketAddr,
    process: Child,
    directory: TempDir,
}

impl Valkey {
    pub fn start() -> Result<Self> {
        let programs =
            std::env::var_os("THERMOCLINE_PEER_PROGRAMS").context("run this test with `make test-valkey`")?;
        let (address, directory) = (TcpListener::bind("127.0.0.1:0")?.local_addr()?, TempDir::new()?);
        let process = Command::new(Path::new(&programs).join("valkey-server"))
            .args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", "", "--logfile", "log"])
            .env("LC_ALL", "C") // the order of SORT ALPHA
            .current_dir(&directory)
            .stdin(Stdio::null())
            .spawn()
            .context("starting valkey-server")?;
        let valkey = Self { address, process, directory };
        layers::until("Valkey listens", || {
            let log = std::fs::read_to_string(valkey.directory.path().join("log"))?;
            ensure!(log.contains("Ready to accept"), "{log}");
            Ok(())
        })?;
        Ok(valkey)
    }

    pub fn connect(&self) -> Result<Connection> {
        Connection::open(self.address)
    }
}

impl Drop for Valkey {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
