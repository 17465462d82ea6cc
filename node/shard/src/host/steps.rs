//! What a leader does next for a change of its shard's members. Pure: the job, the group as the leader sees it, and what was
//! done so far decide. Each step may be done twice, so a new leader goes on from what it finds.
//!
//! A replica joins as a learner, catches up, is compared, and only then votes; a reader stays a learner. One that leaves gives up
//! the lead first, is taken out of the group, and only then its copy goes. Up to the cut-over a cancellation undoes what was begun.

use std::collections::BTreeSet;
use std::time::Duration;

use super::merge_steps::{Merging, next_merge_step};
use super::merging::FrozenShard;
use crate::job::{Arrival, Job, JobKind, JobOutcome};
use crate::raft::GroupView;
use crate::{NodeId, ReplicaId, Role};

/// Entries that a learner may lack when it is compared: it has them before the comparison is answered.
pub(super) const NEAR: u64 = 128;
/// One that did not answer for so long is not asked to lead: it may be lost for good.
const SILENT: Duration = Duration::from_secs(10);
/// A new replica that did not answer for so long will not come: its node is lost. Longer than a node takes to start again.
const LOST: Duration = Duration::from_secs(30);

/// What this leader has done for a job; another one does it again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// New replicas that were made on their nodes.
    pub created: BTreeSet<ReplicaId>,
    /// The entry at which both replicas are being hashed: a large shard takes longer than one step, and is hashed once.
    pub comparing: Option<u64>,
    /// The new replica with data holds what the leader's holds.
    pub verified: bool,
    /// Replicas whose copy was removed from their nodes.
    pub cleared: BTreeSet<ReplicaId>,
    /// Why this leader takes back what was begun.
    pub undone_for: Option<String>,
    /// New replicas that are not waited for any more.
    pub given_up: BTreeSet<ReplicaId>,
    /// For how long this leader has looked after the job.
    pub waited: Duration,
    /// Of a merge.
    pub merging: Merging,
}

/// The next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing, until something changes.
    Wait(&'static str),
    /// Have a new replica made on its node.
    Create(Arrival),
    /// Let it learn.
    Learn(Arrival),
    /// Compare what it holds with what the leader's replica holds.
    Verify(Arrival),
    /// Say in the log that the job is finished from here on, not undone.
    CutOver,
    /// Do without a new replica: its node was lost after the cut-over.
    GiveUp(Arrival),
    /// Make these the voters. Others are no longer members.
    Voters(BTreeSet<ReplicaId>),
    /// Take a learner out of the group.
    Forget(ReplicaId),
    /// Ask another replica to lead.
    HandOver(ReplicaId),
    /// Have a replica that is no member removed from its node.
    Clear(ReplicaId, NodeId),
    /// Have the right neighbour frozen; ask these nodes whether it is there.
    Freeze(BTreeSet<NodeId>),
    /// Say in the log that the neighbour, which is frozen, is a part of the shard; with its replica beside each of the shard's.
    Absorb(Box<FrozenShard>, Vec<(ReplicaId, ReplicaId)>),
    /// Say in the log that the job is cancelled.
    Cancel(&'static str),
    /// Have the right neighbour thawed by whoever of these leads it.
    Thaw(BTreeSet<NodeId>),
    /// Say in the log how the job ended.
    End(JobOutcome, &'static str),
}

/// What the leader does next.
#[must_use]
pub fn next_step(job: &Job, group: &GroupView, progress: &Progress) -> Step {
    if group.is_joint() {
        // Begun by a leader that is gone, or by this one a moment ago.
        return Step::Voters(group.wanted_voters());
    }
    if matches!(job.kind, JobKind::Merge { .. }) {
        return next_merge_step(job, group, &progress.merging, progress.waited);
    }
    let arrivals = job.kind.arrivals();
    let (given_up, coming): (Vec<_>, Vec<_>) =
        arrivals.iter().copied().partition(|new| progress.given_up.contains(&new.replica));
    if !given_up.is_empty() {
        // Where another one votes already the members have changed, and the job is finished without these.
        let others_vote = arrivals.iter().any(|new| group.votes(new.replica));
        let back = if others_vote { &given_up } else { &arrivals };
        if let Some(step) = take_back(group, progress, back) {
            return step;
        }
        if !others_vote {
            return Step::End(JobOutcome::Failed, "the node of a new replica was lost; the membership is unchanged");
        }
    }
    if coming.iter().any(|new| !group.votes(new.replica)) {
        return join(job, group, progress, &coming);
    }
    let departures = job.kind.departures();
    if let Some((leaving, _)) = departures.iter().find(|(leaving, _)| group.members.contains_key(leaving)) {
        return leave(job, group, *leaving);
    }
    if let Some((leaving, node)) = departures.iter().find(|(leaving, _)| !progress.cleared.contains(leaving)) {
        // Until the new membership is committed, another leader may need the old replica.
        return if group.is_agreed() { Step::Clear(*leaving, *node) } else { Step::Wait("committing the membership") };
    }
    Step::End(JobOutcome::Done, "the membership changed")
}

/// Up to where the new replicas vote.
fn join(job: &Job, group: &GroupView, progress: &Progress, arrivals: &[Arrival]) -> Step {
    if job.cancelled {
        let cancelled = Step::End(JobOutcome::Cancelled, "cancelled before the membership changed");
        return take_back(group, progress, arrivals).unwrap_or(cancelled);
    }
    if job.cut_over
        && let Some(lost) = arrivals.iter().find(|new| is_lost(group, progress, new.replica))
    {
        return Step::GiveUp(*lost);
    }
    if job.paused && !job.cut_over {
        return Step::Wait("paused");
    }
    if matches!(job.kind, JobKind::Exchange { .. }) && !job.cut_over && remaining_data(job, group).is_empty() {
        // It would have to vote beside the new witness, on one node.
        return Step::End(
            JobOutcome::Failed,
            "the shard's only data replica cannot be exchanged, because no other data replica can lead meanwhile",
        );
    }
    for new in arrivals.iter().filter(|new| !group.votes(new.replica)) {
        if !group.members.contains_key(&new.replica) {
            if is_taken(job, group, new.node) {
                return Step::End(
                    JobOutcome::Failed,
                    "the node already has a replica of the shard; two replicas on one node would fail together",
                );
            }
            let created = progress.created.contains(&new.replica);
            return if created { Step::Learn(*new) } else { Step::Create(*new) };
        }
        if group.lag(new.replica).is_none_or(|lag| lag > NEAR) {
            return Step::Wait("copying");
        }
        // Whoever logged the cut-over had compared them: the one that it hands the lead to does not read the shard once more.
        if new.role == Role::Data && !progress.verified && !job.cut_over {
            let answers = answers(group, new.replica);
            return if answers { Step::Verify(*new) } else { Step::Wait("the new replica is not responding") };
        }
    }
    if matches!(job.kind, JobKind::AddReader { .. }) {
        return Step::End(JobOutcome::Done, "the new replica serves reads");
    }
    if !job.cut_over {
        return hold_demotion(job, group, progress).unwrap_or(Step::CutOver);
    }
    let departures = job.kind.departures();
    let leaves = departures.iter().any(|(leaving, _)| *leaving == group.replica);
    let mut heirs = remaining_data(job, group);
    heirs.retain(|id| answers(group, *id));
    if leaves && let Some(step) = hand_over(group, &heirs) {
        return step;
    }
    let mut voters = group.wanted_voters();
    voters.retain(|id| *id == group.replica || departures.iter().all(|(leaving, _)| leaving != id));
    // Where nobody else can lead the new one with data votes first, and the lead goes to it. A new witness would be beside this one.
    voters.extend(arrivals.iter().filter(|new| !leaves || new.role == Role::Data).map(|new| new.replica));
    if voters == group.wanted_voters() {
        return Step::Wait("no other data replica is responding");
    }
    Step::Voters(voters)
}

/// A witness replaces a data replica only while all other data replicas respond. `None` if the job may go on.
fn hold_demotion(job: &Job, group: &GroupView, progress: &Progress) -> Option<Step> {
    let JobKind::Move { role: Role::Witness, leaving, .. } = job.kind else { return None };
    let demotes = group.members.get(&leaving).is_some_and(|member| member.role == Role::Data);
    if !demotes || remaining_data(job, group).iter().all(|id| answers(group, *id)) {
        return None;
    }
    // A new leader has not heard everybody yet.
    let why = "another data replica is not responding";
    Some(if progress.waited < SILENT { Step::Wait(why) } else { Step::Cancel(why) })
}

/// Whether a replica that stays is on a node already, as where two jobs were asked for at once.
fn is_taken(job: &Job, group: &GroupView, node: NodeId) -> bool {
    let (arrivals, departures) = (job.kind.arrivals(), job.kind.departures());
    let goes_or_comes = |id: &ReplicaId| {
        departures.iter().any(|(leaving, _)| leaving == id) || arrivals.iter().any(|new| new.replica == *id)
    };
    group.members.iter().any(|(id, member)| member.node == node && !goes_or_comes(id))
}

/// Takes back new replicas that do not vote; `None` once nothing is left of them.
fn take_back(group: &GroupView, progress: &Progress, arrivals: &[Arrival]) -> Option<Step> {
    if let Some(new) = arrivals.iter().find(|new| group.members.contains_key(&new.replica)) {
        return Some(Step::Forget(new.replica));
    }
    let left = arrivals.iter().find(|new| !progress.cleared.contains(&new.replica));
    left.map(|new| Step::Clear(new.replica, new.node))
}

/// Whether a new replica that does not vote yet was silent for too long, as far as this leader can know.
fn is_lost(group: &GroupView, progress: &Progress, replica: ReplicaId) -> bool {
    !group.votes(replica) && group.answered_ago.get(&replica).unwrap_or(&progress.waited) >= &LOST
}

/// To the first of these that can lead at once; `None` where there is nobody at all.
fn hand_over(group: &GroupView, heirs: &[ReplicaId]) -> Option<Step> {
    let ready = heirs.iter().find(|id| group.can_be_asked_to_lead(**id));
    let wait = || heirs.first().map(|_| Step::Wait("the target of the leadership transfer is not responding"));
    ready.map(|heir| Step::HandOver(*heir)).or_else(wait)
}

fn answers(group: &GroupView, replica: ReplicaId) -> bool {
    replica == group.replica || group.answered_within(SILENT, replica)
}

/// The voting data replicas that stay, the most advanced first.
fn remaining_data(job: &Job, group: &GroupView) -> Vec<ReplicaId> {
    let departures = job.kind.departures();
    let mut data = group.other_data_voters(group.replica);
    data.retain(|id| departures.iter().all(|(leaving, _)| leaving != id));
    if departures.iter().all(|(leaving, _)| *leaving != group.replica) {
        data.insert(0, group.replica);
    }
    data
}

/// From where the new replicas vote, if there are any, for a replica that is still a member.
fn leave(job: &Job, group: &GroupView, leaving: ReplicaId) -> Step {
    if matches!(job.kind, JobKind::Remove { .. }) && !job.cut_over {
        return if job.cancelled {
            Step::End(JobOutcome::Cancelled, "cancelled before the membership changed")
        } else {
            Step::CutOver
        };
    }
    if !group.votes(leaving) {
        return Step::Forget(leaving);
    }
    let others = group.other_data_voters(leaving);
    let stores = group.members.get(&leaving).is_some_and(|member| member.role == Role::Data);
    match hand_over(group, &others) {
        None if stores => Step::End(JobOutcome::Failed, "the shard has no other data replica"),
        Some(step) if group.replica == leaving => step,
        _ => {
            let mut voters = group.wanted_voters();
            voters.remove(&leaving);
            Step::Voters(voters)
        }
    }
}

#[cfg(test)]
#[path = "steps_test.rs"]
mod tests;
