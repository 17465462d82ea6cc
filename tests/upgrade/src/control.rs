//! `thermoctl`, pointed at one local cluster.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::programs::stdout_of;
use crate::{Programs, Site};

/// The lines that a failed test prints of all logs together. Its error follows them, and CI shows only the start of the output.
const LOG_LINES: usize = 32;

/// Runs commands against a local cluster.
#[derive(Debug)]
pub struct Control {
    /// The name of the StorageCluster.
    pub name: &'static str,
    /// The cluster's directory and addresses.
    pub site: Site,
    /// The build that runs the commands.
    pub supervisor: Programs,
    /// Further environment variables of each command.
    pub environment: Vec<(String, String)>,
}

impl Control {
    /// `thermoctl ARGUMENTS -o json`, for commands that may fail or that print several documents.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(&self.supervisor, arguments)
    }

    /// Runs `thermoctl ARGUMENTS -o json` of a build against this cluster. It must succeed.
    pub fn json(&self, programs: &Programs, arguments: &[&str]) -> Result<Value> {
        let text = stdout_of(&mut self.command_of(programs, arguments))?;
        serde_json::from_str(&text).with_context(|| format!("thermoctl {arguments:?} printed {text:?}"))
    }

    /// As [`Self::json`], with the supervisor's build.
    pub fn run(&self, arguments: &[&str]) -> Result<Value> {
        self.json(&self.supervisor, arguments)
    }

    /// Applies manifests.
    pub fn apply(&self, manifests: &str) -> Result<()> {
        let mut file = tempfile::Builder::new().prefix("applied").suffix(".yaml").tempfile_in(&self.site.directory)?;
        file.write_all(manifests.as_bytes())?;
        stdout_of(self.command(&["apply", "-f"]).arg(file.path())).map(drop)
    }

    /// Starts the supervisor from the site's manifests, and waits until the shards have settled.
    pub fn up(&self) -> Result<()> {
        self.start_supervisor()?;
        self.settled_shards().map(drop)
    }

    /// Starts the supervisor from the site's manifests, and waits until the cluster is ready.
    pub fn start_supervisor(&self) -> Result<()> {
        let mut up = self.command(&["local", "up", "--address", &self.site.address.to_string(), "-f"]);
        stdout_of(up.arg(self.site.manifests())).map(drop)
    }

    /// Ends a failed test: prints the end of each log, saves the whole logs, and stops the cluster.
    pub fn abort(&self) {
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
        if let Err(error) = self.run(&["local", "down"]) {
            eprintln!("the cluster did not stop: {error:#}");
        }
    }

    fn command_of(&self, programs: &Programs, arguments: &[&str]) -> Command {
        let mut command = thermoctl(&self.site, programs, arguments);
        command.envs(self.environment.iter().cloned());
        command
    }
}

/// `thermoctl ARGUMENTS -o json` against the cluster at `site`.
pub(crate) fn thermoctl(site: &Site, programs: &Programs, arguments: &[&str]) -> Command {
    let mut command = programs.command("thermoctl");
    command.env("THERMOCLINE_HOME", site.state()).env("THERMOCLINE_NODE_BINARY", node_link(site));
    command.args(["-o", "json", "--timeout", "60s"]).args(arguments);
    command
}

pub(crate) fn node_link(site: &Site) -> PathBuf {
    site.directory.join("thermocline-node")
}

/// One YAML document with an object.
#[must_use]
pub fn manifest(kind: &str, name: &str, spec: &Value) -> String {
    let object =
        json!({"apiVersion": "thermocline.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec});
    format!("---\n{object}\n")
}

/// The metrics of the node with this HTTP address, as text.
pub fn scrape(http: SocketAddr) -> Result<String> {
    let mut connection = TcpStream::connect(http)?;
    connection.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut text = String::new();
    connection.read_to_string(&mut text)?;
    Ok(text)
}

/// The value of one series of the node with this HTTP address.
pub fn metric(http: SocketAddr, series: &str) -> Result<f64> {
    let text = scrape(http)?;
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("{http} has no series {series}"))?.trim().parse()?)
}
