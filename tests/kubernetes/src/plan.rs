//! Names, addresses and folders of the cluster. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// Nodes that there can be.
pub const MOST_NODES: u8 = 6;
/// Where the API server is reached from outside of the namespaces: loopback alone.
pub const GATEWAY: &str = "127.0.0.1:16443";
/// The network namespace of the control plane.
pub const CONTROL_SPACE: &str = "thermocline-control";

/// The IP family of all nodes, pods and Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// IPv4 only.
    V4,
    /// IPv6 only.
    V6,
}

impl Family {
    /// The API server and the DNS server, in the namespace of the control plane.
    pub fn control(self) -> IpAddr {
        self.address(88, 0, 1)
    }

    /// The API server's endpoint.
    pub fn api_server(self) -> SocketAddr {
        SocketAddr::new(self.control(), 443)
    }

    /// The cluster IP of the Service `kubernetes`.
    pub fn api_service(self) -> IpAddr {
        self.address(96, 0, 1)
    }

    /// The cluster IP of the Service `kube-dns`.
    pub fn dns_service(self) -> IpAddr {
        self.address(96, 0, 10)
    }

    /// The CIDR of all Services.
    pub fn services(self) -> String {
        format!("{}/{}", self.address(96, 0, 0), self.pick(16, 112))
    }

    /// The CIDR of all pods.
    pub fn pods(self) -> String {
        format!("{}/{}", self.address(89, 0, 0), self.pick(16, 32))
    }

    /// The prefix length of one link.
    pub fn link_prefix(self) -> u8 {
        self.pick(24, 64)
    }

    /// The value for this family.
    pub fn pick<T>(self, v4: T, v6: T) -> T {
        if self == Self::V4 { v4 } else { v6 }
    }

    fn address(self, network: u8, link: u8, host: u8) -> IpAddr {
        let v6 = Ipv6Addr::new(0xfd10, network.into(), link.into(), 0, 0, 0, 0, host.into());
        self.pick(Ipv4Addr::new(10, network, link, host).into(), v6.into())
    }
}

/// Where the cluster keeps what it writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The folder. Short: sockets below it have at most 108 bytes.
    pub root: PathBuf,
    /// The IP family of the cluster's network.
    pub family: Family,
    /// How long CoreDNS caches a record, or its absence.
    pub dns_seconds: u16,
}

impl Default for Plan {
    fn default() -> Self {
        Self { root: "/var/lib/thermocline-cluster".into(), family: Family::V4, dns_seconds: 30 }
    }
}

impl Plan {
    /// The same cluster with IPv6 addresses only.
    #[must_use]
    pub fn on_ipv6(self) -> Self {
        Self { family: Family::V6, ..self }
    }

    /// Keys and certificates.
    pub fn certificates(&self) -> PathBuf {
        self.root.join("certificates")
    }

    /// For `kubectl`, from outside of the namespaces.
    pub fn kubeconfig(&self) -> PathBuf {
        self.root.join("kubeconfig")
    }

    /// A link to the programs that the cluster was started with, including `kubectl` and `helm`.
    pub fn programs(&self) -> PathBuf {
        self.root.join("bin")
    }

    /// What the processes say.
    pub fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }

    /// The numbers of the processes.
    pub fn processes(&self) -> PathBuf {
        self.root.join("processes")
    }

    /// A node, by its number: from 1 on.
    pub fn node(&self, number: u8) -> NodePlan {
        NodePlan { number, family: self.family, root: self.root.join(format!("n{number}")) }
    }
}

/// Names, addresses and folders of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePlan {
    /// From 1 on.
    pub number: u8,
    family: Family,
    root: PathBuf,
}

impl NodePlan {
    /// `n1`, `n2`, ...
    pub fn name(&self) -> String {
        format!("n{}", self.number)
    }

    /// Three zones take turns.
    pub fn zone(&self) -> &'static str {
        ["zone-a", "zone-b", "zone-c"][usize::from(self.number - 1) % 3]
    }

    /// The network namespace.
    pub fn space(&self) -> String {
        format!("thermocline-{}", self.name())
    }

    /// The node's address.
    pub fn address(&self) -> IpAddr {
        self.family.address(88, 0, 10 + self.number)
    }

    /// The addresses of its pods.
    pub fn pods(&self) -> String {
        format!("{}/{}", self.family.address(89, self.number, 0), self.family.link_prefix())
    }

    /// Everything that it writes.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Where its containerd listens.
    pub fn containerd(&self) -> PathBuf {
        self.root.join("run/containerd.sock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_have_addresses_of_their_own_and_spread_over_three_zones() {
        let nodes: Vec<NodePlan> = (1..=MOST_NODES).map(|number| Plan::default().node(number)).collect();
        let addresses: std::collections::BTreeSet<_> = nodes.iter().map(|node| (node.address(), node.pods())).collect();
        assert_eq!(addresses.len(), usize::from(MOST_NODES));
        let zones: Vec<&str> = nodes.iter().map(NodePlan::zone).collect();
        assert_eq!(zones, ["zone-a", "zone-b", "zone-c", "zone-a", "zone-b", "zone-c"]);
        assert!(nodes.iter().all(|node| node.containerd().as_os_str().len() < 100));
    }
}
