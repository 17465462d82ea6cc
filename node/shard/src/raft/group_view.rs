//! A group as one of its replicas sees it: who belongs to it, who leads, how far everybody is. Plain values, for decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::{Instant, RaftMetrics};

use super::reversion::FollowerProgress;
use super::types::{Member, TypeConfig};
use crate::{ReplicaId, Role};

/// A voter that did not answer for so long is not asked to lead.
const HESITANT: Duration = Duration::from_secs(1);

/// An election takes less: a leader of which nothing was heard for so long is none.
const SILENT: Duration = Duration::from_secs(10);

/// The group, as of now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupView {
    /// Whose view it is.
    pub replica: ReplicaId,
    /// Who leads, as far as is known.
    pub leader: Option<ReplicaId>,
    /// The term that it is in.
    pub term: u64,
    /// Everybody, voters and learners.
    pub members: BTreeMap<ReplicaId, Member>,
    /// The sets of voters: two while the members change.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// The index of the entry that said so.
    pub members_changed_at: u64,
    /// The last entry of the log. On a follower it omits the entries of the fast path.
    pub last: u64,
    /// The last one applied.
    pub applied: u64,
    /// Of the leader: how far the others' logs are the same; `None`: not known yet.
    pub matched: BTreeMap<ReplicaId, Option<u64>>,
    /// Of the leader: how long ago each of the others answered; not there: never.
    pub answered_ago: BTreeMap<ReplicaId, Duration>,
    /// Of the leader: how long ago a quorum acknowledged it.
    pub acknowledged_ago: Option<Duration>,
    /// Whether the replica has stopped by itself.
    pub failed: bool,
}

fn answered(metrics: &RaftMetrics<TypeConfig>) -> BTreeMap<ReplicaId, Duration> {
    let all = metrics.heartbeat.iter().flatten();
    all.filter_map(|(id, at)| Some((*id, at.as_ref()?.elapsed()))).collect()
}

impl GroupView {
    pub(super) fn of(metrics: &RaftMetrics<TypeConfig>) -> Self {
        let membership = metrics.membership_config.membership();
        let index = |id: &Option<super::types::LogId>| id.as_ref().map(|id| id.index);
        Self {
            replica: metrics.id,
            leader: metrics.current_leader,
            term: metrics.current_term,
            members: membership.nodes().map(|(id, member)| (*id, *member)).collect(),
            voters: membership.get_joint_config().clone(),
            members_changed_at: index(metrics.membership_config.log_id()).unwrap_or_default(),
            last: metrics.last_log_index.unwrap_or_default(),
            applied: index(&metrics.last_applied).unwrap_or_default(),
            matched: metrics.replication.iter().flatten().map(|(id, matched)| (*id, index(matched))).collect(),
            answered_ago: answered(metrics),
            acknowledged_ago: metrics.last_quorum_acked.map(|at| at.elapsed()),
            failed: metrics.running_state.is_err(),
        }
    }

    /// Counts the entries that a paused witness already has. openraft gets its acknowledgement only when the pause ends.
    pub(super) fn count_acknowledgements(&mut self, progress: &FollowerProgress) {
        for (replica, _) in self.members.iter().filter(|(_, member)| member.role == Role::Witness) {
            if let Some(Some(matched)) = self.matched.get_mut(replica) {
                *matched = progress.acknowledged(self.term, *replica).unwrap_or_default().max(*matched);
            }
        }
    }

    /// Whether this replica leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leader == Some(self.replica)
    }

    /// Who leads, as far as it shows signs of life: `heard_ago` is how long ago this replica heard a leader. openraft goes on naming the last
    /// one, since a vote that fails changes nothing, and a leader that no quorum answers names itself.
    #[must_use]
    pub fn living_leader(&self, heard_ago: Duration) -> Option<ReplicaId> {
        let is_alone = self.voters.iter().all(|voters| voters.len() < 2);
        let silent_for = match self.leads() {
            true if is_alone => Duration::ZERO,
            true => self.acknowledged_ago.unwrap_or_default(),
            false => heard_ago,
        };
        self.leader.filter(|_| silent_for < SILENT)
    }

    /// Whether a replica votes, now or with the members that it is changing to.
    #[must_use]
    pub fn votes(&self, replica: ReplicaId) -> bool {
        self.voters.iter().any(|voters| voters.contains(&replica))
    }

    /// Whether the replicas for which `counts` holds are a majority of each set of voters.
    #[doc(hidden)]
    pub fn is_quorum(&self, counts: impl Fn(ReplicaId) -> bool) -> bool {
        self.voters.iter().all(|voters| voters.iter().filter(|voter| counts(**voter)).count() * 2 > voters.len())
    }

    /// Whether this replica is the only voter.
    #[doc(hidden)]
    #[must_use]
    pub fn votes_alone(&self) -> bool {
        self.voters.iter().flatten().all(|voter| *voter == self.replica)
    }

    /// The voters that the group has or is changing to.
    #[must_use]
    pub fn wanted_voters(&self) -> BTreeSet<ReplicaId> {
        self.voters.last().cloned().unwrap_or_default()
    }

    /// Whether the members are changing.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.voters.len() > 1
    }

    /// Whether its members are agreed upon: others may still be taken back.
    #[must_use]
    pub fn is_agreed(&self) -> bool {
        !self.is_joint() && self.applied >= self.members_changed_at
    }

    /// Whether another replica has answered this leader within a time.
    #[must_use]
    pub fn answered_within(&self, time: Duration, replica: ReplicaId) -> bool {
        self.answered_ago.get(&replica).is_some_and(|ago| *ago < time)
    }

    /// The members that have not responded to this leader for long, or never. Empty on a follower.
    #[doc(hidden)]
    pub fn unreachable(&self) -> impl Iterator<Item = ReplicaId> {
        let others = self.members.keys().copied().filter(|member| self.leads() && *member != self.replica);
        others.filter(|member| !self.answered_within(SILENT, *member))
    }

    /// Whether another voter is there at this moment: while one that is not is asked to lead, nobody does.
    #[must_use]
    pub fn can_be_asked_to_lead(&self, replica: ReplicaId) -> bool {
        self.votes(replica) && self.answered_within(HESITANT, replica)
    }

    /// Entries that a replica lacks, as its leader knows; `None`: not known.
    #[must_use]
    pub fn lag(&self, replica: ReplicaId) -> Option<u64> {
        let matched = (*self.matched.get(&replica)?)?;
        Some(self.last.saturating_sub(matched))
    }

    /// The voting data replicas other than one, the most advanced first.
    #[must_use]
    pub fn other_data_voters(&self, than: ReplicaId) -> Vec<ReplicaId> {
        let data = |id: &ReplicaId| self.members.get(id).is_some_and(|member| member.role == Role::Data);
        let mut others: Vec<ReplicaId> =
            self.wanted_voters().into_iter().filter(|id| *id != than && data(id)).collect();
        others.sort_by_key(|id| self.lag(*id).unwrap_or(u64::MAX));
        others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_of_a_paused_witness_excludes_what_it_acknowledged_in_this_term() {
        let (witness, mut progress) = (ReplicaId(2), FollowerProgress::default());
        progress.record(super::super::types::Vote::new_committed(3, ReplicaId(1)), witness, 95);
        let lag = |term, matched| {
            let members = [(witness, Member { node: crate::NodeId(2), role: Role::Witness })].into();
            let matched = [(witness, Some(matched))].into();
            let mut group = GroupView { term, members, matched, last: 100, ..GroupView::default() };
            group.count_acknowledgements(&progress);
            group.lag(witness)
        };
        assert_eq!([lag(3, 50), lag(3, 98), lag(4, 50)], [5, 2, 50].map(Some));
    }

    #[test]
    fn a_leader_that_shows_no_sign_of_life_is_none() {
        let (one, other, long) = (ReplicaId(1), ReplicaId(2), SILENT * 2);
        let voters = vec![BTreeSet::from([one, other])];
        let follows = GroupView { replica: one, leader: Some(other), voters, ..GroupView::default() };
        assert_eq!(follows.living_leader(Duration::ZERO), Some(other));
        assert_eq!(follows.living_leader(long), None);
        let leads = GroupView { leader: Some(one), acknowledged_ago: Some(Duration::ZERO), ..follows };
        assert_eq!(leads.living_leader(long), Some(one), "it hears no leader, being one");
        let unheard = GroupView { acknowledged_ago: Some(long), ..leads };
        assert_eq!(unheard.living_leader(long), None);
        let alone = GroupView { voters: vec![BTreeSet::from([one])], ..unheard };
        assert_eq!(alone.living_leader(long), Some(one));
    }
}
