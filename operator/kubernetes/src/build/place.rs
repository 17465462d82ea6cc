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

/// The names of a cluster's Services and pods, in every form that DNS resolves. `CLUSTER.NAMESPACE.svc` is the first.
pub fn dns_names(namespace: &str, cluster: &str) -> Vec<String> {
    let nodes = nodes_service(cluster);
    let names = [cluster, &nodes, &format!("*.{nodes}")].map(|name| qualified(namespace, name)).into_iter().flatten();
    names.chain([cluster.to_owned(), nodes]).collect()
}

/// The forms of a name that resolve from other namespaces.
pub fn qualified(namespace: &str, name: &str) -> [String; 3] {
    [".svc", ".svc.cluster.local", ""].map(|suffix| format!("{name}.{namespace}{suffix}"))
}
