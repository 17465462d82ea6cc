//! A witness stands in for a lost data replica, and becomes a witness again.

use std::time::Duration;

use super::*;
use crate::{
    NodeId, Policy, Priority, ShardId, check_again,
    fleet::{Availability, MoveRecord, Role},
    policy::Mode,
    test_fleet::{auto, fleet, node, policy, shard},
};

const PROMOTION: Change = Change::AddReplica { shard: ShardId(1), role: Role::Data, to: NodeId(3) };
const DEMOTION: Change = Change::AddReplica { shard: ShardId(1), role: Role::Witness, to: NodeId(3) };

/// Node 1 leads, node 2 has been down for so many seconds, and node 3 has the witness.
fn follower_down(seconds: u64) -> FleetParts {
    let mut parts = fleet(vec![node(1), node(2), node(3)], vec![shard(1, &[1, 2, 3])]);
    parts.nodes[1].availability = Availability::Silent { since: NOW - Duration::from_secs(seconds) };
    parts
}

fn promoted() -> FleetParts {
    let mut parts = follower_down(60);
    parts.change(&PROMOTION, 100, NOW);
    let record = MoveRecord { ended: NOW, change: PROMOTION, reason: Reason::NodeFailure, bytes: 0, completed: true };
    parts.history.push(record);
    parts
}

/// The one change that is planned. It is Critical in every mode, and passes the check at its start.
fn only_change(parts: &FleetParts) -> Change {
    let policies = Policies::all(Policy { mode: Mode::Paused, ..policy() });
    let plan = planned(parts.clone(), &policies);
    let [proposal] = &plan.proposals[..] else { panic!("{plan:#?}") };
    assert_eq!((proposal.priority, proposal.needs_approval), (Priority::Critical, false));
    assert_eq!(check_again(proposal, &state(parts.clone()), &policies, NOW), Ok(()));
    proposal.change.clone()
}

#[test]
fn the_witness_is_promoted_only_if_no_spare_node_takes_the_replica() {
    let mut parts = follower_down(30);
    assert_eq!(only_change(&parts), PROMOTION);
    parts.nodes.push(node(4));
    assert!(matches!(only_change(&parts), Change::MoveReplica { to: NodeId(4), .. }));
    parts.nodes[3].read_only = true;
    assert_eq!(only_change(&parts), PROMOTION);
}

#[test]
fn a_repair_does_not_wait_for_node_lost_after_once_the_log_is_purged_past_the_replica() {
    let purged = |seconds| {
        let mut parts = follower_down(seconds);
        parts.shards[0].replicas[1].needs_snapshot = true;
        parts
    };
    assert_refused(&planned(follower_down(29), &auto()), RefusalKind::NotYetLost);
    assert_refused(&planned(purged(9), &auto()), RefusalKind::NotYetLost);
    assert_eq!(only_change(&purged(10)), PROMOTION);
}

#[test]
fn nothing_is_repaired_from_a_data_replica_that_needs_a_snapshot() {
    let mut parts = follower_down(60);
    parts.shards[0].replicas[0].needs_snapshot = true;
    assert_refused(&planned(parts.clone(), &auto()), RefusalKind::ReplicaUnsound);
    parts.nodes.push(node(4));
    assert_refused(&planned(parts, &auto()), RefusalKind::ReplicaUnsound);
}

#[test]
fn a_witness_whose_node_has_no_room_is_named() {
    let mut parts = follower_down(60);
    parts.nodes[2].tiers[0].used = parts.nodes[2].tiers[0].capacity;
    let plan = planned(parts, &auto());
    assert_refused(&plan, RefusalKind::NoTarget);
    assert!(format!("{:?}", plan.refusals).contains("NoRoom"), "{:?}", plan.refusals);
}

#[test]
fn the_promoted_replica_is_demoted_once_the_other_one_has_caught_up() {
    let mut parts = promoted();
    assert_refused(&planned(parts.clone(), &auto()), RefusalKind::ReplicaUnsound);
    parts.nodes[1].availability = Availability::Live;
    parts.shards[0].replicas[1].needs_snapshot = true;
    assert_refused(&planned(parts.clone(), &auto()), RefusalKind::ReplicaUnsound);
    parts.shards[0].replicas[1].needs_snapshot = false;
    assert_eq!(only_change(&parts), DEMOTION);
    parts.change(&DEMOTION, 101, NOW);
    let layout: Vec<_> = parts.shards[0].replicas.iter().map(|replica| (replica.node.0, replica.role)).collect();
    assert_eq!(layout, [(1, Role::Data), (2, Role::Data), (3, Role::Witness)]);
}

#[test]
fn a_replacement_node_gets_the_lost_data_replica_before_the_promotion_is_undone() {
    let mut parts = promoted();
    parts.nodes.push(node(4));
    let repair = only_change(&parts);
    assert!(matches!(repair, Change::MoveReplica { role: Role::Data, from: NodeId(2), to: NodeId(4), .. }));
    parts.change(&repair, 101, NOW);
    assert_eq!(only_change(&parts), DEMOTION);
}

#[test]
fn a_manual_migration_replaces_no_voter() {
    let mut parts = promoted();
    parts.nodes[1].availability = Availability::Live;
    let manual = Proposal { reason: Reason::Manual, ..planned(parts.clone(), &auto()).proposals.remove(0) };
    let refusal = check_again(&manual, &state(parts), &auto(), NOW).unwrap_err();
    assert_eq!(refusal.kind(), RefusalKind::TwoMembers);
}

#[test]
fn nodes_that_cannot_convert_are_asked_for_no_promotion_and_remove_a_surplus_replica() {
    let planned = |parts| crate::plan(&state(parts).with_conversions(false), &auto(), NOW);
    assert_refused(&planned(follower_down(60)), RefusalKind::NoTarget);
    let mut parts = promoted();
    parts.nodes[1].availability = Availability::Live;
    // Such nodes have three data replicas from an earlier spec, not from a recent move that would delay the removal.
    parts.shards[0].times = follower_down(60).shards.remove(0).times;
    let plan = planned(parts);
    assert_eq!(kinds(&plan), [ChangeKind::RemoveReplica], "{:?}", plan.refusals);
}
