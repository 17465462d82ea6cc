//! Whether a node that serves can be spared for as long as a restart takes. Pure.
//!
//! What it votes in must go on without it: led, with no job under way, and with the other voters on nodes that serve and lack next
//! to nothing. A node that has just taken a lost one's place serves too, and has no copy yet. One that is being given a copy is left
//! alone until it is there, as far as that does not take for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use thermocline_proto::v1;

use crate::reconcile::serves;

/// Whether a member that lacks so many entries counts as one that has a copy, as in a move.
pub(crate) const fn is_near(lag: u64) -> bool {
    lag < 128
}

/// A leader, a failed replica and the ends of jobs are waited for so long: they may be missing for want of this restart, and of many
/// shards there is always one with a job. Copies are waited for however long that takes.
pub const PATIENCE: Duration = Duration::from_mins(10);

/// What a node's restart waits for, by the number of the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// Another voter has no copy, or is away.
    Copies(u64),
    /// The shard has not been given all replicas yet that it is to have: this node's may be the only one.
    Replicas(u64),
    /// Nobody leads the shard.
    Leader(u64),
    /// Another voter has failed.
    Failed(u64),
    /// A job is under way.
    Job(u64),
    /// The node is being given a copy.
    Arrival(u64),
}

impl fmt::Display for Wait {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copies(shard) => write!(out, "another voter of shard {shard} is unreachable or lagging"),
            Self::Replicas(shard) => write!(out, "shard {shard} has fewer replicas than declared"),
            Self::Leader(shard) => write!(out, "shard {shard} has no leader"),
            Self::Failed(shard) => write!(out, "another voter of shard {shard} has failed"),
            Self::Job(shard) => write!(out, "a move, merge or membership change of shard {shard} is in progress"),
            Self::Arrival(shard) => write!(out, "the node is receiving a replica of shard {shard}"),
        }
    }
}

/// The shards, as far as restarts depend on them.
#[derive(Debug)]
pub struct Restarts<'a> {
    /// By shard, what the node says that leads it.
    leaders: BTreeMap<u64, &'a v1::ShardStatus>,
    /// The numbers of the nodes that serve.
    serving: BTreeSet<u64>,
    /// Replicas that have failed or are damaged, as their nodes say. Their leader may not know: nothing lags where nothing is written.
    failed: BTreeSet<u64>,
    /// Replicas that need a snapshot, as they or their leaders say. They may lack only a few entries.
    incomplete: BTreeSet<u64>,
}

impl<'a> Restarts<'a> {
    /// By what the nodes say.
    #[must_use]
    pub fn new(statuses: &'a BTreeMap<String, v1::NodeStatus>) -> Self {
        let all = || statuses.values().flat_map(|status| &status.shards);
        let failed =
            all().filter(|told| !told.failure.is_empty() || !told.damage.is_empty()).map(|told| told.replica).collect();
        let incomplete = all().flat_map(|told| &told.needs_snapshot).copied().collect();
        let mut leaders: BTreeMap<u64, &'a v1::ShardStatus> = BTreeMap::new();
        // A witness leads only until it has handed over.
        for told in all().filter(|told| told.leads && !told.witness && told.failure.is_empty()) {
            let newest = leaders.entry(told.shard).or_insert(told);
            if newest.term < told.term {
                *newest = told;
            }
        }
        let serving = statuses.values().filter(|status| serves(Some(*status))).map(|status| status.node_id);
        Self { leaders, serving: serving.collect(), failed, incomplete }
    }

    /// What the restart of a node that serves waits for, where it has waited for so long since copies were missing last. Its shards
    /// are to have so many voters.
    #[must_use]
    pub fn waits_for(&self, node: &v1::NodeStatus, voters: usize, waited: Duration) -> Option<Wait> {
        // A replica that has failed takes nothing away, and may need the restart.
        let works = node.shards.iter().filter(|own| own.failure.is_empty() && votes(own));
        let needs: Vec<Wait> = works.filter_map(|own| self.needs(own, voters)).chain(self.arrival(node)).collect();
        // Missing copies first: as long as there are any, the patience with the rest has not begun.
        let copies = needs.iter().find(|wait| matches!(wait, Wait::Copies(_)));
        copies.or_else(|| needs.first().filter(|_| waited < PATIENCE)).copied()
    }

    /// Whether a voter of some shard lags or has failed: its node is ready all the same.
    #[must_use]
    pub fn is_a_voter_unsound(&self) -> bool {
        self.leaders.values().any(|told| {
            let mut voters = told.members.iter().filter(|member| member.votes);
            voters.any(|member| !self.has_copy(told, member) || self.failed.contains(&member.replica))
        })
    }

    /// A shard that a node is being given a copy of. One that a person has paused may be so for days, and one for a node that takes
    /// no writes, or whose replica has failed, may arrive only after the restart.
    fn arrival(&self, node: &v1::NodeStatus) -> Option<Wait> {
        let arrives = |job: &v1::ShardJob| job.to == node.node_id && !job.paused && !job.cancelled;
        let has_failed = |shard: u64| node.shards.iter().any(|own| own.shard == shard && !own.failure.is_empty());
        let mut arriving = self.leaders.iter().filter(|(_, told)| told.job.as_ref().is_some_and(arrives));
        let found = arriving.find(|(shard, _)| node.health() == v1::Health::Serving && !has_failed(**shard));
        found.map(|(shard, _)| Wait::Arrival(*shard))
    }

    /// What a shard needs before it can do without one of its voters.
    fn needs(&self, own: &v1::ShardStatus, voters: usize) -> Option<Wait> {
        let shard = own.shard;
        let Some(told) = self.leaders.get(&shard) else { return Some(Wait::Leader(shard)) };
        let mut others = told.members.iter().filter(|member| member.votes && member.replica != own.replica);
        if others.clone().any(|member| self.failed.contains(&member.replica)) {
            // Two nodes that each have a failed one may need the restart both.
            return Some(Wait::Failed(shard));
        }
        if others.any(|member| !self.has_copy(told, member) || !self.serving.contains(&member.node)) {
            return Some(Wait::Copies(shard));
        }
        if told.members.iter().filter(|member| member.votes).count() < voters {
            return Some(Wait::Replicas(shard));
        }
        // One that a person has paused stands still, and may do so for days.
        let has_job = told.job.as_ref().is_some_and(|job| !job.paused) || told.changing_members;
        has_job.then_some(Wait::Job(shard))
    }

    fn has_copy(&self, leader: &v1::ShardStatus, member: &v1::MemberStatus) -> bool {
        let is_slow =
            leader.fault_of(member.replica).is_some_and(|fault| fault.cause() == v1::member_fault::Cause::Slow);
        let follows = member.lag.is_some_and(is_near) && !leader.unreachable.contains(&member.replica) && !is_slow;
        member.replica == leader.replica || (follows && !self.incomplete.contains(&member.replica))
    }
}

fn votes(own: &v1::ShardStatus) -> bool {
    own.members.iter().any(|member| member.replica == own.replica && member.votes)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
#[path = "restart_test.rs"]
mod tests;
