//! Leadership follows health: an impaired node loses its leaderships, and gets them back after it has recovered.

use crate::{
    Change, NodeId, Priority, Proposal, Reason, Refusal,
    admission::{self, Candidate},
    fleet::{Role, Shard},
    ledger::Ledger,
    plan::Findings,
    view::View,
};

pub(super) fn evacuate(view: &View<'_>, ledger: &mut Ledger) -> Findings {
    let mut findings = Findings::default();
    for place in view.fleet.trends().impaired.iter().filter_map(|node| view.fleet.place_of(*node)) {
        let mut led: Vec<_> = view.fleet.held(place).filter(|(_, replica)| replica.leader).collect();
        led.sort_by(|(a, _), (b, _)| b.operations().total_cmp(&a.operations()));
        for (shard, leader) in led {
            findings.add(transfer(view, ledger, shard, leader.node, Reason::NodeOverload));
        }
    }
    findings
}

pub(super) fn give_back(view: &View<'_>, ledger: &mut Ledger) -> Findings {
    let mut findings = Findings::default();
    for (&shard, &to) in &view.fleet.trends().returning_leaders {
        let Some(leader) = view.fleet.shard(shard).and_then(Shard::leader) else { continue };
        let change = Change::TransferLeader { shard, from: leader.node, to };
        if is_return(view, &change) {
            findings.add(admission::admit(view, ledger, Candidate::new(change, Priority::High, Reason::Rebalance)));
        }
    }
    findings
}

/// Whether a change gives a recovered node a leadership that it lost.
pub(super) fn is_return(view: &View<'_>, change: &Change) -> bool {
    let Change::TransferLeader { shard, from, to } = *change else { return false };
    from != to && !view.is_pinned(shard) && view.fleet.trends().returning_leaders.get(&shard) == Some(&to)
}

/// Plans a transfer to the least used follower that can take it.
pub(super) fn transfer(
    view: &View<'_>,
    ledger: &mut Ledger,
    shard: &Shard,
    from: NodeId,
    reason: Reason,
) -> Result<Proposal, Refusal> {
    let followers = shard.members(Role::Data).filter(|other| other.node != from && view.is_sound(other));
    let mut places: Vec<usize> = followers.filter_map(|other| view.fleet.place_of(other.node)).collect();
    places.sort_by(|a, b| ledger.fullness(view, *a).total_cmp(&ledger.fullness(view, *b)).then(a.cmp(b)));
    let mut refusal = Refusal::NoTarget { shard: shard.id, because: None };
    for place in places {
        let change = Change::TransferLeader { shard: shard.id, from, to: view.fleet.nodes()[place].id };
        match admission::admit(view, ledger, Candidate::new(change, Priority::High, reason)) {
            Ok(proposal) => return Ok(proposal),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}
