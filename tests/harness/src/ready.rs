//! The ready file of a node.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;

/// The name of the file in a node's directory.
pub const READY_FILE: &str = "ready.json";

/// What a node reports once it listens.
#[derive(Debug, Deserialize)]
pub struct Ready {
    /// Its client port.
    pub kv: SocketAddr,
    /// Its admin port.
    pub admin: SocketAddr,
    /// Its metrics port.
    pub http: SocketAddr,
    /// Its process id.
    pub pid: u32,
}

impl Ready {
    /// Reads the file in a node's directory.
    pub fn read(directory: &Path) -> Result<Self> {
        let path = directory.join(READY_FILE);
        Ok(serde_json::from_slice(&std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?)?)
    }
}
