//! Who may take over from a leader, and how an unfit replica steps aside.
//!
//! openraft stops serving as soon as a transfer begins, and never resumes in that term. A transfer therefore goes only to a replica
//! that is keeping up. Everything here reads openraft's last metrics, and so works while its core waits for a disk.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::ClientWriteResponse;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::standing::Standing;
use super::{ProposeError, RaftReplica};
use crate::fitness::{Cause, Fitness};
use crate::machine::ShardStore;
use crate::raft::group_view::GroupView;
use crate::raft::log_size::LogSizes;
use crate::raft::network::Copying;
use crate::raft::pace::Pace;
use crate::raft::types::{EncodedCommand, TypeConfig};
use crate::{ReplicaId, Role};

/// A successor has every entry that is this many heartbeats old, which is about as long as openraft waits for it. A follower whose
/// log sync is stuck still answers heartbeats and may lack a single entry, so neither its responses nor its lag would show that.
const LAG_HEARTBEATS: usize = 5;
/// It also lacks at most this much of the newer entries.
const LAG_BYTES: u64 = 8 << 20;
/// How often a waiting request checks whether its replica has withdrawn.
pub(super) const WITHDRAWAL_POLL: Duration = Duration::from_millis(500);

/// What a replica knows about who should lead its group.
pub(super) struct Succession {
    replica: ReplicaId,
    role: Role,
    pub(super) fitness: Fitness,
    copying: Arc<Copying>,
    sizes: Arc<Mutex<LogSizes>>,
    /// The log's last index at each of the latest heartbeats, the oldest first.
    recent: Mutex<[u64; LAG_HEARTBEATS]>,
}

impl Succession {
    pub(super) const fn new(
        replica: ReplicaId,
        role: Role,
        fitness: Fitness,
        copying: Arc<Copying>,
        sizes: Arc<Mutex<LogSizes>>,
    ) -> Self {
        Self { replica, role, fitness, copying, sizes, recent: Mutex::new([u64::MAX; LAG_HEARTBEATS]) }
    }

    fn note_last(&self, last: u64) {
        let mut recent = self.recent.lock();
        recent.rotate_left(1);
        recent[LAG_HEARTBEATS - 1] = last;
    }

    fn standing(&self, group: &GroupView) -> Standing {
        let others = group.members.iter().filter(|(replica, _)| **replica != self.replica);
        let heard = others.filter(|(_, member)| self.fitness.has_heard(member.node));
        Standing {
            own: self.fitness.of_local(self.replica),
            heard: heard.map(|(replica, member)| (*replica, self.fitness.of_peer(member.node, *replica))).collect(),
        }
    }

    fn keeps_up(&self, group: &GroupView, replica: ReplicaId) -> bool {
        let due = self.recent.lock()[0].min(group.last);
        let is_near = |matched: u64| matched >= due && self.sizes.lock().behind(matched) <= LAG_BYTES;
        group.can_be_asked_to_lead(replica)
            && self.copying.from(replica).is_none()
            && group.matched.get(&replica).copied().flatten().is_some_and(is_near)
    }

    fn successor(&self, group: &GroupView, among: &[ReplicaId]) -> Option<ReplicaId> {
        self.standing(group).best(among.iter().copied().filter(|replica| self.keeps_up(group, *replica)))
    }

    /// Cheap for a replica whose disks work.
    pub(super) fn is_withdrawn(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        self.may_withdraw() && {
            let group = GroupView::of(metrics);
            self.standing(&group).is_withdrawn(&group, metrics.purged.map_or(0, |id| id.index))
        }
    }

    fn may_withdraw(&self) -> bool {
        self.role == Role::Data && self.fitness.of_local(self.replica) >= Some(Cause::DiskFull)
    }
}

/// What a replica does in one heartbeat interval because it is unfit. The default is nothing.
#[derive(Debug, Default)]
pub(super) struct Retreat {
    pub(super) transfer_to: Option<ReplicaId>,
    /// It sends neither heartbeats nor entries, so that the others elect a leader.
    pub(super) is_silent: bool,
    /// It does not campaign.
    pub(super) defers: bool,
}

/// The timers of a replica's [`Retreat`].
pub(super) struct Retreating {
    /// When the replica last led, or else when it started.
    led: Instant,
    transferred: Option<Instant>,
    withdrawn_since: Option<Instant>,
}

impl Retreating {
    pub(super) fn new() -> Self {
        Self { led: Instant::now(), transferred: None, withdrawn_since: None }
    }

    /// Called once per heartbeat interval. `followed_ago` is the time since the replica heard a leader.
    pub(super) fn tick(
        &mut self,
        succession: &Succession,
        metrics: &RaftMetrics<TypeConfig>,
        followed_ago: Option<Duration>,
        pace: Pace,
    ) -> Retreat {
        succession.note_last(metrics.last_log_index.unwrap_or_default());
        let (now, leads) = (Instant::now(), metrics.state.is_leader());
        if leads {
            self.led = now;
        }
        let is_withdrawn = leads && succession.is_withdrawn(metrics);
        self.withdrawn_since = self.withdrawn_since.or(Some(now)).filter(|_| is_withdrawn);
        if succession.role == Role::Witness || succession.fitness.of_local(succession.replica).is_none() {
            return Retreat::default();
        }
        let group = GroupView::of(metrics);
        let healthier = succession.standing(&group).healthier(&group);
        if !leads {
            let leaderless_for = followed_ago.unwrap_or(Duration::MAX).min(now - self.led);
            return Retreat {
                defers: !healthier.is_empty() && leaderless_for < pace.deference(),
                ..Retreat::default()
            };
        }
        // A repeated request would restart the successor's election.
        let is_due = self.transferred.is_none_or(|at| now - at >= pace.election);
        let transfer_to = succession.successor(&group, &healthier).filter(|_| is_due);
        if transfer_to.is_some() {
            self.transferred = Some(now);
        }
        let is_silent = self.withdrawn_since.is_some_and(|since| now - since >= pace.election * 2);
        Retreat { transfer_to, is_silent, defers: false }
    }
}

impl<S: ShardStore> RaftReplica<S> {
    /// The healthiest of these replicas that can take over now: it responds, keeps up with the log, receives no snapshot, and is at
    /// least as fit as this one.
    pub fn successor(&self, among: &[ReplicaId]) -> Option<ReplicaId> {
        self.succession.successor(&self.group(), among)
    }

    /// Whether it refuses all requests, because its storage has failed and another replica can serve them. It then does not claim to
    /// lead, even if openraft is blocked and has not seen the next term.
    pub fn is_withdrawn(&self) -> bool {
        self.succession.may_withdraw() && self.succession.is_withdrawn(&self.raft.metrics().borrow_watched())
    }

    /// Resolves soon after the replica has [withdrawn](Self::is_withdrawn).
    pub async fn withdrawal(&self) {
        loop {
            tokio::time::sleep(WITHDRAWAL_POLL).await;
            if self.is_withdrawn() {
                return;
            }
        }
    }

    /// Proposes a command, and stops waiting for it if the replica withdraws.
    pub(crate) async fn write(&self, command: EncodedCommand) -> Result<ClientWriteResponse<TypeConfig>, ProposeError> {
        let _in_flight = self.proposal_gate.read().await;
        if self.is_withdrawn() {
            return Err(ProposeError::NotLeader { replica: self.replica, leader: self.group().leader });
        }
        if !self.has_room_to_propose(command.0.len()) && self.leads() {
            return Err(ProposeError::stopped(self.replica, io::Error::other("the device of a Raft log is full")));
        }
        if self.damage.is_halted() {
            return Err(ProposeError::NotLeader { replica: self.replica, leader: None });
        }
        let response = tokio::select! {
            biased;
            written = self.raft.client_write(command) => written.map_err(|error| self.refused(error)),
            () = self.withdrawal() => {
                Err(ProposeError::stopped(self.replica, io::Error::other("a disk of its node has failed")))
            }
        }?;
        if self.damage.is_halted() { Box::pin(self.with_outcomes(response)).await } else { Ok(response) }
    }
}
