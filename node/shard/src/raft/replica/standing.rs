//! Compares a replica's fitness with that of the other members of its group. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::ReplicaId;
use crate::fitness::Cause;
use crate::raft::group_view::GroupView;

/// The fitness of a group's members, as one of them knows it.
#[derive(Debug, Default)]
pub(super) struct Standing {
    pub(super) own: Option<Cause>,
    /// The other members whose nodes have reported recently.
    pub(super) heard: BTreeMap<ReplicaId, Option<Cause>>,
}

impl Standing {
    fn of(&self, replica: ReplicaId) -> Option<Cause> {
        self.heard.get(&replica).copied().flatten()
    }

    /// The data voters that are known to run and to be healthier than this replica, the most advanced first.
    pub(super) fn healthier(&self, group: &GroupView) -> Vec<ReplicaId> {
        let mut others = group.other_data_voters(group.replica);
        others.retain(|replica| self.heard.get(replica).is_some_and(|cause| *cause < self.own));
        others
    }

    /// The first of the healthiest candidates, unless it is less healthy than this replica.
    pub(super) fn best(&self, candidates: impl Iterator<Item = ReplicaId>) -> Option<ReplicaId> {
        candidates.min_by_key(|replica| self.of(*replica)).filter(|replica| self.of(*replica) <= self.own)
    }

    /// Whether this replica should serve nothing, because its storage may never answer and the shard can do without it. `purged` is
    /// the last index that its log has lost.
    pub(super) fn is_withdrawn(&self, group: &GroupView, purged: u64) -> bool {
        if group.failed {
            return self.own >= Some(Cause::DiskFull);
        }
        if self.own != Some(Cause::DiskFailed) {
            return false;
        }
        let healthier = self.healthier(group);
        if !group.leads() {
            return !healthier.is_empty();
        }
        // A replica that needs a snapshot can get it only from this one.
        let follows_log =
            |replica: &ReplicaId| group.matched.get(replica).is_some_and(|matched| *matched >= Some(purged));
        healthier.iter().any(follows_log) && group.voters.iter().all(|voters| self.has_healthier_quorum(voters))
    }

    fn has_healthier_quorum(&self, voters: &BTreeSet<ReplicaId>) -> bool {
        let healthier = voters.iter().filter(|voter| self.heard.get(*voter).is_some_and(|cause| *cause < self.own));
        healthier.count() > voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Member;
    use crate::{NodeId, Role};

    const OTHER: ReplicaId = ReplicaId(2);
    const WITNESS: ReplicaId = ReplicaId(3);
    const FAILED: Option<Cause> = Some(Cause::DiskFailed);
    const FULL: Option<Cause> = Some(Cause::DiskFull);

    fn led() -> GroupView {
        let roles = [(1, Role::Data), (2, Role::Data), (3, Role::Witness)];
        let members = BTreeMap::from(roles.map(|(id, role)| (ReplicaId(id), Member { node: NodeId(id), role })));
        GroupView {
            replica: ReplicaId(1),
            leader: Some(ReplicaId(1)),
            voters: vec![members.keys().copied().collect()],
            members,
            matched: [(OTHER, Some(9)), (WITNESS, Some(9))].into(),
            last: 9,
            ..GroupView::default()
        }
    }

    fn standing(own: Option<Cause>, heard: &[(ReplicaId, Option<Cause>)]) -> Standing {
        Standing { own, heard: heard.iter().copied().collect() }
    }

    #[test]
    fn only_a_running_data_voter_with_a_milder_cause_is_healthier() {
        assert_eq!(standing(FULL, &[(OTHER, None), (WITNESS, None)]).healthier(&led()), [OTHER]);
        assert_eq!(standing(FAILED, &[(OTHER, FULL)]).healthier(&led()), [OTHER]);
        assert!(standing(FULL, &[(OTHER, FULL), (WITNESS, None)]).healthier(&led()).is_empty());
        assert!(standing(FULL, &[(WITNESS, None)]).healthier(&led()).is_empty(), "the other one is down");
    }

    #[test]
    fn leadership_goes_to_the_healthiest_candidate_and_never_to_a_sicker_one() {
        let (first, second) = (ReplicaId(4), ReplicaId(5));
        assert_eq!(standing(None, &[]).best([first, second].into_iter()), Some(first));
        assert_eq!(standing(FULL, &[(first, FULL)]).best([first, second].into_iter()), Some(second));
        assert_eq!(standing(None, &[(first, FULL)]).best([first].into_iter()), None);
    }

    #[test]
    fn a_leader_with_a_failed_disk_withdraws_only_if_the_shard_can_serve_without_it() {
        let both = [(OTHER, None), (WITNESS, None)];
        assert!(standing(FAILED, &both).is_withdrawn(&led(), 9));
        assert!(!standing(FULL, &both).is_withdrawn(&led(), 9), "a full disk still serves reads");
        assert!(!standing(FAILED, &both).is_withdrawn(&led(), 10), "the other one needs a snapshot");
        assert!(!standing(FAILED, &[(OTHER, None)]).is_withdrawn(&led(), 9), "there is no quorum without it");
        assert!(!standing(FAILED, &[(OTHER, FAILED), (WITNESS, None)]).is_withdrawn(&led(), 9));
    }

    #[test]
    fn a_follower_with_a_failed_disk_and_a_replica_that_a_full_disk_stopped_withdraw() {
        let follows = GroupView { leader: Some(OTHER), matched: BTreeMap::new(), ..led() };
        assert!(standing(FAILED, &[(OTHER, None)]).is_withdrawn(&follows, 0));
        assert!(!standing(FAILED, &[(WITNESS, None)]).is_withdrawn(&follows, 0));
        assert!(standing(FULL, &[]).is_withdrawn(&GroupView { failed: true, ..led() }, 0));
    }
}
