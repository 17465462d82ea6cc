//! A local cluster whose traffic passes through TCP proxies that can delay or throttle it.
//!
//! Each node advertises its proxy's address and connects from its own, so every pair of nodes has a link of its own.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;

use thermocline_faults::{Crossing, Flow, Rule};
use thermocline_harness::stdout_of;

use crate::local_fleet::quickstart::*;

/// A fleet has eight addresses: the nodes take the first half, and their proxies the second.
const PROXY_OFFSET: u32 = 4;
/// The Kv, admin and peer ports.
const PORTS: [u16; 3] = [7400, 7401, 7403];
/// The source address of clients, which bind none.
pub const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The proxies, by the address of the node behind them.
pub struct Links(Vec<(IpAddr, Crossing)>);

impl Links {
    /// Starts the proxies and a cluster of at most four nodes behind them.
    pub async fn up(fleet: &Fleet, manifests: &str) -> Self {
        Self::up_in_zones(fleet, manifests, ["local"; 2]).await
    }

    /// As [`up`](Self::up), with the first node in one zone and the others in another. A local pool has only one zone.
    pub async fn up_in_zones(fleet: &Fleet, manifests: &str, [first_zone, other_zone]: [&str; 2]) -> Self {
        let first = fleet.address.parse::<Ipv4Addr>().unwrap().to_bits();
        let address = |index: u32| IpAddr::V4(Ipv4Addr::from_bits(first + index));
        let mut proxies = Vec::new();
        for node in 0..PROXY_OFFSET {
            for port in PORTS {
                let listen = SocketAddr::new(address(node + PROXY_OFFSET), port);
                let sources = (0..PROXY_OFFSET).map(address).chain([CLIENTS]);
                let proxy = Crossing::open(listen, SocketAddr::new(address(node), port), sources).await.unwrap();
                proxies.push((address(node), proxy));
            }
        }
        // No manifest sets these fields, so a wrapper does. Its second argument is the node's configuration file.
        let script = format!(
            r#"#!/bin/sh
own=$(sed -n 's/^ *kv: *\([0-9.]*\):.*/\1/p' "$2")
proxy=${{own%.*}}.$((${{own##*.}} + {PROXY_OFFSET}))
if [ "$own" = {first_node} ]; then zone={first_zone}; else zone={other_zone}; fi
exec '{program}' "$@" --set "shards.zone=$zone" --set "shards.source=$own" --set "shards.advertise=$proxy" --set "shards.seeds=['{seed}:7403']"
"#,
            program = fleet.programs.node().display(),
            first_node = address(0),
            seed = address(PROXY_OFFSET),
        );
        let wrapper = fleet.directory().join("node-behind-proxy");
        std::fs::write(&wrapper, script).unwrap();
        std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755)).unwrap();
        stdout_of(fleet.local_up(manifests.as_ref()).env("THERMOCLINE_NODE_BINARY", wrapper)).unwrap();
        Self(proxies)
    }

    /// Applies a flow to both directions of all connections between two addresses.
    pub fn set(&self, one: IpAddr, other: IpAddr, flow: Flow) {
        for (from, to) in [(one, other), (other, one)] {
            for (_, proxy) in self.0.iter().filter(|(node, _)| *node == to) {
                proxy.set(from, Rule::both(flow));
            }
        }
    }
}

/// A node's own admin address, which no proxy is in front of. The node connects from the same IP address.
pub fn admin_address(fleet: &Fleet, node: &str) -> SocketAddr {
    fleet.get(&["tcn", node])["status"]["adminAddress"].as_str().unwrap().parse().unwrap()
}
