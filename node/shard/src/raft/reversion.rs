//! Detects a follower whose log has gone back, as after its volume was restored from a snapshot. Pure.
//!
//! A follower acknowledges only durable entries, and only a later leader makes it truncate them. So if it reports a conflict at an
//! index that it had acknowledged to the same leader before the request was sent, it has lost entries, and possibly votes.

use std::collections::BTreeMap;

use super::types::Vote;
use crate::ReplicaId;

/// How far each follower has acknowledged the log in a leader's latest term.
#[derive(Debug, Default)]
pub(super) struct FollowerProgress {
    vote: Option<Vote>,
    acknowledged: BTreeMap<ReplicaId, u64>,
}

impl FollowerProgress {
    /// Records that `follower` has the log of the leader with `vote` up to `index`.
    pub(super) fn record(&mut self, vote: Vote, follower: ReplicaId, index: u64) {
        if self.vote < Some(vote) {
            *self = Self { vote: Some(vote), acknowledged: BTreeMap::new() };
        }
        if self.vote == Some(vote) {
            let known = self.acknowledged.entry(follower).or_default();
            *known = index.max(*known);
        }
    }

    /// The last index that `follower` has acknowledged in `term`.
    pub(super) fn acknowledged(&self, term: u64, follower: ReplicaId) -> Option<u64> {
        self.vote.filter(|vote| vote.leader_id.term == term)?;
        self.acknowledged.get(&follower).copied()
    }

    /// Whether `follower` must have the entry at `index`.
    pub(super) fn has_acknowledged(&self, vote: Vote, follower: ReplicaId, index: u64) -> bool {
        self.vote == Some(vote) && self.acknowledged.get(&follower).is_some_and(|known| index <= *known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: ReplicaId = ReplicaId(2);

    fn term(term: u64) -> Vote {
        Vote::new_committed(term, ReplicaId(1))
    }

    #[test]
    fn a_follower_must_have_only_the_entries_that_it_acknowledged_in_the_same_term() {
        let mut progress = FollowerProgress::default();
        progress.record(term(1), FOLLOWER, 9);
        progress.record(term(1), FOLLOWER, 7);
        assert_eq!([9, 10].map(|index| progress.has_acknowledged(term(1), FOLLOWER, index)), [true, false]);
        assert!(
            !progress.has_acknowledged(term(1), ReplicaId(3), 0) && !progress.has_acknowledged(term(3), FOLLOWER, 9)
        );

        // The leader of term 2 may have truncated the log, and a response of term 1 may arrive late.
        progress.record(term(3), FOLLOWER, 4);
        progress.record(term(1), FOLLOWER, 9);
        assert_eq!([4, 5].map(|index| progress.has_acknowledged(term(3), FOLLOWER, index)), [true, false]);
    }
}
