//! The bandwidth of each node, from the links that snapshot transfers have measured.

use std::collections::BTreeMap;

use thermocline_planner::NodeId;
use thermocline_planner::fleet::Node;
use thermocline_proto::v1;

/// The bandwidths of the nodes for which one is known, in bytes per second.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeBandwidths(BTreeMap<NodeId, u64>);

impl NodeBandwidths {
    /// From each link and the id of its sender.
    ///
    /// A link is as slow as its slower end, so a node is as fast as its fastest link. If that is only a lower bound, the node's
    /// bandwidth stays unknown.
    pub(crate) fn of(links: impl IntoIterator<Item = (u64, v1::PeerBandwidth)>) -> Self {
        let mut fastest: BTreeMap<NodeId, v1::PeerBandwidth> = BTreeMap::new();
        for (sender, link) in links {
            for node in [sender, link.node] {
                let best = fastest.entry(NodeId(node)).or_insert(link);
                if link.bytes_per_second > best.bytes_per_second {
                    *best = link;
                }
            }
        }
        let measured = fastest.into_iter().filter(|(_, link)| !link.lower_bound);
        Self(measured.map(|(node, link)| (node, link.bytes_per_second)).collect())
    }

    /// Replaces the assumed bandwidth of the nodes that were measured.
    ///
    /// A measured transfer has already competed with the node's other traffic. That traffic therefore counts only as far as it
    /// leaves less of the assumed bandwidth than the transfer reached.
    pub(crate) fn apply(&self, nodes: &mut [Node]) {
        for node in nodes {
            if let Some(measured) = self.0.get(&node.id) {
                let headroom = node.load.bandwidth.saturating_sub(*measured);
                node.load.network_used = node.load.network_used.saturating_sub(headroom);
                node.load.bandwidth = *measured;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebalance::state::DEFAULT_BANDWIDTH;
    use crate::rebalance::test_fleet::{NOW, desired, held, named, three_nodes};
    use crate::rebalance::{Moves, fleet_parts};

    /// The bandwidths of three nodes, from links given as sender, receiver, bytes per second and whether that is a lower bound.
    fn bandwidths(links: &[(u64, u64, u64, bool)]) -> Vec<u64> {
        let links = links.iter().map(|&(sender, node, bytes_per_second, lower_bound)| {
            (sender, v1::PeerBandwidth { node, bytes_per_second, lower_bound })
        });
        let mut nodes = fleet_parts(&desired(3), &named(three_nodes(held(1))), &Moves::default(), NOW).nodes;
        NodeBandwidths::of(links).apply(&mut nodes);
        nodes.iter().map(|node| node.load.bandwidth).collect()
    }

    #[test]
    fn network_use_is_not_subtracted_twice_from_a_measured_bandwidth() {
        let mut nodes = fleet_parts(&desired(3), &named(three_nodes(held(1))), &Moves::default(), NOW).nodes;
        for (node, used) in nodes.iter_mut().zip([500, DEFAULT_BANDWIDTH - 40, 500]) {
            node.load.network_used = used;
        }
        let link = v1::PeerBandwidth { node: 2, bytes_per_second: 100, lower_bound: false };
        NodeBandwidths::of([(1, link)]).apply(&mut nodes);
        let left: Vec<u64> = nodes.iter().map(|node| node.load.bandwidth - node.load.network_used).collect();
        assert_eq!(left, [100, 40, DEFAULT_BANDWIDTH - 500]);
    }

    #[test]
    fn a_node_is_as_fast_as_its_fastest_link_and_has_the_default_until_one_is_measured() {
        let default = DEFAULT_BANDWIDTH;
        assert_eq!(bandwidths(&[]), [default; 3]);
        assert_eq!(bandwidths(&[(1, 2, 10, false)]), [10, 10, default]);
        assert_eq!(bandwidths(&[(1, 2, 10, false), (3, 1, 90, false)]), [90, 10, 90]);
        assert_eq!(bandwidths(&[(1, 2, 10, false), (1, 3, 32, true)]), [default, 10, default]);
        assert_eq!(bandwidths(&[(1, 2, 10, false), (1, 3, 1, true)]), [10, 10, default]);
    }
}
