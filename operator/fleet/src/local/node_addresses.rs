//! `layers.yaml`: the addresses of all nodes. The routing file cannot hold them, because clients take its nodes for Active ones.

use std::net::SocketAddr;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use thermocline_crds::v1alpha1::Layer;

use super::layout::{Layout, write_in_one_step};
use crate::home::{NodeRun, Reach};
use crate::roster::pool_of;

/// The listeners of a node of any layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeAddresses {
    /// The node's name.
    pub name: String,
    /// Its pool.
    pub pool: String,
    /// Its layer.
    pub layer: Layer,
    /// The client port.
    pub kv: String,
    /// The admin port.
    pub admin: String,
    /// Metrics and health checks.
    pub http: String,
    /// The Redis port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redis: Option<SocketAddr>,
}

#[derive(Serialize, Deserialize)]
struct File {
    nodes: Vec<NodeAddresses>,
}

impl NodeAddresses {
    /// The nodes of a local cluster. Empty until a supervisor has published them.
    ///
    /// # Errors
    /// The file cannot be read or parsed.
    pub fn read(layout: &Layout) -> io::Result<Vec<Self>> {
        match fs::read(layout.layers()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            text => serde_yaml::from_slice(&text?).map(|File { nodes }| nodes).map_err(io::Error::other),
        }
    }

    pub(super) fn write(layout: &Layout, runs: &[&NodeRun]) -> io::Result<()> {
        let nodes = runs.iter().map(|run| {
            let Reach { kv, admin, http } = run.reach();
            let pool = pool_of(&run.name).unwrap_or_default().to_owned();
            Self { name: run.name.clone(), pool, layer: run.layer(), kv, admin, http, redis: run.redis() }
        });
        let text = serde_yaml::to_string(&File { nodes: nodes.collect() }).map_err(io::Error::other)?;
        write_in_one_step(&layout.layers(), text.as_bytes())
    }
}
