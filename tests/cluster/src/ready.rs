//! The ready file of a node.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;

pub(crate) const READY_FILE: &str = "ready.json";

#[derive(Debug, Deserialize)]
pub(crate) struct Ready {
    pub(crate) kv: SocketAddr,
    pub(crate) admin: SocketAddr,
    pub(crate) http: SocketAddr,
}

impl Ready {
    pub(crate) fn read(directory: &Path) -> Result<Self> {
        let path = directory.join(READY_FILE);
        Ok(serde_json::from_slice(&std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?)?)
    }
}
