//! Clusters that start from a fixture.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;
use thermocline_upgrade::Control;
use thermocline_upgrade::fixture::{self, Addresses};

use crate::{Cluster, NODES, Spec, until};

impl Cluster {
    /// Unpacks a fixture that was recorded with a Redis listener, and starts its cluster from the recorded manifests. The fixture's
    /// other files are in [`Self::directory`]. [`Self::apply`] does not know the recorded objects.
    pub fn open(archive: &Path, addresses: Addresses) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("thermocline-layers-").tempdir()?;
        let site = fixture::unpack_site(archive, directory.path(), addresses)?;
        let redis_port = redis_port(&std::fs::read_to_string(site.manifests())?)?;
        let up = if site.node(NODES[1]).exists() { Control::up } else { start_single_node };
        Self::launch(Spec::default(), directory, site, Some(redis_port), up)
    }
}

/// A node with a quarantined range serves, but its cluster is never ready, so `local up` fails and leaves it running.
fn start_single_node(control: &Control) -> Result<()> {
    let mut up =
        control.command(&["local", "up", "--wait", "1s", "--address", &control.site.address.to_string(), "-f"]);
    let output = up.arg(control.site.manifests()).output()?;
    until("the node serves", || control.run(&["shards"])).map(drop).with_context(|| format!("{output:?}"))
}

/// Each manifest is one line of JSON.
fn redis_port(manifests: &str) -> Result<u16> {
    let mut objects = manifests.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let port = objects.find_map(|object| object["spec"]["listeners"]["redis"].as_u64());
    Ok(port.context("the fixture has no Redis listener")?.try_into()?)
}
