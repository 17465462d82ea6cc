//! The configuration and the data of a node.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{CONFIG_FILE, Node};
use crate::{CLUSTER, spec::merge};

/// A temporary directory that outlasts restarts. By default it holds a standalone node with three tiers, on free ports.
#[derive(Debug)]
pub struct NodeDirectory(TempDir);

impl Default for NodeDirectory {
    fn default() -> Self {
        Self::new_in(std::env::temp_dir())
    }
}

impl NodeDirectory {
    /// Creates it under `parent`.
    pub fn new_in(parent: impl AsRef<Path>) -> Self {
        let directory = Self(tempfile::tempdir_in(parent).unwrap());
        let path = directory.path();
        let config = json!({
            "node": "node-a", "cluster": CLUSTER, "root": path.join("root"), "memoryLimit": "256Mi",
            "listen": {"kv": "127.0.0.1:0", "admin": "127.0.0.1:0", "http": "127.0.0.1:0"},
            "tiers": [
                {"name": "hot", "rank": 0, "medium": "NVMe", "path": path.join("hot"), "size": "1Gi"},
                {"name": "warm", "rank": 10, "medium": "SSD", "path": path.join("warm"), "size": "2Gi"},
                {"name": "cold", "rank": 20, "medium": "HDD", "path": path.join("cold"), "size": "4Gi"},
            ],
        });
        fs::write(directory.config(), config.to_string()).unwrap();
        directory
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// The configuration file.
    pub fn config(&self) -> PathBuf {
        self.path().join(CONFIG_FILE)
    }

    /// Applies a JSON merge patch to the configuration of the next start.
    pub fn configure(&self, patch: Value) {
        let mut config: Value = serde_json::from_slice(&fs::read(self.config()).unwrap()).unwrap();
        merge(&mut config, patch);
        fs::write(self.config(), config.to_string()).unwrap();
    }

    /// Starts the node, and waits until it listens.
    pub fn start(&self, arguments: &[&str]) -> Node {
        Node::spawn(Node::command().args(arguments), self.path()).unwrap()
    }

    /// Runs a node that exits by itself.
    pub fn run(&self, arguments: &[&str]) -> Output {
        Node::command().arg("--config").arg(self.config()).args(arguments).output().unwrap()
    }
}
