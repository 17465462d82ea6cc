//! NodeFailure: the members of a node that is lost are made anew elsewhere, those of the busiest shards first. It acts
//! only while at most half of the nodes are silent, and the reachable voters are sound and a majority: automation that is
//! too eager has lost more data than it has saved. A drain does not hold it up, for it waits itself until all members are
//! sound; a node that is being drained is given nothing.
//!
//! A replica that stays faulty on a running node is lost too. It remains a member until its successor is verified.
//!
//! If no spare node can take a data replica, the shard's witness is promoted to one. `replication` undoes that afterwards.

use std::time::Duration;

use crate::{
    Change, Effect, Figure, NodeId, Priority, Reason, Refusal, RefusalKind,
    admission::{self, Candidate, pool_is_open},
    fleet::{Availability, Node, Replica, Role, Shard},
    ledger::Ledger,
    placement::{self, Arrival},
    plan::Findings,
    view::View,
};

/// The repair of a shard that is down to one copy starts after this silence, if `nodeLostAfter` is longer. The replica will need a
/// snapshot anyway, so only a quick restart is worth waiting for.
const LAST_COPY_AFTER: Duration = Duration::from_secs(10);

pub(super) fn find(view: &View<'_>, ledger: &mut Ledger) -> Findings {
    let mut findings = Findings::default();
    for place in 0..view.fleet.nodes().len() {
        if view.fleet.held_count(place) == 0 {
            continue;
        }
        match is_lost(view, place) {
            Some(Err(refusal)) => findings.refusals.add(refusal),
            None if view.fleet.trends().faulty.is_empty() => continue,
            _ => {}
        }
        replace_all(view, ledger, &mut findings, place);
    }
    findings
}

/// Whether a node is lost and its members may be replaced; `None` where it is not silent at all.
fn is_lost(view: &View<'_>, place: usize) -> Option<Result<(), Refusal>> {
    is_lost_after(view, place, view.policy_of_node(place).triggers.node_lost_after)
}

/// As [`is_lost`], for one member. That is sooner if the log is purged past it, and the shard has only one other copy.
pub(super) fn is_replica_lost(view: &View<'_>, shard: &Shard, replica: &Replica) -> Option<Result<(), Refusal>> {
    let place = view.fleet.place_of(replica.node)?;
    let after = view.policy_of_node(place).triggers.node_lost_after;
    if !view.fleet.nodes()[place].is_silent() {
        // A faulty leader has found no better replica to transfer leadership to.
        let since = view.fleet.trends().faulty.get(&replica.id).filter(|_| !replica.leader)?;
        return (view.now.since(*since) > after).then_some(Ok(()));
    }
    let leaves_one_copy =
        replica.role == Role::Data && replica.needs_snapshot && shard.members(Role::Data).count() == 2;
    is_lost_after(view, place, if leaves_one_copy { after.min(LAST_COPY_AFTER) } else { after })
}

fn is_lost_after(view: &View<'_>, place: usize, after: Duration) -> Option<Result<(), Refusal>> {
    let node = &view.fleet.nodes()[place];
    let Availability::Silent { since } = node.availability else {
        return None;
    };
    let policy = view.policy_of_node(place);
    if let Some(left) = view.now.left_of(after, Some(since)) {
        return Some(Err(Refusal::NotYetLost { node: node.id, left }));
    }
    let silent = silent_nodes(view);
    let reachable = view.fleet.nodes().iter().filter(|node| !node.is_silent()).count();
    // Then the controller is more likely cut off than the nodes lost.
    if silent > reachable.max(1) {
        return Some(Err(Refusal::SeveralNodesLost { silent }));
    }
    Some(pool_is_open(view, policy, &node.pool, Priority::Critical, Reason::NodeFailure))
}

/// The number of silent nodes that have replicas.
fn silent_nodes(view: &View<'_>) -> usize {
    let nodes = view.fleet.nodes().iter().enumerate();
    nodes.filter(|(place, node)| node.is_silent() && view.fleet.held_count(*place) > 0).count()
}

/// Refuses the repair of a shard that has lost its quorum to several silent nodes.
pub(super) fn check_quorum(view: &View<'_>, shard: &Shard) -> Result<(), Refusal> {
    let voters = || shard.replicas.iter().filter(|replica| replica.votes());
    let lost = voters().filter(|replica| view.fleet.node(replica.node).is_some_and(Node::is_silent)).count();
    if lost > 1 && lost * 2 >= voters().count() {
        return Err(Refusal::SeveralNodesLost { silent: silent_nodes(view) });
    }
    Ok(())
}

fn replace_all(view: &View<'_>, ledger: &mut Ledger, findings: &mut Findings, place: usize) {
    let mut lost: Vec<(&Shard, &Replica)> = view.fleet.held(place).collect();
    lost.retain(|(shard, replica)| matches!(is_replica_lost(view, shard, replica), Some(Ok(()))));
    lost.sort_by(|a, b| b.0.operations().total_cmp(&a.0.operations()).then(a.0.id.cmp(&b.0.id)));
    let all = lost.len();
    for (number, (shard, replica)) in lost.into_iter().enumerate() {
        match replace(view, ledger, shard, replica) {
            Ok(proposal) => findings.proposals.push(proposal),
            Err(refusal) => {
                let spent = refusal.kind() == RefusalKind::ClusterBudget;
                findings.refusals.add_many(refusal, if spent { (all - number) as u64 } else { 1 });
                if spent {
                    return;
                }
            }
        }
    }
}

fn replace(view: &View<'_>, ledger: &mut Ledger, shard: &Shard, replica: &Replica) -> Result<crate::Proposal, Refusal> {
    admission::shard_is_free(view, ledger, shard, Priority::Critical, Reason::NodeFailure)?;
    check_quorum(view, shard)?;
    let (from, id, role) = (replica.node, replica.id, replica.role);
    let voters = shard.replicas.iter().filter(|member| member.votes()).count();
    let others = shard.replicas.iter().filter(|member| member.votes() && member.id != id).count();
    let has_data = shard.members(Role::Data).any(|member| member.id != id);
    if others * 2 <= voters || !has_data {
        return Err(Refusal::NoCopyLeft { shard: shard.id, node: from });
    }
    let wanted = view.policies.of(&shard.pool).replication;
    let superfluous = match role {
        Role::Learner => true,
        // A promoted witness only stands in: its node is to become the witness again.
        Role::Data => {
            let is_faulty = |member: &Replica| view.fleet.trends().faulty.contains_key(&member.id);
            let copies = shard.members(Role::Data).filter(|member| member.id != id && !is_faulty(member));
            copies.count() >= wanted.data as usize && !view.has_promoted_witness(shard)
        }
        Role::Witness => !wanted.witness,
    };
    if superfluous {
        let change = Change::RemoveReplica { shard: shard.id, replica: id, role, from };
        return admission::admit(view, ledger, Candidate::new(change, Priority::Critical, Reason::NodeFailure));
    }
    let arrival = Arrival { shard, role, leaving: Some(from), exchange: false, cannot_wait: true };
    let change = match spare(view, ledger, &arrival) {
        Ok(to) => Change::MoveReplica { shard: shard.id, replica: id, role, from, to, exchange: None },
        Err(no_target) if role == Role::Data && view.fleet.converts() => promotion(view, ledger, shard, no_target)?,
        Err(no_target) => return Err(no_target),
    };
    let effect = Effect { figure: Figure::Members, node: None, before: others as f64, after: others as f64 + 1.0 };
    admission::admit(view, ledger, Candidate::new(change, Priority::Critical, Reason::NodeFailure).with(effect))
}

/// The node for a replacement. A replica that still runs does not go to an impaired node, or two slow nodes would trade it for ever.
fn spare(view: &View<'_>, ledger: &mut Ledger, arrival: &Arrival<'_>) -> Result<NodeId, Refusal> {
    let to = placement::choose(view, ledger, arrival)?;
    let still_runs = arrival.leaving.and_then(|node| view.fleet.node(node)).is_some_and(|node| !node.is_silent());
    if still_runs && view.fleet.trends().impaired.contains(&to) {
        let because = Refusal::TargetNotReady { node: to, why: "it is slow or keeps restarting" };
        return Err(Refusal::NoTarget { shard: arrival.shard.id, because: Some(Box::new(because)) });
    }
    Ok(to)
}

/// The change that makes the witness's node a data replica. `no_target` says why no other node takes one.
fn promotion(view: &View<'_>, ledger: &Ledger, shard: &Shard, no_target: Refusal) -> Result<Change, Refusal> {
    let witness = shard.members(Role::Witness).next();
    let Some(place) = witness.and_then(|witness| view.fleet.place_of(witness.node)) else { return Err(no_target) };
    let arrival = Arrival { shard, role: Role::Data, leaving: None, exchange: true, cannot_wait: true };
    match (placement::admit(view, ledger, place, &arrival), no_target) {
        (Ok(()), _) => Ok(Change::AddReplica { shard: shard.id, role: Role::Data, to: view.fleet.nodes()[place].id }),
        (Err(refusal), Refusal::NoTarget { shard, because: None }) => {
            Err(Refusal::NoTarget { shard, because: Some(Box::new(refusal)) })
        }
        (Err(_), no_target) => Err(no_target),
    }
}
