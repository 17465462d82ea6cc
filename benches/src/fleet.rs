//! Thermocline's nodes as a local fleet of processes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use thermocline_client::{Client, Credentials, Endpoints, Options};

/// Beside the addresses of etcd's members and of a fleet that somebody runs.
pub const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 7, 1);

/// The fleet; ended and removed when it goes.
pub struct Fleet {
    thermoctl: PathBuf,
    home: PathBuf,
    environment: Vec<(&'static str, OsString)>,
}

impl Fleet {
    /// Starts the manifests' nodes and waits until they are ready. `thermoctl`: by default the one beside this program.
    pub fn start(thermoctl: Option<&Path>, manifests: &Path, folder: &Path) -> anyhow::Result<Self> {
        Self::start_with(thermoctl, manifests, folder, Vec::new())
    }

    /// Like [`start`](Self::start), with environment variables that the nodes inherit.
    pub fn start_with(
        thermoctl: Option<&Path>,
        manifests: &Path,
        folder: &Path,
        environment: Vec<(&'static str, OsString)>,
    ) -> anyhow::Result<Self> {
        Self::launch(FIRST_ADDRESS, thermoctl, manifests, folder, environment)
    }

    /// Like [`start`](Self::start), with the first node at another loopback address.
    pub fn start_at(address: Ipv4Addr, manifests: &Path, folder: &Path) -> anyhow::Result<Self> {
        Self::launch(address, None, manifests, folder, Vec::new())
    }

    /// Like [`start_with`](Self::start_with), with the first node at this loopback address.
    pub fn launch(
        address: Ipv4Addr,
        thermoctl: Option<&Path>,
        manifests: &Path,
        folder: &Path,
        environment: Vec<(&'static str, OsString)>,
    ) -> anyhow::Result<Self> {
        let beside = std::env::current_exe().context("find this program")?.with_file_name("thermoctl");
        let thermoctl = thermoctl.map_or(beside, Path::to_owned);
        let home = folder.canonicalize().context("find the folder")?.join("thermocline");
        let fleet = Self { thermoctl, home, environment };
        let manifests = manifests.canonicalize().with_context(|| format!("find {}", manifests.display()))?;
        let manifests = manifests.to_str().context("the folder of manifests has no text for a name")?.to_owned();
        fleet.run(&["local", "up", "-f", &manifests, "--address", &address.to_string()])?;
        Ok(fleet)
    }

    /// A client of all nodes.
    pub async fn client(&self, options: Options) -> anyhow::Result<Client> {
        self.client_with(options, &Credentials::default()).await
    }

    /// Credentials that trust the CA of a secured cluster.
    pub fn trust(&self, cluster: &str) -> Credentials {
        Credentials::default().with_ca_file(self.home.join(format!("secrets/{cluster}-client-ca/ca.crt")))
    }

    /// Like [`client`](Self::client), with TLS or a login.
    pub async fn client_with(&self, options: Options, credentials: &Credentials) -> anyhow::Result<Client> {
        let endpoints = Endpoints::read(&self.home.join("endpoints.yaml")).context("find the nodes")?;
        Client::connect_with(endpoints, options, credentials).await.context("connect to the nodes")
    }

    /// The processes of the nodes that run, by name.
    pub fn processes(&self) -> anyhow::Result<BTreeMap<String, u32>> {
        let told: serde_json::Value = serde_json::from_str(&self.run(&["local", "status", "-o", "json"])?)?;
        let nodes = told["nodes"].as_array().context("no nodes are told of")?;
        let process = |node: &serde_json::Value| {
            let id = u32::try_from(node["process"].as_u64()?).ok()?;
            Some((node["name"].as_str()?.to_owned(), id))
        };
        Ok(nodes.iter().filter_map(process).collect())
    }

    /// The folder of a node, with its disks.
    pub fn node_folder(&self, name: &str) -> PathBuf {
        self.home.join("nodes").join(name)
    }

    /// Has the fleet restart its nodes one after the other: their pool is given a little more memory.
    pub fn restart_in_turn(&self) -> anyhow::Result<()> {
        let mut pool: serde_json::Value = serde_json::from_str(&self.run(&["get", "tcp", "main", "-o", "json"])?)?;
        pool["spec"]["resources"]["limits"]["memory"] = "1025Mi".into();
        let file = self.home.with_file_name("pool.yaml");
        std::fs::write(&file, pool.to_string()).context("write the pool")?;
        self.run(&["apply", "-f", &file.display().to_string()]).map(drop)
    }

    /// Empties a node, and waits until another one is in its place.
    pub fn drain(&self, name: &str) -> anyhow::Result<()> {
        self.run(&["drain", name]).map(drop)
    }

    /// Runs `thermoctl import` with its default options.
    pub fn import(&self, file: &Path) -> anyhow::Result<()> {
        self.run(&["import", &file.display().to_string()]).map(drop)
    }

    /// Backs the cluster up to a directory, verifies the backup, and returns the output of both commands.
    pub fn back_up(&self) -> anyhow::Result<String> {
        let directory = self.home.with_file_name("backups");
        std::fs::create_dir_all(&directory).context("create the backup repository")?;
        let url = format!("file://{}", directory.display());
        Ok([self.run(&["backup", &url])?, self.run(&["backup", &url, "--verify"])?].concat())
    }

    fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new(&self.thermoctl);
        command.envs(self.environment.iter().cloned());
        let output = command.args(arguments).arg("--home").arg(&self.home).output();
        let output = output.with_context(|| format!("start {}", self.thermoctl.display()))?;
        if !output.status.success() {
            bail!("thermoctl {arguments:?}: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if let Err(error) = self.run(&["local", "down", "--destroy", "--yes"]) {
            eprintln!("the nodes of the measurement were not ended: {error:#}");
        }
    }
}
