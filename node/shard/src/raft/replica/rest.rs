//! Which heartbeats need an acknowledgement: few in an idle group, and few while followers acknowledge entries. Pure.
//!
//! A heartbeat of openraft wakes the core of each replica, the leader's once for each answer, and that is nearly all that an idle
//! replica costs. Its answers are what a leader goes by: that a quorum hears it, and who is there. Between two of them it is
//! enough that the others know that their leader lives.

use std::time::Duration;

use crate::raft::group_view::GroupView;
use crate::raft::pace::Pace;

/// One sign of life in so many is answered. A leader then knows within its lease whether a quorum hears it, and the voters' promise
/// to it does not run out.
const ANSWERED_EVERY: u32 = 4;

/// A sign of life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sign {
    /// openraft's, with what is committed. It is answered.
    Heartbeat,
    /// No more than that the leader lives.
    Unanswered,
}

/// What a leader remembers of its group from one sign to the next.
#[derive(Debug, Default)]
pub(super) struct Rest {
    /// Term and last entry.
    seen: Option<(u64, u64)>,
    /// Signs since these are what they are.
    signs: u32,
}

impl Rest {
    /// The next sign.
    pub(super) fn next(&mut self, group: &GroupView, pace: Pace) -> Sign {
        let now = (group.term, group.last);
        let before = self.seen.replace(now);
        if before != Some(now) {
            self.signs = 0;
            if before.is_some_and(|(term, _)| term == group.term) && is_replicating(group, pace) {
                return Sign::Unanswered;
            }
        }
        let sign = self.signs;
        self.signs = sign.wrapping_add(1);
        // The first ones tell everybody what is committed, also who missed one.
        let is_told = sign >= ANSWERED_EVERY;
        // Sent again at once where it was not answered: a leader that nobody hears has to know it, and to fall silent.
        let is_heard = group.acknowledged_ago.is_some_and(|ago| ago < pace.heartbeat * (ANSWERED_EVERY + 1));
        if is_told && is_heard && is_whole(group) && !sign.is_multiple_of(ANSWERED_EVERY) {
            Sign::Unanswered
        } else {
            Sign::Heartbeat
        }
    }
}

/// Whether the acknowledgements of recent entries say all that those of a heartbeat would.
fn is_replicating(group: &GroupView, pace: Pace) -> bool {
    let mut others = group.members.keys().filter(|replica| **replica != group.replica);
    let is_recent = |ago: &Duration| *ago < pace.heartbeat * ANSWERED_EVERY;
    group.acknowledged_ago.is_some_and(|ago| ago < pace.heartbeat)
        && others.all(|replica| group.answered_ago.get(replica).is_some_and(is_recent))
}

/// Whether everybody has all there is.
fn is_whole(group: &GroupView) -> bool {
    let mut others = group.members.keys().filter(|replica| **replica != group.replica);
    group.applied == group.last && others.all(|replica| group.lag(*replica) == Some(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Member;
    use crate::{NodeId, ReplicaId, Role};

    fn group() -> GroupView {
        let members = (1..=3).map(|id| (ReplicaId(id), Member { node: NodeId(id), role: Role::Data })).collect();
        let matched = [(ReplicaId(2), Some(9)), (ReplicaId(3), Some(9))].into();
        let acknowledged_ago = Some(Duration::ZERO);
        GroupView {
            replica: ReplicaId(1),
            members,
            matched,
            acknowledged_ago,
            term: 4,
            last: 9,
            applied: 9,
            ..GroupView::default()
        }
    }

    fn signs(rest: &mut Rest, group: &GroupView, count: usize) -> Vec<Sign> {
        (0..count).map(|_| rest.next(group, Pace::default())).collect()
    }

    #[test]
    fn a_leader_is_answered_well_within_its_lease() {
        let pace = Pace::default();
        assert!(pace.heartbeat * (ANSWERED_EVERY + 1) < pace.lease());
    }

    const ROUND: [Sign; 4] = [Sign::Heartbeat, Sign::Unanswered, Sign::Unanswered, Sign::Unanswered];

    #[test]
    fn a_group_at_rest_answers_one_sign_in_four() {
        let mut rest = Rest::default();
        assert_eq!(signs(&mut rest, &group(), 4), [Sign::Heartbeat; 4], "what is committed is told first");
        assert_eq!(signs(&mut rest, &group(), 8), [ROUND, ROUND].concat());
    }

    #[test]
    fn a_write_or_another_term_ends_the_rest() {
        for changed in [GroupView { last: 10, applied: 10, ..group() }, GroupView { term: 5, ..group() }] {
            let mut rest = Rest::default();
            signs(&mut rest, &group(), 5);
            assert_eq!(signs(&mut rest, &changed, 4), [Sign::Heartbeat; 4], "{changed:?}");
        }
    }

    #[test]
    fn acknowledged_entries_replace_heartbeats_until_writes_stop_or_a_member_falls_silent() {
        let busy = |last, silent| {
            let answered_ago = [(ReplicaId(2), Duration::ZERO), (ReplicaId(3), silent)].into();
            GroupView { last, answered_ago, ..group() }
        };
        let (mut rest, pace, now) = (Rest::default(), Pace::default(), Duration::ZERO);
        for (group, sign) in [
            (busy(10, now), Sign::Heartbeat),
            (busy(11, now), Sign::Unanswered),
            (busy(11, now), Sign::Heartbeat),
            (busy(12, pace.election), Sign::Heartbeat),
            (GroupView { acknowledged_ago: Some(pace.heartbeat), ..busy(13, now) }, Sign::Heartbeat),
            (GroupView { term: 5, ..busy(14, now) }, Sign::Heartbeat),
        ] {
            assert_eq!(rest.next(&group, pace), sign, "{group:?}");
        }
    }

    #[test]
    fn nobody_rests_while_somebody_lacks_entries_or_no_quorum_answers() {
        let late = Pace::default().heartbeat * 5;
        for restless in [
            GroupView { applied: 8, ..group() },
            GroupView { matched: [(ReplicaId(2), Some(9)), (ReplicaId(3), Some(8))].into(), ..group() },
            GroupView { matched: [(ReplicaId(2), Some(9)), (ReplicaId(3), None)].into(), ..group() },
            GroupView { acknowledged_ago: Some(late), ..group() },
            GroupView { acknowledged_ago: None, ..group() },
        ] {
            assert_eq!(signs(&mut Rest::default(), &restless, 12), [Sign::Heartbeat; 12], "{restless:?}");
        }
    }
}
