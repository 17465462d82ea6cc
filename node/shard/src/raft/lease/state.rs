//! The rules of a replica's lease and grant. Pure: times are readings of the replica's own monotonic clock.

use std::time::Duration;

use crate::raft::pace::Pace;
use crate::raft::types::LeaderId;

#[derive(Debug, Default)]
pub(super) struct LeaseState {
    granted_until: Duration,
    /// The leadership for which the last lease was acquired.
    holder: Option<LeaderId>,
    held_until: Duration,
    /// The latest leadership whose lease was revoked. A round that was running then must not bring it back.
    revoked: Option<LeaderId>,
    /// The highest commit index that another replica may have learned from this one.
    announced: u64,
}

impl LeaseState {
    pub(super) fn grant(&mut self, now: Duration, pace: Pace) {
        self.granted_until = self.granted_until.max(now + pace.grant());
    }

    pub(super) fn has_granted(&self, now: Duration) -> bool {
        now < self.granted_until
    }

    pub(super) fn acquire(&mut self, leader: LeaderId, started: Duration, pace: Pace) {
        (self.holder, self.held_until) = (Some(leader), started + pace.read_lease());
    }

    pub(super) fn revoke(&mut self, leader: LeaderId) {
        self.revoked = self.revoked.max(Some(leader));
    }

    pub(super) fn announce(&mut self, committed: u64) {
        self.announced = self.announced.max(committed);
    }

    pub(super) fn is_held(&self, now: Duration) -> bool {
        self.holder > self.revoked && now < self.held_until
    }

    pub(super) fn covers_reads(&self, leader: LeaderId, applied: u64, now: Duration) -> bool {
        self.is_held(now) && self.holder == Some(leader) && applied >= self.announced
    }

    /// Whether a lease in use should be renewed: by default at every second heartbeat, with more than one interval to spare.
    pub(super) fn is_due(&self, now: Duration, pace: Pace) -> bool {
        self.held_until.saturating_sub(now) < pace.read_lease() * 3 / 5
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplicaId;

    const START: Duration = Duration::from_secs(7);

    const fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: ReplicaId(1) }
    }

    fn held() -> LeaseState {
        let mut state = LeaseState::default();
        state.acquire(leader(1), START, Pace::default());
        state
    }

    #[test]
    fn a_grant_outlasts_the_lease_unless_clocks_drift_by_more_than_the_bound() {
        let (holder, mut follower) = (held(), LeaseState::default());
        follower.grant(START, Pace::default());
        let is_safe = |percent: u32| {
            (0..2000).map(Duration::from_millis).all(|real| {
                !holder.is_held(START + real * (100 - percent) / 100)
                    || follower.has_granted(START + real * (100 + percent) / 100)
            })
        };
        assert!(is_safe(10) && !is_safe(12));
    }

    #[test]
    fn a_revoked_lease_returns_only_in_a_later_term() {
        let mut state = held();
        state.revoke(leader(1));
        state.acquire(leader(1), START, Pace::default());
        assert!(!state.covers_reads(leader(1), 0, START));
        state.acquire(leader(2), START, Pace::default());
        assert_eq!([2, 3].map(|term| state.covers_reads(leader(term), 0, START)), [true, false]);
    }

    #[test]
    fn a_lease_covers_no_read_while_a_follower_may_be_ahead() {
        let mut state = held();
        state.announce(9);
        state.announce(8);
        assert_eq!([8, 9].map(|applied| state.covers_reads(leader(1), applied, START)), [false, true]);
    }

    #[test]
    fn a_lease_is_due_at_the_second_heartbeat_and_outlasts_the_third() {
        let (state, pace) = (held(), Pace::default());
        assert_eq!([1, 2].map(|beats| state.is_due(START + pace.heartbeat * beats, pace)), [false, true]);
        assert!(state.is_held(START + pace.heartbeat * 3));
    }
}
