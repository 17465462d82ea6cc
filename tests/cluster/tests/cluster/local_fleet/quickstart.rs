//! The quick start's cluster, as a user edits it and reads its output.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use thermocline_client::{Client, Options};
use thermocline_fleet::local::{Layout, NodeProcess, process};
use thermocline_harness::{Cluster, stdout_of, until};

/// It states only defaults, for tests to edit.
const POLICY: &str = "apiVersion: thermocline.dev/v1alpha1
kind: MigrationPolicy
metadata:
  name: by-heat
spec:
  cluster: demo
  hysteresis: 2
  minResidency: 10m
";

pub struct Fleet {
    cluster: Cluster,
    pub address: String,
    policy: String,
}

impl Deref for Fleet {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Fleet {
    /// It does not run yet.
    pub fn new() -> Self {
        Self::of(Cluster::new().unwrap())
    }

    pub fn of(mut cluster: Cluster) -> Self {
        cluster.name = "demo".to_owned();
        Self { address: cluster.site.address.to_string(), cluster, policy: POLICY.to_owned() }
    }

    /// Leaders and replicas stay where a test puts them, however busy the host is.
    pub fn pinned() -> Self {
        Self { policy: format!("{POLICY}  triggers: {{disabled: [Rebalance, NodeOverload]}}\n"), ..Self::new() }
    }

    /// Starts so many nodes, and waits until the cluster is ready.
    pub fn started(self, nodes: usize) -> Self {
        self.up_from(self.manifests("pool.yaml", "replicas: 3", &format!("replicas: {nodes}"))).unwrap();
        self
    }

    pub fn layout(&self) -> Layout {
        Layout::new(self.site.state())
    }

    pub fn output(&self, arguments: &[&str]) -> Output {
        self.command().args(arguments).output().unwrap()
    }

    /// `thermoctl` as the last argument of another program.
    pub fn command_under(&self, program: &str, arguments: &[&str]) -> Command {
        let (inner, mut outer) = (self.command(), Command::new(program));
        outer.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        outer.args(arguments).arg(inner.get_program());
        outer
    }

    /// Runs a command that must succeed and returns what it printed.
    pub fn ok(&self, arguments: &[&str]) -> String {
        stdout_of(self.command().args(arguments)).unwrap()
    }

    /// Runs a command that must fail with this exit code and returns what it said.
    pub fn refused(&self, arguments: &[&str], code: i32) -> String {
        let output = self.output(arguments);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stderr)
    }

    /// The quick start's manifests, with the test's policy.
    pub fn quickstart(&self) -> PathBuf {
        self.copy_quickstart("quickstart")
    }

    fn copy_quickstart(&self, name: &str) -> PathBuf {
        let folder = self.directory().join(name);
        std::fs::create_dir_all(&folder).unwrap();
        for entry in std::fs::read_dir(examples("quickstart")).unwrap() {
            let path = entry.unwrap().path();
            std::fs::copy(&path, folder.join(path.file_name().unwrap())).unwrap();
        }
        std::fs::write(folder.join("policy.yaml"), &self.policy).unwrap();
        folder
    }

    /// The folder of manifests of the quick start with one of them changed.
    pub fn manifests(&self, file: &str, from: &str, to: &str) -> String {
        let folder = self.copy_quickstart("manifests");
        std::fs::copy(self.edited(file, from, to), folder.join(file)).unwrap();
        folder.to_str().unwrap().to_owned()
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.layout().supervisor_log()).unwrap_or_default()
    }

    /// Writes a manifest of one object that was changed as a person would edit it.
    pub fn edited(&self, file: &str, from: &str, to: &str) -> String {
        let text = std::fs::read_to_string(self.quickstart().join(file)).unwrap();
        assert!(text.contains(from), "{from} stands in {file}");
        let path = self.directory().join(file);
        std::fs::write(&path, text.replacen(from, to, 1)).unwrap();
        path.to_str().unwrap().to_owned()
    }

    pub fn get(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.ok(&[&["get", "-o", "json"], arguments].concat())).unwrap()
    }

    /// The processes of the nodes, by name.
    pub fn pids(&self) -> Vec<(String, u32)> {
        NodeProcess::alive(&self.layout()).into_iter().map(|(name, record)| (name, record.process.pid)).collect()
    }

    /// A client with the product's default timeout.
    pub async fn client(&self) -> Client {
        self.client_with(Options::default()).await.unwrap()
    }
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub fn examples(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(name)
}

/// Manifests with small shards and short intervals, under which shards move within seconds.
pub fn small_shards() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("small-shards")
}

pub fn kill(pid: u32) {
    let process = process::started(pid).unwrap();
    assert!(process::signal(&process, rustix::process::Signal::KILL).unwrap());
    until("the process has ended", || !process::is_alive(&process));
}

pub fn condition<'a>(object: &'a Value, about: &str) -> &'a Value {
    object["status"]["conditions"].as_array().unwrap().iter().find(|one| one["type"] == about).unwrap()
}
