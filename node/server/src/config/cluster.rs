//! The part of a configuration that makes a node one of a cluster with shards.

use std::net::IpAddr;

use thermocline_cluster::ClusterSettings;
use thermocline_node_config::{NodeConfig, OwnedRange, ShardsConfig};

use super::error::Problems;

const ID_ALLOWED: &str = "1 to 63 letters, digits or `-`";
const ADDRESS_ALLOWED: &str = "host:port of the `listen.peer` of another node";
const HOST_ALLOWED: &str = "a host name or an IP address without a port; put an IPv6 address in brackets: [::1]";
const SOURCE_ALLOWED: &str = "an IP address of this host; omit the field to let the system choose";

/// What the node is told of its cluster; `None` after a problem.
pub fn check(problems: &mut Problems, shards: &ShardsConfig, config: &NodeConfig) -> Option<ClusterSettings> {
    let ShardsConfig { cluster_id, seeds, zone, advertise, source } = shards;
    let before = problems.count();
    let plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if cluster_id.is_empty() || cluster_id.len() > 63 || !plain(cluster_id) {
        problems.add("shards.clusterId", format!("is {cluster_id:?}"), ID_ALLOWED);
    }
    for (index, seed) in seeds.iter().enumerate() {
        let port = seed.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
        if !matches!(port, Some(Ok(_))) {
            problems.add(format!("shards.seeds[{index}]"), format!("is {seed:?}"), ADDRESS_ALLOWED);
        }
    }
    if let Some(host) = advertise.as_deref().filter(|host| !is_host(host)) {
        problems.add("shards.advertise", format!("is {host:?}"), HOST_ALLOWED);
    }
    if let Some(source) = source.filter(IpAddr::is_unspecified) {
        problems.add("shards.source", format!("is {source}"), SOURCE_ALLOWED);
    }
    if config.listen.peer.is_none() {
        problems.add(
            "listen.peer",
            "is missing".to_owned(),
            "an address for traffic between nodes, which `shards` requires",
        );
    }
    if config.range != OwnedRange::default() {
        problems.add(
            "range",
            "is set".to_owned(),
            "only without `shards`, because shards determine the node's keys; remove the field",
        );
    }
    (problems.count() == before).then(|| ClusterSettings {
        id: cluster_id.clone(),
        seeds: seeds.clone(),
        zone: zone.clone(),
        advertise: advertise.clone(),
        source: *source,
    })
}

/// Whether a port can be put behind it.
fn is_host(text: &str) -> bool {
    let in_brackets = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match in_brackets {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)),
    }
}
