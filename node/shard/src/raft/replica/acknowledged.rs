//! Lets a follower answer heartbeats while its log is being synced. Pure.
//!
//! openraft answers a heartbeat only when all earlier entries are durable. All shards of a node share one log writer, so the sync
//! of one large entry would expire the lease of every leader that writes to the node, and stall its linearizable reads.
//!
//! A successful response to a request without entries states two facts. The follower has the leader's log up to `prev_log_id`:
//! that is known if it has acknowledged as much to the same leader, which never truncates its own entries. And the follower
//! has taken no part in a later term: that is known if the vote in the log store is still the leader's, because openraft saves a
//! vote before it acts on it. openraft's metrics lag behind its responses and cannot replace the log store here.

use tokio::time::Instant;

use crate::raft::pace::Pace;
use crate::raft::types::Vote;

/// The part of a leader's log that the follower has acknowledged as durable.
#[derive(Debug, Clone, Copy)]
struct Prefix {
    leader: Vote,
    last: Option<u64>,
    at: Instant,
}

/// What a follower has acknowledged to its current leader.
#[derive(Debug, Default)]
pub(super) struct Acknowledged(Option<Prefix>);

impl Acknowledged {
    /// Records that the follower acknowledged the log of `leader` up to index `last`.
    pub(super) fn record(&mut self, leader: Vote, last: Option<u64>, now: Instant) {
        let before = self.0.filter(|prefix| prefix.leader == leader).and_then(|prefix| prefix.last);
        self.0 = Some(Prefix { leader, last: last.max(before), at: now });
    }

    /// Whether a request was acknowledged so recently that openraft's election timer needs no heartbeat.
    pub(super) fn is_recent(&self, now: Instant, pace: Pace) -> bool {
        self.0.is_some_and(|prefix| now.duration_since(prefix.at) < pace.sync_wait())
    }

    /// Whether a heartbeat of `leader` after index `previous` may be acknowledged without openraft. `saved` is the vote in the log
    /// store, read after the heartbeat arrived.
    pub(super) fn covers(
        &self,
        leader: Vote,
        previous: Option<u64>,
        saved: Option<Vote>,
        now: Instant,
        pace: Pace,
    ) -> bool {
        let covers = |prefix: Prefix| {
            prefix.leader == leader && previous <= prefix.last && now.duration_since(prefix.at) < pace.longest_sync()
        };
        saved == Some(leader) && self.0.is_some_and(covers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplicaId;

    fn leader(term: u64) -> Vote {
        Vote::new_committed(term, ReplicaId(1))
    }

    #[test]
    fn heartbeats_reach_openraft_again_soon_after_its_last_acknowledgement() {
        let (mut acknowledged, now, pace) = (Acknowledged::default(), Instant::now(), Pace::default());
        assert!(!acknowledged.is_recent(now, pace));
        acknowledged.record(leader(1), Some(9), now);
        assert!(acknowledged.is_recent(now, pace) && !acknowledged.is_recent(now + pace.heartbeat, pace));
    }

    #[test]
    fn only_entries_that_were_acknowledged_to_the_same_leader_are_covered() {
        let (mut acknowledged, now, pace) = (Acknowledged::default(), Instant::now(), Pace::default());
        assert!(!acknowledged.covers(leader(1), None, Some(leader(1)), now, pace));
        acknowledged.record(leader(1), Some(9), now);
        acknowledged.record(leader(1), Some(7), now);
        assert!(acknowledged.covers(leader(1), Some(9), Some(leader(1)), now, pace));
        assert!(!acknowledged.covers(leader(1), Some(10), Some(leader(1)), now, pace));
        assert!(!acknowledged.covers(leader(2), Some(9), Some(leader(2)), now, pace));
        acknowledged.record(leader(2), Some(3), now);
        assert!(!acknowledged.covers(leader(2), Some(4), Some(leader(2)), now, pace));
    }

    #[test]
    fn a_follower_that_voted_in_a_later_term_or_whose_disk_hangs_confirms_no_leader() {
        let (mut acknowledged, now, pace) = (Acknowledged::default(), Instant::now(), Pace::default());
        acknowledged.record(leader(1), Some(9), now);
        assert!(!acknowledged.covers(leader(1), Some(9), Some(Vote::new(2, ReplicaId(2))), now, pace));
        assert!(!acknowledged.covers(leader(1), Some(9), Some(leader(1)), now + pace.longest_sync(), pace));
    }
}
