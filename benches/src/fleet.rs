//! The local cluster of a benchmark.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Context;
pub use thermocline_harness::Cluster as Fleet;
use thermocline_harness::{Programs, Site};

/// Beside the addresses of etcd's members and of a fleet that somebody runs.
pub const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 7, 1);

/// Starts the manifests' nodes and waits until they are ready. `thermoctl`: by default the one beside this program.
pub fn start(thermoctl: Option<&Path>, manifests: &Path, directory: &Path) -> anyhow::Result<Fleet> {
    launch(FIRST_ADDRESS, thermoctl, manifests, directory, Vec::new())
}

/// Like [`start`], with the address of the first node, and environment variables that the nodes inherit.
pub fn launch(
    address: Ipv4Addr,
    thermoctl: Option<&Path>,
    manifests: &Path,
    directory: &Path,
    environment: Vec<(&str, OsString)>,
) -> anyhow::Result<Fleet> {
    let program = thermoctl.map_or_else(std::env::current_exe, std::path::absolute).context("find the programs")?;
    // The manifests choose the ports.
    let site = Site { directory: directory.canonicalize().context("find the directory")?, address, ports: [0; 4] };
    let mut fleet = Fleet::at(site, Programs::at(&program.with_file_name(""))?);
    fleet.environment.extend(environment.into_iter().map(|(name, value)| (name.to_owned(), value)));
    fleet.up_from(manifests)?;
    Ok(fleet)
}
