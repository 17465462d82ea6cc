//! A node's part in a cut. It leaves out any shard that it cannot vouch for, which the coordinator then misses.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use prometheus::Histogram;
use thermocline_cluster::Cluster;
use thermocline_engine::Engine;
use thermocline_kv::Result;
use thermocline_proto::replica::v1::{CollectRequest, CollectResponse, CollectRound, CollectedShard, Decision};
use thermocline_proto::v1;
use thermocline_shard::host::Resident;
use thermocline_shard::{ReplicaId, Role, ShardId};
use tokio::time::{sleep, timeout};

use super::assembly::check_size;
use super::hold::{Holds, MAX_HOLD};
use crate::calls::unavailable;

const APPLY_POLL: Duration = Duration::from_millis(5);

type Leader = Arc<Resident<Engine>>;

pub(super) struct Participant {
    pub(super) cluster: Arc<Cluster>,
    holds: Holds,
}

impl Participant {
    pub(super) fn new(cluster: Arc<Cluster>, pauses: Histogram) -> Self {
        Self { cluster, holds: Holds::new(pauses) }
    }

    pub(super) async fn serve(&self, request: CollectRequest) -> Result<CollectResponse> {
        let host = &self.cluster.host;
        let named: Vec<Leader> = request.replicas.iter().filter_map(|id| host.resident(ReplicaId(*id))).collect();
        match request.round() {
            CollectRound::Probe => {
                self.holds.ready().await;
                let leaders = join_all(host.all().into_iter().map(if_responsive)).await;
                self.report(leaders.into_iter().flatten().collect(), Vec::new()).await
            }
            CollectRound::Hold => {
                let gates = named.iter().map(|leader| leader.replica().proposal_gate()).collect();
                self.holds.begin(request.attempt, gates, Duration::from_millis(request.hold_ms)).await?;
                self.report(named, Vec::new()).await
            }
            CollectRound::Confirm => {
                let leaders = join_all(named.into_iter().map(after_barrier)).await;
                let report = self.report(leaders.into_iter().flatten().collect(), request.decisions).await;
                self.holds.release(request.attempt);
                report
            }
        }
    }

    async fn report(&self, leaders: Vec<Leader>, decisions: Vec<Decision>) -> Result<CollectResponse> {
        let cluster = Arc::clone(&self.cluster);
        let report = tokio::task::spawn_blocking(move || {
            let mut report = CollectResponse::default();
            for (shard, pending) in leaders.iter().filter_map(|leader| state(&cluster, leader, &decisions)) {
                report.shards.push(shard);
                report.pending.extend(pending);
            }
            report
        });
        let report = report.await.map_err(unavailable)?;
        check_size(&report.pending).map_err(unavailable)?;
        Ok(report)
    }
}

/// A leader with a stalled log can still pass a barrier, but would keep all other shards waiting in a hold.
async fn if_responsive(resident: Leader) -> Option<Leader> {
    let replica = Arc::clone(resident.replica());
    if resident.shard() == ShardId::META || replica.role() != Role::Data || !replica.leads() {
        return None;
    }
    let last = replica.group().last;
    let applied = async move {
        while replica.applied() < Some(last) && replica.leads() {
            sleep(APPLY_POLL).await;
        }
    };
    timeout(MAX_HOLD, applied).await.ok()?;
    after_barrier(resident).await
}

async fn after_barrier(leader: Leader) -> Option<Leader> {
    timeout(MAX_HOLD, leader.replica().read_barrier()).await.ok()?.ok()?;
    // A replica that has halted passes barriers without applying its log.
    leader.replica().replaced().whole()?;
    Some(leader)
}

/// Reads the position and the ledger between two apply batches, so it may block. `None` for a frozen shard, whose neighbour may
/// already write to its keys.
fn state(
    cluster: &Cluster,
    leader: &Leader,
    decisions: &[Decision],
) -> Option<(CollectedShard, Vec<v1::RecordChange>)> {
    let (replica, ledger, now_ms) = (leader.replica().id(), leader.ledger(), cluster.clock.time().latest_ms);
    let tail = cluster.journal.tail(replica)?;
    let span = tail.head().borrow().as_ref()?.span.clone();
    let (position, (decisions, pending)) =
        tail.snapshot(&span, || (ledger.open_decisions(), ledger.pending_changes(decisions, now_ms)))?;
    Some((CollectedShard { replica: replica.0, start: span.start, end: span.end, position, decisions }, pending))
}
