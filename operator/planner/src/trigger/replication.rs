//! Members that a shard lacks for the replication of its pool, and members that it has too many. Readers count for neither.

use std::{cell::LazyCell, collections::BTreeMap};

use crate::{
    Change, Effect, Figure, NodeId, Priority, Reason, Refusal, RefusalKind, ShardId,
    admission::{self, Candidate},
    fleet::{Replica, Role, Shard},
    ledger::Ledger,
    placement::{self, Arrival},
    plan::Findings,
    view::View,
};

use super::node_failure;

/// Shards that are looked at closely in a round; what they are refused for, the others would be too.
const EXAMINED: u64 = 1_000;

pub(super) fn missing(view: &View<'_>, ledger: &mut Ledger) -> Findings {
    let mut lacking: Vec<(&Shard, Role)> =
        view.fleet.shards().iter().filter_map(|shard| Some((shard, lacks(view, shard)?))).collect();
    // Those with the fewest members first.
    lacking.sort_by_key(|(shard, _)| (shard.replicas.len(), shard.id));
    let added = LazyCell::new(|| last_added(view));
    each(lacking, |(shard, role)| {
        if view.has_promoted_witness(shard) {
            demote(view, ledger, shard, added.get(&shard.id).copied())
        } else {
            add(view, ledger, shard, role)
        }
    })
}

pub(super) fn surplus(view: &View<'_>, ledger: &mut Ledger) -> Findings {
    let surplus = view.fleet.shards().iter().filter_map(|shard| Some((shard, *has_too_many(view, shard)?)));
    each(surplus.collect(), |(shard, replica)| {
        let change =
            Change::RemoveReplica { shard: shard.id, replica: replica.id, role: replica.role, from: replica.node };
        let before = shard.replicas.iter().filter(|member| member.votes()).count() as f64;
        let effect = Effect { figure: Figure::Members, node: None, before, after: before - 1.0 };
        admission::admit(view, ledger, Candidate::new(change, Priority::Low, Reason::Rebalance).with(effect))
    })
}

/// Readers go where a voter has no other place.
pub(super) fn make_room(view: &View<'_>, ledger: &mut Ledger) -> Findings {
    let readers = view.fleet.shards().iter().filter_map(|shard| Some((shard, *in_the_way(view, shard)?)));
    each(readers.collect(), |(shard, reader)| {
        let Replica { id: replica, role, node: from, .. } = reader;
        let change = Change::RemoveReplica { shard: shard.id, replica, role, from };
        admission::admit(view, ledger, Candidate::new(change, Priority::Critical, Reason::Rebalance))
    })
}

/// A reader on a node that a voter needs: the shard lacks one, or one is on a node that is lost or being drained, and no node is
/// without a member.
pub(super) fn in_the_way<'a>(view: &View<'_>, shard: &'a Shard) -> Option<&'a Replica> {
    let place = |replica: &Replica| view.fleet.place_of(replica.node);
    let is_ready = |place: usize| placement::ready(view, place, shard, true).is_ok();
    let reader = shard.members(Role::Learner).filter(|reader| place(reader).is_some_and(is_ready)).last()?;
    let must_go = |voter: &Replica| {
        place(voter).is_some_and(|place| view.fleet.nodes()[place].is_draining())
            || matches!(node_failure::is_replica_lost(view, shard, voter), Some(Ok(())))
    };
    let mut voters = shard.replicas.iter().filter(|replica| replica.votes());
    let lacks_a_voter = lacks(view, shard).is_some() && !view.has_promoted_witness(shard);
    let needs_a_place = lacks_a_voter || voters.any(must_go);
    let mut ready = view.staying[view.pool_of_shard(shard)].iter().copied().filter(|place| is_ready(*place));
    let is_free = ready.any(|place| shard.replica_on(view.fleet.nodes()[place].id).is_none());
    (needs_a_place && !is_free).then_some(reader)
}

/// The role that a shard lacks a member of.
pub(super) fn lacks(view: &View<'_>, shard: &Shard) -> Option<Role> {
    let wanted = view.policies.of(&shard.pool).replication;
    if shard.members(Role::Data).count() < wanted.data as usize {
        return Some(Role::Data);
    }
    (wanted.witness && shard.members(Role::Witness).next().is_none()).then_some(Role::Witness)
}

/// A member that a shard has too many: one that is lost or leaving, then one in a zone with another, then the last; never
/// the leader.
pub(super) fn has_too_many<'a>(view: &View<'_>, shard: &'a Shard) -> Option<&'a Replica> {
    let wanted = view.policies.of(&shard.pool).replication;
    if view.has_promoted_witness(shard) {
        return None;
    }
    let role = if shard.members(Role::Data).count() > wanted.data as usize {
        Role::Data
    } else if shard.members(Role::Witness).count() > usize::from(wanted.witness) {
        Role::Witness
    } else {
        return None;
    };
    shard.members(role).filter(|replica| !replica.leader).max_by_key(|replica| {
        let place = view.fleet.place_of(replica.node);
        let leaves = view.is_out(replica) || place.is_none_or(|place| !view.fleet.nodes()[place].stays());
        let zone = place.map_or(0, |place| placement::members_in_zone(view, shard, Some(replica.node), place));
        (leaves, zone, replica.id)
    })
}

fn add(view: &View<'_>, ledger: &mut Ledger, shard: &Shard, role: Role) -> Result<crate::Proposal, Refusal> {
    admission::shard_is_free(view, ledger, shard, Priority::Critical, Reason::Rebalance)?;
    let wanted = view.policies.of(&shard.pool).replication.voters();
    let nodes = view.staying[view.pool_of_shard(shard)].len() as u32;
    if nodes <= shard.replicas.len() as u32 && nodes < wanted {
        return Err(Refusal::TooFewNodes { pool: shard.pool.clone(), wanted, nodes });
    }
    let arrival = Arrival { shard, role, leaving: None, exchange: false, cannot_wait: true };
    let to = placement::choose(view, ledger, &arrival)?;
    let before = shard.replicas.iter().filter(|member| member.votes()).count() as f64;
    let effect = Effect { figure: Figure::Members, node: None, before, after: before + 1.0 };
    let change = Change::AddReplica { shard: shard.id, role, to };
    admission::admit(view, ledger, Candidate::new(change, Priority::Critical, Reason::Rebalance).with(effect))
}

/// For each shard, the node that a data replica was last added to.
fn last_added(view: &View<'_>) -> BTreeMap<ShardId, NodeId> {
    let completed = view.fleet.history().iter().filter(|record| record.completed);
    let added = completed.filter_map(|record| match record.change {
        Change::AddReplica { shard, role: Role::Data, to } => Some((record.ended, shard, to)),
        _ => None,
    });
    let mut added: Vec<_> = added.collect();
    added.sort_unstable();
    let mut last = BTreeMap::new();
    for (_, shard, node) in added {
        last.insert(shard, node);
    }
    last
}

/// Turns a data replica into the witness: the `promoted` one, which restores the earlier balance, or else the fullest follower.
/// Admission holds this back until all three have caught up.
fn demote(
    view: &View<'_>,
    ledger: &mut Ledger,
    shard: &Shard,
    promoted: Option<NodeId>,
) -> Result<crate::Proposal, Refusal> {
    let candidates = shard.members(Role::Data).filter_map(|replica| {
        let place = view.fleet.place_of(replica.node)?;
        let rank =
            (placement::ready(view, place, shard, true).is_ok(), Some(replica.node) == promoted, !replica.leader);
        Some((rank, ledger.fullness(view, place), replica.node))
    });
    let best = candidates.max_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
    let (.., to) = best.ok_or(Refusal::NoTarget { shard: shard.id, because: None })?;
    let change = Change::AddReplica { shard: shard.id, role: Role::Witness, to };
    admission::admit(view, ledger, Candidate::new(change, Priority::Critical, Reason::Rebalance))
}

/// Tries each, until the cluster has no place for one more, or enough were refused.
fn each<T>(all: Vec<T>, mut attempt: impl FnMut(T) -> Result<crate::Proposal, Refusal>) -> Findings {
    let mut findings = Findings::default();
    let (count, mut refused) = (all.len() as u64, 0);
    for (number, one) in (0..).zip(all) {
        match attempt(one) {
            Ok(proposal) => findings.proposals.push(proposal),
            Err(refusal) => {
                refused += 1;
                let ends = refusal.kind() == RefusalKind::ClusterBudget || refused >= EXAMINED;
                findings.refusals.add_many(refusal, if ends { count - number } else { 1 });
                if ends {
                    break;
                }
            }
        }
    }
    findings
}
