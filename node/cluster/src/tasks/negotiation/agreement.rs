//! Decides which features every node supports. Pure.

use std::collections::{BTreeMap, BTreeSet};

use thermocline_proto::v1::ShardRoute;
use thermocline_shard::NodeId;

use crate::membership::FeatureNames;

/// The nodes that have replicas of these shards, which are in key order.
///
/// `None` if the shards do not cover the key space: the index then lacks a shard, whose members may be other nodes.
pub(super) fn members(routes: &[ShardRoute]) -> Option<BTreeSet<NodeId>> {
    let is_joined = routes.windows(2).all(|pair| !pair[0].end.is_empty() && pair[0].end >= pair[1].start);
    let is_whole = is_joined && routes.first()?.start.is_empty() && routes.last()?.end.is_empty();
    is_whole.then(|| routes.iter().flat_map(|route| &route.replicas).map(|replica| NodeId(replica.node)).collect())
}

/// The features that every reporting node supports, provided that every member has reported.
///
/// A node without replicas counts while it is reachable, because it forwards requests.
pub(super) fn agreed(members: &BTreeSet<NodeId>, reports: &BTreeMap<NodeId, FeatureNames>) -> FeatureNames {
    if !members.iter().all(|member| reports.contains_key(member)) {
        return FeatureNames::new();
    }
    reports.values().cloned().reduce(|common, report| &common & &report).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use thermocline_proto::v1::ReplicaRoute;

    use super::*;

    fn names(names: &[&str]) -> FeatureNames {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn agreed_by(members: &[u64], reports: &[(u64, &[&str])]) -> FeatureNames {
        let reports = reports.iter().map(|(node, report)| (NodeId(*node), names(report))).collect();
        agreed(&members.iter().copied().map(NodeId).collect(), &reports)
    }

    fn route(start: &'static str, end: &'static str, nodes: &[u64]) -> ShardRoute {
        let replicas = nodes.iter().map(|node| ReplicaRoute { node: *node, ..ReplicaRoute::default() }).collect();
        ShardRoute { start: start.into(), end: end.into(), replicas, ..ShardRoute::default() }
    }

    #[test]
    fn only_features_that_every_member_supports_are_agreed() {
        assert_eq!(agreed_by(&[1, 2], &[(1, &["a", "b"]), (2, &["b", "c"])]), names(&["b"]));
    }

    #[test]
    fn an_unreachable_member_blocks_every_feature() {
        assert_eq!(agreed_by(&[1, 2], &[(1, &["a"])]), names(&[]));
    }

    #[test]
    fn an_old_node_without_replicas_blocks_a_feature_while_it_is_reachable() {
        assert_eq!(agreed_by(&[1], &[(1, &["a"]), (2, &[])]), names(&[]));
    }

    #[test]
    fn members_are_known_only_from_an_index_that_covers_every_key() {
        let (left, right) = (route("", "m", &[1, 2]), route("m", "", &[2, 3]));
        assert_eq!(members(&[left.clone(), right.clone()]), Some([1, 2, 3].map(NodeId).into()));
        for partial in [vec![], vec![left.clone()], vec![right], vec![left, route("n", "", &[3])]] {
            assert_eq!(members(&partial), None, "{partial:?}");
        }
    }
}
