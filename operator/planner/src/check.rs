//! A proposal once more, at the moment it starts: time has passed since it was planned.

use crate::{
    Change, FleetState, Forecast, Moment, Policies, Priority, Proposal, Refusal,
    admission::{self, Candidate},
    fleet::OpenPhase,
    ledger::Ledger,
    policy::Mode,
    trigger,
    view::View,
};

/// Whether a proposal may start: the shard is what it was, what it is to mend is still so, and every gate that let it
/// pass still does. Of other moves those that run count, and what has only been proposed does not.
///
/// # Errors
/// With the first thing that is against it.
pub fn check_again(proposal: &Proposal, fleet: &FleetState, policies: &Policies, now: Moment) -> Result<(), Refusal> {
    forecast_again(proposal, fleet, policies, now).map(drop)
}

/// As [`check_again`], with what it will take and do as things are now.
///
/// # Errors
/// With the first thing that is against it.
pub fn forecast_again(
    proposal: &Proposal,
    fleet: &FleetState,
    policies: &Policies,
    now: Moment,
) -> Result<Forecast, Refusal> {
    let change = &proposal.change;
    let gone = || Refusal::Gone { change: change.clone() };
    let shard = fleet.shard(change.shard()).ok_or_else(gone)?;
    if shard.epoch != proposal.precondition.epoch {
        return Err(Refusal::Changed { shard: shard.id, what: "range" });
    }
    if shard.membership != proposal.precondition.membership {
        return Err(Refusal::Changed { shard: shard.id, what: "membership" });
    }
    let is_there = match change {
        Change::MoveReplica { replica, from, .. } | Change::RemoveReplica { replica, from, .. } => {
            shard.replicas.iter().any(|member| member.id == *replica && member.node == *from)
        }
        Change::TransferLeader { from, .. } => shard.leader().is_some_and(|leader| leader.node == *from),
        Change::MergeShards { right, .. } => fleet.shard(*right).is_some(),
        _ => true,
    };
    if !is_there {
        return Err(gone());
    }
    let view = View::new(fleet, policies, now);
    let mut ledger = Ledger::new(&view, |open| open.change != *change && open.phase == OpenPhase::Running);
    readmit(&view, &mut ledger, proposal)
}

/// Drops the proposals that make sense only after a move that awaits approval. They would expire, and be proposed again at once.
pub(crate) fn retain_independent(view: &View<'_>, proposals: &mut Vec<Proposal>) {
    let ledger = Ledger::new(view, |open| open.phase == OpenPhase::Running);
    proposals.retain(|proposal| match proposal.change {
        _ if view.policies.of(&proposal.pool).mode != Mode::Propose => true,
        Change::TransferLeader { .. } => readmit(view, &mut ledger.clone(), proposal).is_ok(),
        _ if proposal.needs_approval && proposal.priority == Priority::High => {
            trigger::still_needed(view, &ledger, proposal).is_ok()
        }
        _ => true,
    });
}

fn readmit(view: &View<'_>, ledger: &mut Ledger, proposal: &Proposal) -> Result<Forecast, Refusal> {
    let levels = trigger::still_needed(view, ledger, proposal)?;
    let candidate = Candidate {
        change: proposal.change.clone(),
        priority: proposal.priority,
        reason: proposal.reason,
        levels,
        effects: Vec::new(),
    };
    admission::admit(view, ledger, candidate).map(|admitted| admitted.forecast)
}
