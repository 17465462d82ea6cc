//! A node runs, but its replicas cannot serve. Each test carries out the planner's repairs until it plans no more.

use std::time::Duration;

use super::*;
use crate::{
    NodeId, Policy, Priority, check_again,
    fleet::{Role, Shard, Trends},
    test_fleet::{fleet, node, shard},
};

const SICK: NodeId = NodeId(2);

/// The sick node follows shards 1 to 5, and has the witness of shard 6.
fn cluster(nodes: u64) -> FleetParts {
    let shards = (1..=6).map(|id| shard(id, if id < 6 { &[1, 2, 3] } else { &[1, 3, 2] }));
    fleet((1..=nodes).map(node).collect(), shards.collect())
}

/// The cluster once it rests under the default policy, while the replicas on `sick` have been faulty for so many seconds.
fn repaired(mut parts: FleetParts, sick: &[NodeId], seconds: u64) -> FleetParts {
    let (policies, since) = (Policies::all(Policy::default()), NOW - Duration::from_secs(seconds));
    for _ in 0..50 {
        let replicas = parts.shards.iter().flat_map(|shard| &shard.replicas);
        let faulty =
            replicas.filter(|replica| sick.contains(&replica.node)).map(|replica| (replica.id, since)).collect();
        let trends = Trends { faulty, impaired: sick.iter().copied().collect(), ..Trends::default() };
        let fleet = state(parts.clone()).with_trends(trends);
        let proposals = crate::plan(&fleet, &policies, NOW).proposals;
        let Some(repair) = proposals.iter().find(|proposal| proposal.priority == Priority::Critical) else {
            return parts;
        };
        assert_eq!((check_again(repair, &fleet, &policies, NOW), repair.needs_approval), (Ok(()), false));
        let newest = parts.shards.iter().flat_map(|shard| &shard.replicas).map(|replica| replica.id.0).max().unwrap();
        parts.change(&repair.change, newest + 1, NOW);
    }
    panic!("the repairs do not end: {:#?}", parts.shards);
}

/// Each shard's numbers of data replicas and witnesses on other nodes than `without`.
fn voters(parts: &FleetParts, without: &[NodeId]) -> Vec<[usize; 2]> {
    let count = |shard: &Shard, role| shard.members(role).filter(|replica| !without.contains(&replica.node)).count();
    parts.shards.iter().map(|shard| [Role::Data, Role::Witness].map(|role| count(shard, role))).collect()
}

#[test]
fn replicas_of_every_role_move_to_a_spare_node_after_node_lost_after() {
    assert_eq!(repaired(cluster(4), &[SICK], 29).shards, cluster(4).shards);
    let parts = repaired(cluster(4), &[SICK], 31);
    assert_eq!(voters(&parts, &[SICK]), [[2, 1]; 6]);
    assert!(parts.shards.iter().all(|shard| shard.replica_on(SICK).is_none()));
}

#[test]
fn without_a_healthy_spare_the_witness_stands_in_until_the_node_recovers() {
    for nodes in [3, 4] {
        let sick = [SICK, NodeId(4)];
        let parts = repaired(cluster(nodes), &sick, 31);
        assert_eq!(voters(&parts, &sick), [[2, 0]; 6]);
        assert_eq!(voters(&repaired(parts, &[], 0), &[]), [[2, 1]; 6]);
    }
}

#[test]
fn a_spare_node_that_joins_later_restores_full_replication() {
    let mut parts = repaired(cluster(3), &[SICK], 31);
    parts.nodes.push(node(4));
    assert_eq!(voters(&repaired(parts, &[SICK], 60), &[SICK]), [[2, 1]; 6]);
}

#[test]
fn a_faulty_replica_stays_while_the_other_copy_is_unsound() {
    let mut parts = cluster(4);
    parts.shards.iter_mut().for_each(|shard| shard.replicas[0].healthy = false);
    assert_eq!(repaired(parts.clone(), &[SICK], 600).shards, parts.shards);
}
