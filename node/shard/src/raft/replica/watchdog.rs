//! What a witness does where no data replica can lead.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Handle;
use crate::fitness::Fitness;
use crate::machine::ShardStore;
use crate::raft::pace::Pace;
use crate::raft::types::TypeConfig;
use crate::{ReplicaId, Role};

/// A witness asks for votes where no data replica can lead, since the last entries are on it alone: at once where one asked in vain
/// (`needed`), and where nobody has led for long. It hands the group over as soon as a data replica has them. For a while it waits
/// for the healthiest one.
pub(super) async fn watch_over<S: ShardStore>(
    raft: Handle<S>,
    heard: Arc<Mutex<Instant>>,
    needed: Arc<Notify>,
    fitness: Fitness,
    pace: Pace,
) {
    use openraft::async_runtime::WatchReceiver;
    // 2.2 of the longest election: data replicas go first.
    let patience = pace.election * 33 / 10;
    // Not `heard`: by that one is found that nobody speaks to it any more, however often it asks for votes.
    let mut asked: Option<Instant> = None;
    let (seldom, often) = (pace.heartbeat, pace.heartbeat / 10);
    let mut look = seldom;
    let mut leads_since: Option<Instant> = None;
    let mut states = raft.server_metrics();
    loop {
        let is_needed = tokio::select! {
            () = tokio::time::sleep(look) => false,
            () = needed.notified() => true,
            Ok(()) = states.changed() => {
                // Somebody else leads, or this one does. What is read below says so a moment later.
                look = often;
                continue;
            }
        };
        look = seldom;
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return;
        }
        let leads = metrics.current_leader == Some(metrics.id);
        leads_since = leads.then(|| leads_since.unwrap_or_else(Instant::now));
        if let Some(since) = leads_since {
            *heard.lock() = Instant::now();
            match caught_up(&metrics, &fitness, since.elapsed() < patience) {
                Some(to) => drop(raft.trigger().transfer_leader(to).await),
                // Nobody is answered meanwhile.
                None => look = often,
            }
        } else if is_needed || heard.lock().elapsed() > patience && asked.is_none_or(|asked| asked.elapsed() > patience)
        {
            asked = Some(Instant::now());
            look = often;
            // Nothing as long as it may have a leader.
            drop(raft.trigger().elect(true).await);
        } else {
            // There is nothing to do before the leader was silent for long, unless this one is told.
            look = seldom.max(patience.saturating_sub(heard.lock().elapsed()));
        }
    }
}

/// The healthiest data voter that has all of the log. With `only_healthiest`, none while a healthier one still lacks entries.
fn caught_up(
    metrics: &openraft::RaftMetrics<TypeConfig>,
    fitness: &Fitness,
    only_healthiest: bool,
) -> Option<ReplicaId> {
    let membership = metrics.membership_config.membership();
    let voters: std::collections::BTreeSet<ReplicaId> = membership.voter_ids().collect();
    let candidates = metrics.replication.as_ref()?.iter().filter_map(|(id, matched)| {
        let member = membership.get_node(id).filter(|member| member.role == Role::Data && voters.contains(id))?;
        let lags = matched.as_ref().map(|matched| matched.index) < metrics.last_log_index;
        (only_healthiest || !lags).then(|| (fitness.of_peer(member.node, *id), lags, *id))
    });
    candidates.min().and_then(|(_, lags, id)| (!lags).then_some(id))
}
