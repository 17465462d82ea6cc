//! The cluster that `local up` creates without manifests: a built-in copy of `examples/quickstart`.

use std::{net::Ipv4Addr, path::PathBuf};

use thermocline_crds::Object;
use thermocline_fleet::{
    desired::desired,
    local::{OneMachine, taken_addresses},
    revision::Memory,
};

use crate::{CommandError, command::manifests};

/// The name of its StorageCluster, and so of its state directory.
pub(super) const NAME: &str = "demo";
/// The Redis port in its manifest, which is also the default of Redis clients.
pub(super) const REDIS_PORT: u16 = 6379;
const LAST_REDIS_PORT: u16 = 6399;

const CLUSTER: &str = include_str!("../../../../../examples/quickstart/cluster.yaml");
const POLICY: &str = include_str!("../../../../../examples/quickstart/policy.yaml");
const POOL: &str = include_str!("../../../../../examples/quickstart/pool.yaml");
const TIERS: &str = include_str!("../../../../../examples/quickstart/tiers.yaml");

pub(super) fn objects(redis_port: u16) -> Result<Vec<Object>, CommandError> {
    let cluster = CLUSTER.replace(&format!("redis: {REDIS_PORT}"), &format!("redis: {redis_port}"));
    manifests::built_in(&[cluster.as_str(), POLICY, POOL, TIERS])
}

/// Refuses an address that other hosts could reach.
pub(super) fn require_loopback(address: Ipv4Addr) -> Result<(), CommandError> {
    if address.is_loopback() {
        return Ok(());
    }
    Err(CommandError::Usage(format!(
        "the default cluster has no TLS or passwords, so it listens only on loopback addresses; to listen on {address}, pass manifests with -f"
    )))
}

/// The first Redis port that is free for every node. Without one, [`REDIS_PORT`], whose conflict the start then reports.
pub(super) fn free_redis_port(first_address: Ipv4Addr, nodes_folder: PathBuf) -> Result<u16, CommandError> {
    let machine = OneMachine { first_address, nodes_folder };
    for port in REDIS_PORT..=LAST_REDIS_PORT {
        let wanted = desired(&objects(port)?, &machine, &mut Memory::default());
        let taken = taken_addresses(wanted.nodes.values().map(|node| &node.run));
        if taken.iter().all(|one| one.address.port() != port) {
            return Ok(port);
        }
    }
    Ok(REDIS_PORT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_cluster_is_the_quick_start() {
        let example = manifests::read_objects(&["../../examples/quickstart".into()]).unwrap().objects;
        assert_eq!(objects(REDIS_PORT).unwrap(), example);
        assert_eq!(example[0].name(), NAME);
        assert_ne!(objects(LAST_REDIS_PORT).unwrap(), example);
    }

    #[test]
    fn only_loopback_addresses_are_accepted() {
        assert!(require_loopback(Ipv4Addr::new(127, 0, 1, 1)).is_ok());
        assert!(require_loopback(Ipv4Addr::UNSPECIFIED).is_err());
    }
}
