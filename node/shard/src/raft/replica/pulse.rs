//! A leader's signs of life, and who listens for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::confirmation::Confirmations;
use super::quorum_loss::QuorumLoss;
use super::rest::{Rest, Sign};
use super::succession::{Retreating, Succession};
use super::{Handle, handover};
use crate::ReplicaId;
use crate::machine::ShardStore;
use crate::raft::freshness::SteadyClock;
use crate::raft::group_view::GroupView;
use crate::raft::lease::Lease;
use crate::raft::log::ReplicaLog;
use crate::raft::network::Transport;
use crate::raft::pace::{Pace, until_next};
use crate::raft::types::TypeConfig;

/// Tells the others that a replica leads, as long as it does, and notes while no quorum answers.
///
/// openraft's own interval is also how long it waits for an answer, so it is longer than that between two signs of life
/// (`Pace::answer`). A leader that has lost its quorum sends neither heartbeats nor entries for a time (`quorum_loss`). While
/// openraft is busy appending a large entry, this task sends unacknowledged heartbeats in its place. An unfit replica steps aside
/// from here (`succession`).
///
/// All leaders of a node speak at the same moments, so that what they say to another node goes in one message.
///
/// openraft's clock, by which it looks whether it is to stand for election, ticks only where that may be: it wakes the whole of a
/// replica each time, and a node has many that have nothing to do. For the same reason a group at rest is told by heartbeats,
/// which openraft sends and answers, only now and then (`rest`).
pub(super) struct Pulse<S: ShardStore, T> {
    pub(super) raft: Handle<S>,
    pub(super) log: ReplicaLog,
    pub(super) transport: T,
    pub(super) pace: Pace,
    /// While no quorum answers: entries are held back.
    pub(super) unheard: Arc<AtomicBool>,
    /// While heartbeats are held back too.
    pub(super) silent: Arc<AtomicBool>,
    /// When a leader was heard that the replica follows.
    pub(super) followed: Arc<Mutex<Option<Instant>>>,
    pub(super) succession: Arc<Succession>,
    pub(super) lease: Arc<Lease>,
    pub(super) confirmations: Confirmations,
}

impl<S: ShardStore, T: Transport> Pulse<S, T> {
    pub(super) async fn beat(self, steady: SteadyClock) {
        let pace = self.pace;
        let mut ticks = interval_at(Instant::now() + until_next(pace.heartbeat, steady()), pace.heartbeat);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut rest, mut loss) = (Rest::default(), QuorumLoss::default());
        let mut retreating = Retreating::new();
        // When the leader was last heard before a late handover.
        let mut replayed = None;
        loop {
            ticks.tick().await;
            let (asks, successor, is_overdue) = {
                let metrics = self.raft.metrics();
                let metrics = metrics.borrow_watched();
                if metrics.running_state.is_err() {
                    return;
                }
                let leads = metrics.current_leader == Some(metrics.id);
                let group = leads.then(|| GroupView::of(&metrics));
                let is_appending = self.log.is_appending_large(pace);
                match group.as_ref().filter(|_| metrics.state.is_leader()) {
                    Some(group) => loss.tick(group, is_appending, pace),
                    None => loss = QuorumLoss::default(),
                }
                let is_unheard = group.as_ref().is_some_and(|group| no_quorum_answers(group, pace));
                let followed = *self.followed.lock();
                let followed_ago = followed.map(|at| at.elapsed());
                let retreat = retreating.tick(&self.succession, &metrics, followed_ago, pace);
                let is_silent = loss.is_silent(pace) || retreat.is_silent;
                self.unheard.store((is_unheard && loss.is_lost(pace)) || retreat.is_silent, Ordering::Relaxed);
                self.silent.store(is_silent, Ordering::Relaxed);
                // One that was started anew still names itself where it led last, and leads nobody.
                let campaigns = may_stand(metrics.state.is_leader(), followed_ago, pace) && !retreat.defers;
                if self.catch_up(followed_ago) {
                    replayed = followed;
                }
                let campaigns = campaigns && self.log.tail.lock().on_change().is_ok();
                self.raft.runtime_config().tick(campaigns);
                // openraft takes a handover for a sign of the leader, and would campaign that much later.
                let is_late = |at: &mut Instant| Some(*at) == followed && at.elapsed() >= pace.lease() + pace.election;
                let is_overdue = campaigns && replayed.take_if(is_late).is_some();
                let asks = group.filter(|_| !is_silent).is_some_and(|group| {
                    let is_due = rest.next(&group, pace) == Sign::Heartbeat;
                    let is_sent = (is_appending || !is_due) && self.say(&metrics, &group);
                    is_due || !is_sent
                });
                (asks, retreat.transfer_to, is_overdue)
            };
            if is_overdue {
                drop(tokio::time::timeout(pace.heartbeat, self.raft.trigger().elect(true)).await);
            }
            if let Some(successor) = successor {
                self.step_aside(successor).await;
            }
            // Leases are renewed here, so that the rounds of all shards share a message to each peer. A round may have to wait for
            // the previous one, so it does not replace the heartbeat.
            if self.lease.tick() {
                self.confirmations.request();
            }
            if asks && self.raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    }

    /// Hands over the entries of the fast path once the leader pauses. Returns whether it does so now.
    fn catch_up(&self, followed_ago: Option<Duration>) -> bool {
        let is_due = self.log.tail.lock().needs_call() && followed_ago.is_none_or(|ago| ago >= self.pace.sync_wait());
        if is_due {
            let (raft, log) = (self.raft.clone(), self.log.clone());
            tokio::spawn(async move { drop(handover::catch_up(&raft, &log).await) });
        }
        is_due
    }

    /// A core that waits for its disk may not take the request. A later heartbeat interval repeats it.
    async fn step_aside(&self, successor: ReplicaId) {
        let replica = self.raft.metrics().borrow_watched().id;
        tracing::info!(replica = replica.0, to = successor.0, "transferring leadership to a healthier replica");
        drop(tokio::time::timeout(self.pace.heartbeat, self.raft.trigger().transfer_leader(successor)).await);
    }

    /// Says to all others that this one lives; whether it could.
    fn say(&self, metrics: &RaftMetrics<TypeConfig>, group: &GroupView) -> bool {
        let others = group.members.iter().filter(|(replica, _)| **replica != group.replica);
        // One unreachable member must not keep the heartbeat from the others.
        others.filter(|(replica, member)| !self.transport.sign(**replica, **member, &metrics.vote)).count() == 0
    }
}

/// Whether a replica may have to stand for election before the next look.
fn may_stand(is_leader: bool, followed_ago: Option<Duration>, pace: Pace) -> bool {
    !is_leader && followed_ago.is_none_or(|ago| ago >= pace.calm())
}

/// Whether a leader was answered once and is not any more. One that has just begun has nothing to hold back yet.
fn no_quorum_answers(group: &GroupView, pace: Pace) -> bool {
    !group.votes_alone() && group.acknowledged_ago.is_some_and(|ago| ago > pace.lease())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ReplicaId = ReplicaId(1);
    const TWO: ReplicaId = ReplicaId(2);

    fn led(voters: &[ReplicaId], acknowledged_ago: Option<Duration>) -> GroupView {
        let voters = vec![voters.iter().copied().collect()];
        GroupView { replica: ONE, leader: Some(ONE), voters, acknowledged_ago, ..GroupView::default() }
    }

    #[test]
    fn leaders_that_begin_at_any_time_speak_at_the_same_moments() {
        let (apart, hour) = (Duration::from_millis(150), Duration::from_secs(3600));
        for begun in [0, 1, 149, 150, 151, 7777].map(Duration::from_millis) {
            let first = hour + begun + until_next(apart, hour + begun);
            assert_eq!(first.as_millis() % 150, 0, "{begun:?}");
            assert!(first > hour + begun && first <= hour + begun + apart, "{begun:?}");
        }
    }

    #[test]
    fn only_who_neither_leads_nor_heard_a_leader_of_late_looks_whether_to_stand_for_election() {
        let pace = Pace::default();
        assert!(may_stand(false, None, pace), "it has just begun");
        assert!(may_stand(false, Some(pace.calm()), pace));
        assert!(!may_stand(false, Some(pace.heartbeat), pace));
        assert!(!may_stand(true, None, pace));
    }

    #[test]
    fn a_leader_holds_back_entries_once_its_lease_has_ended_and_one_that_votes_alone_never() {
        let pace = Pace::default();
        let long = Some(pace.lease() * 2);
        assert!(no_quorum_answers(&led(&[ONE, TWO], long), pace));
        assert!(!no_quorum_answers(&led(&[ONE, TWO], Some(Duration::ZERO)), pace));
        assert!(!no_quorum_answers(&led(&[ONE, TWO], None), pace));
        assert!(!no_quorum_answers(&led(&[ONE], long), pace));
    }
}
