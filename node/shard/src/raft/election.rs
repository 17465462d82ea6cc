//! Lets an election last as long as its log syncs do.
//!
//! A voter syncs its vote before it responds. openraft waits a fixed time for that response and then starts a new term, which needs
//! a new sync, so slow disks would never elect a leader. It sends its vote requests once the candidate's own vote is saved, and three
//! rules build on that:
//!
//! - While its own vote is synced, a candidate *canvasses*: it requests the votes itself, until a quorum has synced them. openraft's
//!   requests then repeat those, and need no sync. Only openraft counts votes, so a canvass cannot affect safety.
//! - After a vote, a replica neither requests nor grants pre-votes for a time that grows with its sync.
//! - Marking a durable vote as committed waits for no sync, so the winner is heard at once. No vote lies between the two forms, and a
//!   crash that loses the mark therefore breaks no promise.

use std::collections::BTreeSet;
use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, try_join};
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::group_view::GroupView;
use super::network::{Transport, TransportError};
use super::pace::Pace;
use super::types::{LeaderId, LogId, Metrics, TypeConfig, Vote};
use crate::ReplicaId;

type Request = VoteRequest<TypeConfig>;
type Canvass = Box<dyn Fn(Request, u32) -> BoxFuture<'static, ()> + Send + Sync>;

/// One replica's part in its group's elections.
pub(super) struct Election {
    replica: ReplicaId,
    pace: Pace,
    /// Set once openraft runs.
    canvass: OnceLock<Canvass>,
    state: Mutex<State>,
    interruptions: watch::Sender<Interruptions>,
}

#[derive(Default)]
struct State {
    /// The candidate of the last vote that was synced, and when.
    synced: Option<(LeaderId, Instant)>,
    undecided_until: Option<Instant>,
    /// The term in which the previous leader has asked this replica to lead.
    transfer_term: Option<u64>,
    /// This replica's campaigns since it last knew a leader.
    campaigns: u32,
}

/// openraft handles no request during a canvass, so these end it.
#[derive(Default)]
struct Interruptions {
    /// The greatest other candidate or leader that has called.
    rival: Option<LeaderId>,
    is_stopped: bool,
}

impl Election {
    pub(super) fn new(replica: ReplicaId, pace: Pace) -> Self {
        let (canvass, state, interruptions) = Default::default();
        Self { replica, pace, canvass, state, interruptions }
    }

    pub(super) fn attach(&self, metrics: Metrics, transport: impl Transport) {
        let timeout = self.pace.election;
        self.canvass.get_or_init(|| {
            Box::new(move |request, lost_campaigns| {
                let group = GroupView::of(&metrics.borrow_watched());
                Box::pin(request_votes(transport.clone(), group, request, timeout, lost_campaigns))
            })
        });
    }

    /// Returns when openraft may act on a vote that is queued in the log store. `synced` resolves once it is durable.
    pub(super) async fn cast(
        &self,
        vote: Vote,
        synced: impl Future<Output = io::Result<()>>,
        last_log_id: impl Future<Output = io::Result<Option<LogId>>>,
    ) -> io::Result<()> {
        let (started, is_synced) = (Instant::now(), self.has_just_synced(&vote));
        let sync = async { if is_synced { Ok(Duration::ZERO) } else { synced.await.map(|()| started.elapsed()) } };
        let campaign = async {
            // With an unreadable last entry, openraft campaigns by itself.
            if !vote.committed
                && vote.leader_id.node_id == self.replica
                && let Ok(last_log_id) = last_log_id.await
            {
                self.campaign(vote, last_log_id).await;
            }
            Ok(())
        };
        let (sync_time, ()) = try_join(sync, campaign).await?;
        let mut state = self.state.lock();
        let others_sync = if vote.committed { Duration::ZERO } else { sync_time.min(self.pace.slow_sync()) };
        state.synced = Some((vote.leader_id, Instant::now()));
        state.undecided_until = Some(Instant::now() + self.pace.calm() + others_sync);
        if vote.committed {
            state.campaigns = 0;
        }
        Ok(())
    }

    async fn campaign(&self, vote: Vote, last_log_id: Option<LogId>) {
        let Some(canvass) = self.canvass.get() else { return };
        let (leadership_transfer, lost_campaigns) = {
            let mut state = self.state.lock();
            state.campaigns = state.campaigns.saturating_add(1);
            (state.transfer_term == Some(vote.leader_id.term), state.campaigns - 1)
        };
        let mut interruptions = self.interruptions.subscribe();
        tokio::select! {
            biased;
            _ = interruptions.wait_for(|now| now.is_stopped || now.rival > Some(vote.leader_id)) => {}
            () = canvass(Request { vote, last_log_id, leadership_transfer }, lost_campaigns) => {}
            () = tokio::time::sleep(self.pace.longest_sync()) => {}
        }
    }

    /// Whether a vote for the same candidate is durable, and so recent that the disk does not count as hung.
    pub(super) fn has_just_synced(&self, vote: &Vote) -> bool {
        let synced = self.state.lock().synced;
        synced.is_some_and(|(candidate, at)| candidate == vote.leader_id && at.elapsed() < self.pace.longest_sync())
    }

    /// Whether the last vote may still produce a leader, which a new election would depose.
    pub(super) fn is_undecided(&self) -> bool {
        self.state.lock().undecided_until.is_some_and(|until| Instant::now() < until)
    }

    /// Must be called before the request of another candidate or leader waits for openraft.
    pub(super) fn observe(&self, vote: &Vote) {
        self.interruptions.send_if_modified(|known| {
            let is_greater = Some(vote.leader_id) > known.rival;
            known.rival = known.rival.max(Some(vote.leader_id));
            is_greater
        });
    }

    /// The leader of `from` has asked this replica to take over.
    pub(super) fn accept_transfer(&self, from: &Vote) {
        let mut state = self.state.lock();
        state.transfer_term = state.transfer_term.max(from.leader_id.term.checked_add(1));
    }

    pub(super) fn stop(&self) {
        self.interruptions.send_modify(|known| known.is_stopped = true);
    }
}

/// Repeats a vote request until a quorum has granted it, or no voter is left that may still be syncing it.
///
/// A voter that refuses is usually the better candidate, and needs this replica's vote. It may be unable to campaign, though, so each
/// lost campaign ignores refusals for one more round.
async fn request_votes(
    transport: impl Transport,
    group: GroupView,
    request: Request,
    timeout: Duration,
    lost_campaigns: u32,
) {
    let mut granted = BTreeSet::from([group.replica]);
    for round in 0.. {
        let mut responses = FuturesUnordered::new();
        for (&voter, &member) in &group.members {
            if group.votes(voter) && !granted.contains(&voter) {
                let response = transport.vote(voter, member, request.clone(), false, timeout);
                responses.push(async move { (voter, response.await) });
            }
        }
        let mut is_syncing = false;
        while let Some((voter, response)) = responses.next().await {
            match response {
                Ok(response) if response.vote_granted => granted.extend([voter]),
                Ok(response) if round >= lost_campaigns || response.vote > request.vote => return,
                Err(TransportError::Silent { .. }) => is_syncing = true,
                Ok(_) | Err(TransportError::Unreachable { .. }) => {}
            }
            if group.is_quorum(|voter| granted.contains(&voter)) {
                return;
            }
        }
        if !is_syncing {
            return;
        }
    }
}
