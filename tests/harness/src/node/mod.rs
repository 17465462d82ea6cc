//! Node processes without a supervisor.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a panic fails the test")]

mod control_plane;
mod directory;
mod group;
pub mod requests;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Result, anyhow, ensure};
use thermocline_faults::Signal;
use thermocline_proto::v1::{self, admin_client::AdminClient, kv_client::KvClient};
use tonic::transport::Channel;

pub use self::control_plane::{CLUSTER_ID, ControlPlane, FIRST, META};
pub use self::directory::NodeDirectory;
pub use self::group::{NodeGroup, free_address};
use crate::{Process, Programs, READY_FILE, Ready, http_get, metric, until};

const CONFIG_FILE: &str = "node.yaml";
const LOG_FILE: &str = "node.log";

/// A running node. Dropping it kills the process, and prints its log after a panic.
#[derive(Debug)]
pub struct Node {
    /// Its process.
    pub process: Process,
    /// Its addresses.
    pub ready: Ready,
    log: PathBuf,
    own_directory: Option<NodeDirectory>,
}

impl Node {
    /// This build's `thermocline-node`, without arguments.
    pub fn command() -> Command {
        Programs::current().unwrap().command("thermocline-node")
    }

    /// Starts a standalone node in a new directory.
    pub fn start(arguments: &[&str]) -> Self {
        let directory = NodeDirectory::default();
        let mut node = directory.start(arguments);
        node.own_directory = Some(directory);
        node
    }

    /// Runs `command` with the `node.yaml` of a directory, and waits for its ready file.
    pub fn spawn(command: &mut Command, directory: &Path) -> Result<Self> {
        let (ready, log) = (directory.join(READY_FILE), directory.join(LOG_FILE));
        // A killed node leaves it behind.
        let _ = fs::remove_file(&ready);
        command.arg("--config").arg(directory.join(CONFIG_FILE)).arg("--ready-file").arg(ready);
        let mut process = Process::spawn(command.stdout(Stdio::null()).stderr(fs::File::create(&log)?))?;
        let ready = until("the node has started", || match process.try_wait()? {
            Some(status) => Ok(Err(anyhow!("the node ended with {status}: {}", fs::read_to_string(&log)?))),
            None => Ready::read(directory).map(Ok),
        })??;
        ensure!(ready.pid == process.id(), "the ready file names another process: {ready:?}");
        Ok(Self { process, ready, log, own_directory: None })
    }

    /// Runs a build's node with the `node.yaml` of a directory. It must fail. Returns its exit status and its output.
    pub fn refusal(programs: &Programs, directory: &Path, flags: &[&str]) -> Result<(ExitStatus, String)> {
        let (log, mut command) = (tempfile::NamedTempFile::new()?, programs.command("thermocline-node"));
        command.current_dir(directory).args(["--config", CONFIG_FILE]).args(flags).stdout(log.as_file().try_clone()?);
        let status = Process::spawn(command.stderr(log.as_file().try_clone()?))?.exit_status()?;
        ensure!(!status.success(), "the node has ended without an error");
        Ok((status, fs::read_to_string(log.path())?))
    }

    /// A client of the data plane.
    pub async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(connect(self.ready.kv).await.unwrap()).max_decoding_message_size(80 << 20)
    }

    /// A client of the control plane.
    pub async fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(connect(self.ready.admin).await.unwrap())
    }

    /// Connections to the client port and the admin port.
    pub async fn channels(&self) -> [Channel; 2] {
        [connect(self.ready.kv).await.unwrap(), connect(self.ready.admin).await.unwrap()]
    }

    /// Its current status.
    pub async fn status(&self) -> v1::NodeStatus {
        control_plane::status(self.ready.admin).await.unwrap()
    }

    /// The status code and the body of an HTTP GET.
    pub fn http(&self, path: &str) -> (u16, String) {
        http_get(self.ready.http, path).unwrap()
    }

    /// The value of one series, if the node serves it.
    pub fn metric(&self, series: &str) -> Option<f64> {
        metric(self.ready.http, series).ok()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).unwrap();
    }

    /// Waits for its exit.
    pub fn wait(&mut self) -> ExitStatus {
        self.process.exit_status().unwrap()
    }

    /// Sends SIGTERM, and expects the exit code 0.
    pub fn stop(mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.wait().code(), Some(0));
    }

    /// Sends SIGKILL, and waits for its exit.
    pub fn kill(mut self) {
        self.signal(Signal::KILL);
        self.wait();
    }

    /// Its log since it started.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.log.display(), self.log());
        }
    }
}

async fn connect(address: SocketAddr) -> Result<Channel> {
    Ok(Channel::from_shared(format!("http://{address}"))?.connect().await?)
}
