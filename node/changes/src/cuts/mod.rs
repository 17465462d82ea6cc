//! Cuts: states that all shards had at one instant (docs/internals/replication.md, "Cuts").
//!
//! [`Cuts`] collects the shards' states twice from each node's `participant`, and `assembly` decides whether they form a cut.
//! A `hold` keeps them from changing in between.

mod assembly;
mod hold;
mod participant;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use prometheus::Histogram;
use thermocline_cluster::{Cluster, Feature};
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::replica::v1::{CollectRequest, CollectResponse, CollectRound};
use thermocline_proto::v1;
use thermocline_shard::NodeId;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use xxhash_rust::xxh3::xxh3_64;

use self::hold::MAX_HOLD;
use self::participant::Participant;
use crate::calls::unavailable;

const MIN_HOLD: Duration = Duration::from_millis(80);
/// No attempt starts later. It covers an election.
const RETRY_TIME: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The backoff is random, so that two coordinators do not collide again.
const MAX_BACKOFF_MS: u64 = 250;

/// The replicas that lead, by node.
type Leaders = Vec<(NodeId, Vec<u64>)>;

/// Coordinates the rounds of a cut, and repeats them until they succeed.
pub struct Cuts {
    local: Participant,
    /// Its lock queues this node's callers.
    attempt: Mutex<Attempt>,
}

#[derive(Clone, Copy)]
struct Attempt {
    /// Pseudorandom.
    id: u64,
    /// Follows the duration of the last attempt, so that a slow cluster gets a cut too.
    hold: Duration,
}

impl Cuts {
    pub fn new(cluster: Arc<Cluster>, pauses: Histogram, seed: u64) -> Self {
        Self { local: Participant::new(cluster, pauses), attempt: Mutex::new(Attempt { id: seed, hold: MIN_HOLD }) }
    }

    /// Serves a round of another node's cut.
    pub async fn collect(&self, request: CollectRequest) -> Result<CollectResponse> {
        self.local.serve(request).await
    }

    #[inline(never)]
    pub fn take_cut(&self) -> BoxFuture<'_, Result<v1::Cut>> {
        Box::pin(async move {
            let (deadline, mut pause) = (Instant::now() + RETRY_TIME, Duration::ZERO);
            let queued = timeout_at(deadline, self.attempt.lock()).await;
            let mut attempt = queued.map_err(|_| ErrorKind::Unavailable.error("the node is busy with earlier cuts"))?;
            loop {
                attempt.id = xxh3_64(&attempt.id.to_le_bytes());
                let outcome = match self.probe().await {
                    Ok(leaders) => {
                        let started = Instant::now();
                        let outcome = self.collect_twice(&leaders, *attempt).await;
                        let elapsed = started.elapsed();
                        pause = pause.max(elapsed);
                        attempt.hold = (elapsed.min(attempt.hold) * 2).clamp(MIN_HOLD, MAX_HOLD);
                        outcome
                    }
                    Err(error) => Err(error),
                };
                match outcome {
                    Ok(cut) => {
                        return Ok(v1::Cut { pause_us: pause.as_micros().try_into().unwrap_or(u64::MAX), ..cut });
                    }
                    Err(error) if error.kind() == ErrorKind::Unsupported => return Err(error),
                    Err(error) if Instant::now() >= deadline => {
                        return Err(ErrorKind::Unavailable.error(format!("cannot take a consistent cut: {error}")));
                    }
                    Err(error) => tracing::debug!(reason = error.message(), "retrying a cut"),
                }
                sleep(Duration::from_millis(attempt.id % MAX_BACKOFF_MS)).await;
            }
        })
    }

    /// Finds a leader for every key. It waits for the remaining nodes only if one of them may run an older version.
    async fn probe(&self) -> Result<Leaders> {
        let book = &self.local.cluster.book;
        let is_enabled = book.require(Feature::Cuts).is_ok();
        let nodes: BTreeSet<_> = book.nodes().into_iter().map(|entry| NodeId(entry.node)).chain([book.me()]).collect();
        let mut calls = FuturesUnordered::new();
        for node in nodes {
            calls.push(async move { (node, self.call(node, CollectRequest::default()).await) });
        }
        let (mut leaders, mut reports, mut failures) = (Leaders::new(), Vec::new(), Vec::new());
        while let Some((node, outcome)) = calls.next().await {
            match outcome {
                Ok(report) if report.shards.is_empty() => {}
                Ok(report) => {
                    leaders.push((node, report.shards.iter().map(|shard| shard.replica).collect()));
                    reports.push(report);
                }
                Err(error) if error.kind() == ErrorKind::Unsupported && !is_enabled => {
                    return Err(ErrorKind::Unsupported.error(format!("{node} runs a version without consistent cuts")));
                }
                Err(error) => failures.push(format!("; {error}")),
            }
            if is_enabled && assembly::positions(&reports).is_ok() {
                break;
            }
        }
        assembly::positions(&reports)
            .map_err(|reason| ErrorKind::Unavailable.error(format!("{reason}{}", failures.concat())))?;
        Ok(leaders)
    }

    async fn collect_twice(&self, leaders: &Leaders, attempt: Attempt) -> Result<v1::Cut> {
        let request =
            |round: CollectRound| CollectRequest { round: round.into(), attempt: attempt.id, ..Default::default() };
        let hold_ms = attempt.hold.as_millis().try_into().unwrap_or(u64::MAX);
        let first = match self.round(leaders, CollectRequest { hold_ms, ..request(CollectRound::Hold) }).await {
            Ok(first) => first,
            Err(error) => {
                let nodes: Leaders = leaders.iter().map(|(node, _)| (*node, Vec::new())).collect();
                // A hold that this does not reach expires.
                drop(timeout(attempt.hold, self.round(&nodes, request(CollectRound::Confirm))).await);
                return Err(error);
            }
        };
        // This is the cut's instant, rounded up.
        let time_ms = self.local.cluster.clock.time().estimate_ms() + 1;
        let decisions = assembly::shards(&first).into_iter().flat_map(|shard| shard.decisions.clone()).collect();
        let second = self.round(leaders, CollectRequest { decisions, ..request(CollectRound::Confirm) }).await?;
        assembly::cut(&first, second, time_ms).map_err(unavailable)
    }

    /// Waits for all nodes even after a failure, so that a release is neither cancelled nor overtakes its hold.
    async fn round(&self, leaders: &Leaders, request: CollectRequest) -> Result<Vec<CollectResponse>> {
        let mut calls = Vec::new();
        for (node, replicas) in leaders {
            calls.push(self.call(*node, CollectRequest { replicas: replicas.clone(), ..request.clone() }));
        }
        join_all(calls).await.into_iter().collect()
    }

    async fn call(&self, node: NodeId, request: CollectRequest) -> Result<CollectResponse> {
        let cluster = &self.local.cluster;
        let call = Box::pin(async move {
            if node == cluster.book.me() {
                return self.local.serve(request).await;
            }
            let mut client = cluster.lines.cut_peer(node).map_err(unavailable)?;
            Ok(client.collect(request).await?.into_inner())
        });
        let outcome = timeout(CALL_TIMEOUT, call).await;
        outcome
            .map_err(|_| ErrorKind::Unavailable.error(format!("{node} did not respond within {CALL_TIMEOUT:?}")))?
            .map_err(|error| error.kind().error(format!("{node}: {error}")))
    }
}
