//! A local cluster: its start, its end, and `thermoctl` pointed at it.

mod builds;
mod clients;
mod processes;
mod shards;
mod users;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use serde_json::Value;
use tempfile::TempDir;

pub use self::shards::Shard;
pub use self::users::{ADMIN, password};
use crate::{CLUSTER, NODES, Process, Programs, Site, Spec, stdout_of, until};

const NODE_BINARY: &str = "THERMOCLINE_NODE_BINARY";
/// The lines that a failed test prints of all logs together. Its error follows them, and CI shows only the start of the output.
const LOG_LINES: usize = 32;

/// A local cluster on its own loopback addresses. Dropping it stops its processes.
#[derive(Debug)]
pub struct Cluster {
    /// The name of the StorageCluster.
    pub name: String,
    /// The cluster's directory and addresses.
    pub site: Site,
    /// The build of the commands and the supervisor.
    pub programs: Programs,
    /// Further environment variables of each command.
    pub environment: Vec<(String, OsString)>,
    spec: Mutex<Spec>,
    redis_port: Option<u16>,
    pub(crate) is_secured: bool,
    /// After [`Self::open`]: the build that each node must run, and its process.
    tracked: BTreeMap<String, (Programs, u32)>,
    on_drop: OnDrop,
    _watchdog: Option<Process>,
    temporary: Option<TempDir>,
}

#[derive(Debug, PartialEq, Eq)]
enum OnDrop {
    /// Removes the data. Only a panic prints the logs.
    Destroy,
    /// The test has not reached [`Cluster::finish`], so it has failed.
    Report,
    Nothing,
}

impl Cluster {
    /// Starts a cluster, and waits until its shards have settled and its features are enabled.
    pub fn start(mut spec: Spec) -> Result<Self> {
        let directory = TempDir::with_prefix("thermocline-cluster-")?;
        let site = Site::free(directory.path())?;
        spec.write(&site)?;
        let mut cluster = Self::declared(site, Programs::pinned_in(directory.path())?)?;
        cluster.temporary = Some(directory);
        cluster.environment.clone_from(&spec.environment);
        cluster.is_secured = spec.is_secured;
        if cluster.is_secured {
            cluster.environment.push(("THERMOCLINE_SECURITY_DIR".to_owned(), cluster.security_directory().into()));
        }
        cluster.start_supervisor()?;
        if !spec.is_single_node() {
            cluster.settled_shards()?;
        }
        cluster.spec = Mutex::new(spec);
        if cluster.is_secured {
            cluster.add_admin()?;
        }
        cluster.until_features_are_enabled()?;
        Ok(cluster)
    }

    /// As [`Self::start`], from a recorded site that was unpacked into `directory`. [`Self::apply`] does not know its objects.
    pub fn start_recorded(site: Site, directory: TempDir) -> Result<Self> {
        let mut cluster = Self::declared(site, Programs::pinned_in(directory.path())?)?;
        cluster.temporary = Some(directory);
        if cluster.node_directory(NODES[1]).exists() {
            cluster.up()?;
        } else {
            // A node with a quarantined range serves, but its cluster is never ready, so `local up` fails and leaves it running.
            let output = cluster.local_up(&cluster.site.manifests()).args(["--wait", "1s"]).output()?;
            until("the node serves", || cluster.run(&["shards"])).with_context(|| format!("{output:?}"))?;
        }
        cluster.until_features_are_enabled()?;
        Ok(cluster)
    }

    /// A cluster in a temporary directory that does not run yet.
    pub fn new() -> Result<Self> {
        Self::new_in(std::env::temp_dir())
    }

    /// As [`Self::new`], under another directory.
    pub fn new_in(parent: impl AsRef<Path>) -> Result<Self> {
        let directory = TempDir::new_in(parent)?;
        let mut cluster = Self::at(Site::free(directory.path())?, Programs::current()?);
        cluster.temporary = Some(directory);
        Ok(cluster)
    }

    /// A cluster that does not run yet. Dropping it also removes its state directory.
    #[must_use]
    pub fn at(site: Site, programs: Programs) -> Self {
        Self {
            _watchdog: watchdog(&site, &programs).inspect_err(|error| eprintln!("no watchdog: {error:#}")).ok(),
            name: CLUSTER.to_owned(),
            site,
            programs,
            environment: Vec::new(),
            spec: Mutex::default(),
            redis_port: None,
            is_secured: false,
            tracked: BTreeMap::new(),
            on_drop: OnDrop::Destroy,
            temporary: None,
        }
    }

    /// The cluster of the site's manifests, each of which is one line of JSON.
    fn declared(site: Site, programs: Programs) -> Result<Self> {
        let manifests = std::fs::read_to_string(site.manifests())?;
        let mut objects = manifests.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let object = objects.find(|object| object["kind"] == "StorageCluster").context("no cluster is declared")?;
        let mut cluster = Self::at(site, programs);
        cluster.on_drop = OnDrop::Report;
        cluster.name = serde_json::from_value(object["metadata"]["name"].clone())?;
        cluster.redis_port = serde_json::from_value(object["spec"]["listeners"]["redis"].clone())?;
        Ok(cluster)
    }

    /// Starts the supervisor from the site's manifests, and waits until the shards have settled.
    pub fn up(&self) -> Result<()> {
        self.start_supervisor()?;
        self.settled_shards().map(drop)
    }

    /// Starts the supervisor from the site's manifests, and waits until the cluster is ready.
    pub fn start_supervisor(&self) -> Result<()> {
        self.up_from(self.site.manifests())
    }

    /// As [`Self::start_supervisor`], from another file or directory.
    pub fn up_from(&self, manifests: impl AsRef<Path>) -> Result<()> {
        stdout_of(&mut self.local_up(manifests.as_ref())).map(drop)
    }

    /// Stops the supervisor and the nodes gracefully.
    pub fn down(&self) -> Result<()> {
        self.run(&["local", "down"]).map(drop)
    }

    /// Restarts the nodes through a shell script. It gets the program in `$NODE`, and the configuration file in `$2`.
    pub fn relaunch(&self, script: &str) -> Result<()> {
        self.down()?;
        let launcher = self.directory().join("launcher");
        std::fs::write(&launcher, format!("#!/bin/sh -e\nNODE='{}'\n{script}\n", self.programs.node().display()))?;
        std::fs::set_permissions(&launcher, PermissionsExt::from_mode(0o755))?;
        stdout_of(self.local_up(&self.site.manifests()).env(NODE_BINARY, launcher))?;
        self.settled_shards().map(drop)
    }

    /// Ends a successful test. Without this call, dropping the cluster prints its logs.
    pub fn finish(mut self) -> Result<()> {
        if !self.tracked.is_empty() {
            self.check_processes()?;
        }
        self.resume_all();
        self.down()?;
        self.on_drop = OnDrop::Nothing;
        Ok(())
    }

    /// A directory for the test's files, which is removed with the cluster.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.site.directory
    }

    /// The directory with a node's configuration, log and data.
    #[must_use]
    pub fn node_directory(&self, node: &str) -> PathBuf {
        self.site.node(node)
    }

    /// The URL of a backup repository in [`Self::directory`].
    #[must_use]
    pub fn repository(&self) -> String {
        format!("file://{}/repository", self.directory().display())
    }

    /// `thermoctl` without arguments, with full access to this cluster.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = self.programs.command("thermoctl");
        command.env("THERMOCLINE_HOME", self.site.state()).env(NODE_BINARY, self.programs.node());
        command.envs(self.environment.iter().cloned());
        command
    }

    /// `thermoctl -o json ARGUMENTS`, for commands that may fail or that print several documents.
    #[must_use]
    pub fn thermoctl(&self, arguments: &[&str]) -> Command {
        let mut command = self.command();
        command.args(["-o", "json", "--timeout", "60s"]).args(arguments);
        command
    }

    /// Runs `thermoctl -o json ARGUMENTS`. It must succeed.
    pub fn run(&self, arguments: &[&str]) -> Result<Value> {
        let text = stdout_of(&mut self.thermoctl(arguments))?;
        serde_json::from_str(&text).with_context(|| format!("thermoctl {arguments:?} printed {text:?}"))
    }

    /// A condition of the StorageCluster.
    pub fn condition(&self, kind: &str) -> Result<Value> {
        let object = self.run(&["get", "storagecluster", &self.name])?;
        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        conditions.find(|one| one["type"] == kind).cloned().with_context(|| format!("{object} has no condition {kind}"))
    }

    /// A handle that runs the `thermoctl` of another build against this cluster. Dropping it stops nothing.
    #[must_use]
    pub fn through(&self, programs: &Programs) -> Self {
        let mut handle = Self::at(self.site.clone(), programs.clone());
        handle.on_drop = OnDrop::Nothing;
        handle
    }

    /// Creates an object, or applies a JSON merge patch to its `spec`.
    pub fn apply(&self, kind: &str, name: &str, patch: Value) -> Result<()> {
        let manifest = self.spec.lock().unwrap_or_else(PoisonError::into_inner).patch(kind, name, patch);
        self.apply_manifests(&manifest)
    }

    /// Applies YAML documents.
    pub fn apply_manifests(&self, manifests: &str) -> Result<()> {
        let mut file = tempfile::Builder::new().prefix("applied").suffix(".yaml").tempfile_in(&self.site.directory)?;
        file.write_all(manifests.as_bytes())?;
        stdout_of(self.thermoctl(&["apply", "-f"]).arg(file.path())).map(drop)
    }

    /// `thermoctl local up` with these manifests.
    pub fn local_up(&self, manifests: &Path) -> Command {
        let mut command = self.thermoctl(&["local", "up", "--address", &self.site.address.to_string(), "-f"]);
        command.arg(manifests);
        command
    }

    /// Prints the end of each log, and saves the whole logs.
    fn report_logs(&self) {
        let nodes = self.site.state().join("nodes").read_dir().into_iter().flatten().flatten();
        let logs = nodes.map(|node| node.path().join("node.log"));
        let logs: Vec<_> = logs.chain([self.site.state().join("supervisor.log")]).collect();
        let (shown, mut whole) = ((LOG_LINES / logs.len()).saturating_sub(1), String::new());
        for log in logs {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            eprintln!("--- {}", log.display());
            lines[lines.len().saturating_sub(shown)..].iter().for_each(|line| eprintln!("{line:.300}"));
            whole += &format!("--- {}\n{text}", log.display());
        }
        // Beside the cluster's directory, which is about to be removed.
        let saved = self.site.directory.with_extension("log");
        match std::fs::write(&saved, whole) {
            Ok(()) => eprintln!("the whole logs are in {}", saved.display()),
            Err(error) => eprintln!("cannot write {}: {error}", saved.display()),
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if self.on_drop == OnDrop::Nothing || !self.site.state().exists() {
            return;
        }
        if self.on_drop == OnDrop::Report || std::thread::panicking() {
            self.resume_all();
            self.report_logs();
        }
        let destroy: &[&str] = if self.on_drop == OnDrop::Destroy { &["--destroy", "--yes"] } else { &[] };
        if let Err(error) = stdout_of(self.thermoctl(&["local", "down"]).args(destroy)) {
            eprintln!("the cluster did not stop: {error:#}");
        }
    }
}

/// Stops the cluster if this process dies without dropping it, which closes the shell's input. The supervisor is detached, so
/// Ctrl-C and the test runner's timeout miss it. The shell has its own process group, so that they miss the shell too.
fn watchdog(site: &Site, programs: &Programs) -> Result<Process> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"read -r line; exec "$0" local down"#]).arg(programs.command("thermoctl").get_program());
    shell.env_clear().env("THERMOCLINE_HOME", site.state()).process_group(0);
    Process::spawn(shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()))
}
