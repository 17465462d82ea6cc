//! Clusters that start from a fixture.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;
use thermocline_upgrade::fixture::{self, Addresses};

use crate::{Cluster, Spec};

impl Cluster {
    /// Unpacks a fixture that was recorded with a Redis listener, and starts its cluster from the recorded manifests. The fixture's
    /// other files are in [`Self::directory`]. [`Self::apply`] does not know the recorded objects.
    pub fn open(archive: &Path, addresses: Addresses) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("thermocline-layers-").tempdir()?;
        let site = fixture::unpack_site(archive, directory.path(), addresses)?;
        let redis_port = redis_port(&std::fs::read_to_string(site.manifests())?)?;
        Self::launch(Spec::default(), directory, site, Some(redis_port))
    }
}

/// Each manifest is one line of JSON.
fn redis_port(manifests: &str) -> Result<u16> {
    let mut objects = manifests.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let port = objects.find_map(|object| object["spec"]["listeners"]["redis"].as_u64());
    Ok(port.context("the fixture has no Redis listener")?.try_into()?)
}
