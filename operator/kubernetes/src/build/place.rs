//! Where a node is, seen from its pod and from others.

use std::net::{IpAddr, Ipv4Addr};

use thermocline_fleet::home::Place;

use super::pod::{ROOT, TIERS};
use super::surroundings::Surroundings;
use crate::names::nodes_service;

/// A node listens on all addresses of its pod, which change, and is reached by a name, which stays.
pub fn place(namespace: &str, cluster: &str, node: &str, surroundings: Surroundings) -> Place {
    Place {
        address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        host: Some(format!("{node}.{}.{namespace}.svc", nodes_service(cluster))),
        root: ROOT.into(),
        tiers: TIERS.into(),
        runs_in: surroundings.written(),
    }
}
