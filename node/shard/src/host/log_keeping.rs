//! Keeps the logs of a node's replicas short: leaders say what may go and slow down (`log_bounds` decides), everybody lets go of
//! what their shard's log says.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::log_bounds::{Follower, LogBounds, LogFacts, SharedRoom, Standing, decide_with, is_outrun, rate_for};
use super::member_health::{MemberFault, MemberHealth, Sample};
use super::{Host, Resident};
use crate::command::{Command, Release};
use crate::fitness::{Cause, Fitness};
use crate::machine::ShardStore;
use crate::raft::GroupView;
use crate::{Consensus, Replica, ReplicaId, Role};

/// How often the logs are looked at.
const EVERY: Duration = Duration::from_millis(200);
/// A leader that is cut off waits no longer for its group to agree.
const AGREED: Duration = Duration::from_secs(10);
/// After a snapshot the log keeps its larger bound for this long: the replica still lacks what was written meanwhile.
const CATCH_UP: Duration = Duration::from_secs(120);
/// A longer gap between two samples means that the leader was stalled, which is not its followers' fault.
const LONGEST_GAP: Duration = Duration::from_secs(1);

/// What a leader saw of its followers.
#[derive(Default)]
struct Watch {
    /// In which term: another one begins anew.
    term: u64,
    /// When they were looked at last.
    looked: Option<Instant>,
    /// When a snapshot was last seen under way.
    copied: Option<Instant>,
    followers: BTreeMap<ReplicaId, Seen>,
    /// Of every member, including the leader.
    health: BTreeMap<ReplicaId, MemberHealth>,
    /// Whether the last decision slowed writes.
    is_throttled: bool,
    /// Followers that the log has outrun. Each stays here until it responds: after a purge, its lag in bytes is unknown.
    outrun: BTreeSet<ReplicaId>,
}

/// A follower as it was seen.
struct Seen {
    /// Up to where it had the log.
    matched: Option<u64>,
    /// Since when it has not gone on.
    stalled: Instant,
    /// Since when it has not been sent a snapshot either.
    neglected: Instant,
    /// For how long writes were slowed down for it since it last lacked no more than a live voter may.
    slowed: Duration,
}

/// Looks after the logs until the host is gone.
pub(super) async fn keep<S: ShardStore, C: Consensus<S>>(host: Weak<Host<S, C>>) {
    let mut watches: BTreeMap<ReplicaId, Watch> = BTreeMap::new();
    let mut saying = JoinSet::new();
    let mut busy = BTreeSet::new();
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            Some(Ok(replica)) = saying.join_next(), if !saying.is_empty() => {
                busy.remove(&replica);
                continue;
            }
        }
        let Some(host) = host.upgrade() else { return };
        let all = host.all();
        watches.retain(|replica, _| all.iter().any(|resident| resident.replica().id() == *replica));
        let (logs, taken) = (all.len() as u64, all.iter().map(|resident| resident.replica().log_bytes()).sum::<u64>());
        for resident in all {
            let replica = resident.replica().id();
            let released = resident.view().released;
            let_go(&resident, released).await;
            let leads = resident.replica().leads() && resident.replica().role() == Role::Data;
            let Some(group) = leads.then(|| resident.replica().group()).filter(GroupView::leads) else {
                watches.remove(&replica);
                resident.slow_down(None);
                resident.set_outrun(&BTreeSet::new());
                resident.set_faults(BTreeMap::new());
                continue;
            };
            let watch = watches.entry(replica).or_default();
            let log = LogFacts {
                released: released.max(resident.replica().purged()),
                applied: group.applied,
                bytes: resident.replica().log_bytes(),
            };
            let room = SharedRoom {
                bytes: host.log_room.load(Ordering::Relaxed),
                logs,
                taken: taken.saturating_sub(log.bytes),
            };
            if group.members.keys().any(|member| resident.replica().copies_to(*member).is_some()) {
                watch.copied = Some(Instant::now());
            }
            let is_copied =
                resident.view().jobs.running().is_some() || watch.copied.is_some_and(|at| at.elapsed() < CATCH_UP);
            let bounds = &host.place.log_bounds.within(room, is_copied);
            let followers = watch.look(&resident, &group, &host.fitness, log, bounds);
            resident.set_faults(watch.faults());
            let decision = decide_with(bounds, log, &followers, |index| resident.replica().log_bytes_behind(index));
            resident.slow_down(decision.rate);
            watch.is_throttled = decision.rate.is_some();
            watch.note_outrun(&followers, log, bounds);
            resident.set_outrun(&watch.outrun);
            if decision.lets_go {
                let_go(&resident, group.applied).await;
            }
            if let Some(release) = decision.release
                && busy.insert(replica)
            {
                saying.spawn(say(resident, release));
            }
        }
    }
}

/// One replica that does not answer keeps the others waiting for a moment only.
async fn let_go<S: ShardStore, R: Replica>(resident: &Resident<S, R>, upto: u64) {
    if upto <= resident.replica().purged() {
        return;
    }
    let gone = tokio::time::timeout(EVERY, resident.replica().let_go(upto)).await;
    if !matches!(gone, Ok(Ok(()))) {
        tracing::debug!(replica = resident.replica().id().0, ?gone, "a log is not shortened");
    }
}

impl Watch {
    fn note_outrun(&mut self, followers: &[(Follower, Standing)], log: LogFacts, bounds: &LogBounds) {
        let stays = |follower: &Follower| follower.silent >= bounds.patience && self.outrun.contains(&follower.replica);
        let not_slow = followers.iter().filter(|(_, standing)| !standing.is_slow).map(|(follower, _)| follower);
        let outrun = not_slow.filter(|follower| stays(follower) || is_outrun(bounds, log, follower));
        self.outrun = outrun.map(|follower| follower.replica).collect();
    }

    fn faults(&self) -> BTreeMap<ReplicaId, MemberFault> {
        self.health.iter().filter_map(|(replica, health)| Some((*replica, health.fault()?))).collect()
    }

    fn sample_health<S: ShardStore, R: Replica>(
        &mut self,
        resident: &Resident<S, R>,
        group: &GroupView,
        fitness: &Fitness,
        passed: Duration,
    ) {
        self.health.retain(|replica, _| group.members.contains_key(replica));
        let (raft, applied) = (resident.replica(), group.applied);
        let arrivals = resident.view().jobs.running().map(|job| job.kind.arrivals()).unwrap_or_default();
        let common =
            Sample { elapsed: passed.min(LONGEST_GAP), was_throttled: self.is_throttled, applied, ..Sample::default() };
        for (&replica, member) in &group.members {
            let matched = group.matched.get(&replica).copied().flatten();
            let is_witness = member.role == Role::Witness;
            let needs_snapshot =
                raft.copies_to(replica).is_some() || matched.is_some_and(|matched| matched < raft.purged());
            let sample = if replica == group.replica {
                Sample { matched: applied, unfit: fitness.of_local(replica), ..common }
            } else {
                Sample {
                    matched: matched.unwrap_or_default(),
                    silent: silence(&**raft, group, replica),
                    unfit: fitness.of_peer(member.node, replica),
                    is_witness,
                    is_rebuilding: (needs_snapshot && !is_witness) || arrivals.iter().any(|new| new.replica == replica),
                    ..common
                }
            };
            self.health.entry(replica).or_default().observe(&sample);
        }
    }

    /// The data voters beside which no other follower is a working copy.
    fn second_copies(&self, group: &GroupView, log: LogFacts, bounds: &LogBounds) -> Vec<ReplicaId> {
        let works = |replica: &ReplicaId| {
            self.health.get(replica).is_some_and(|health| health.fault().is_none())
                && group.answered_within(bounds.patience, *replica)
                && group.matched.get(replica).is_some_and(|matched| *matched >= Some(log.released))
        };
        let data = group.other_data_voters(group.replica);
        data.iter().copied().filter(|replica| !data.iter().any(|other| other != replica && works(other))).collect()
    }

    fn look<S: ShardStore, R: Replica>(
        &mut self,
        resident: &Resident<S, R>,
        group: &GroupView,
        fitness: &Fitness,
        log: LogFacts,
        bounds: &LogBounds,
    ) -> Vec<(Follower, Standing)> {
        let now = Instant::now();
        if self.term != group.term {
            *self = Self { term: group.term, ..Self::default() };
        }
        let passed = self.looked.replace(now).map_or(Duration::ZERO, |last| now - last);
        self.sample_health(resident, group, fitness, passed);
        let second_copies = self.second_copies(group, log, bounds);
        self.followers.retain(|replica, _| group.members.contains_key(replica));
        let others = group.members.keys().filter(|replica| **replica != group.replica);
        let (view, replica_log) = (resident.view(), resident.replica());
        let look = |replica: &ReplicaId| {
            let copied_from = replica_log.copies_to(*replica);
            // What came before its snapshot it will not want.
            let matched = group.matched.get(replica).copied().flatten().max(copied_from);
            let lacks_bytes =
                matched.map_or_else(|| replica_log.log_bytes(), |index| replica_log.log_bytes_behind(index));
            let seen = Seen { matched, stalled: now, neglected: now, slowed: Duration::ZERO };
            let seen = self.followers.entry(*replica).or_insert(seen);
            if seen.matched != matched || matched >= Some(group.last) || copied_from.is_some() {
                *seen = Seen { matched, stalled: now, neglected: now, ..*seen };
            }
            let silent = silence(&**replica_log, group, *replica);
            let is_slow = self.health.get(replica).is_some_and(MemberHealth::is_slow);
            if is_slow && silent >= bounds.patience {
                // It is in a long sync, and has not refused any entry.
                seen.neglected = now;
            }
            let follows = copied_from.is_none() && matched.is_some_and(|matched| matched >= log.released);
            if follows && lacks_bytes <= bounds.lag_bytes {
                seen.slowed = Duration::ZERO;
            }
            let votes = group.votes(*replica);
            let mut follower = Follower {
                replica: *replica,
                votes,
                awaited: votes || view.jobs.running().is_some_and(|job| job.fills(*replica)),
                copied: copied_from.is_some(),
                matched,
                lacks_bytes,
                stalled: now - seen.stalled,
                neglected: now - seen.neglected,
                silent,
                slowed: seen.slowed,
            };
            // Writes are not slowed for a follower whose disk is full or has failed, even if it still takes some entries.
            let node = group.members.get(replica).map(|member| member.node);
            if node.and_then(|node| fitness.of_peer(node, *replica)) >= Some(Cause::DiskFull) {
                (follower.stalled, follower.silent) = (Duration::MAX, Duration::MAX);
            }
            let standing = Standing { is_second_copy: second_copies.contains(replica), is_slow };
            if rate_for(bounds, log, &follower, standing).is_some() {
                seen.slowed += passed;
            }
            (follower, standing)
        };
        others.map(look).collect()
    }
}

/// The time since a follower last responded. One that installs a snapshot cannot respond, and does not count as silent.
fn silence(leader: &impl Replica, group: &GroupView, follower: ReplicaId) -> Duration {
    if leader.copies_to(follower).is_some() && leader.may_install(follower) {
        return Duration::ZERO;
    }
    group.answered_ago.get(&follower).copied().unwrap_or(Duration::MAX)
}

async fn say<S: ShardStore, R: Replica>(resident: Arc<Resident<S, R>>, release: Release) -> ReplicaId {
    let replica = resident.replica().id();
    if !release.lacking.is_empty() {
        let lacking: Vec<u64> = release.lacking.iter().map(|replica| replica.0).collect();
        let shard = resident.shard().0;
        tracing::warn!(
            shard,
            ?lacking,
            upto = release.upto,
            "purging log entries that lagging replicas have not received; they will need a snapshot"
        );
    }
    let said = tokio::time::timeout(AGREED, resident.replica().propose(&Command::Release(release))).await;
    if !matches!(said, Ok(Ok(_))) {
        tracing::debug!(replica = replica.0, ?said, "the group did not agree on what of its log may go");
    }
    replica
}
