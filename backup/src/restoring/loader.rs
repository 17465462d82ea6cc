//! Loads several shards at once, in rounds. A checkpoint outdates the fencing token, so no load is in flight between two rounds.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use thermocline_proto::v1::{LoadRecordsRequest, RestoreState};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::fence::Fence;
use super::lanes::{LANES_PER_NODE, Lanes};
use super::loads::{Load, Loads};
use super::placement::Incoming;
use super::plan::RestorePlan;
use super::routes::Routes;
use super::survey::is_expired;
use super::{report, size};
use crate::error::{Error, Result, chain};

/// A killed restore repeats about this much work.
const ROUND: Duration = Duration::from_secs(30);
/// Each holds a load and its encoding in memory.
const MAX_LANES: usize = 16;

/// What this process has loaded.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub records: u64,
    pub bytes: u64,
    pub expired: u64,
}

pub(super) struct Loader<'a> {
    sender: Sender<'a>,
    lanes: Lanes,
    /// The running lanes, between two rounds.
    paused: Vec<Lane<'a>>,
    /// An estimate of the records that earlier attempts have loaded.
    skipped: u64,
    totals: Totals,
}

struct Lane<'a> {
    loads: Loads<'a>,
    rest: Range<Bytes>,
    /// The digest that the lane's shard got last.
    heat: Bytes,
}

/// What the lanes share.
struct Sender<'a> {
    plan: &'a RestorePlan<'a>,
    fence: Mutex<Fence<'a>>,
    routes: Routes,
    version_floor: u64,
}

impl<'a> Loader<'a> {
    pub(super) async fn new(plan: &'a RestorePlan<'a>, state: RestoreState, version_floor: u64) -> Result<Self> {
        let selected = plan.selection.ranges().into_iter().collect();
        let lanes = Lanes::new(selected, plan.image.key_after_pages(state.pages), &state.loaded);
        let skipped = plan.image.estimate_records(&lanes.loaded());
        let routes = Routes::probe(plan.target.cluster).await;
        let fence = Mutex::new(Fence::acquire(&plan.target, state).await?);
        let sender = Sender { plan, fence, routes, version_floor };
        Ok(Self { sender, lanes, paused: Vec::new(), skipped, totals: Totals::default() })
    }

    /// Finishes the restore. Also returns whether the totals count all of its records.
    pub(super) async fn run(mut self, mut incoming: Option<Incoming>) -> Result<(Totals, bool)> {
        let (plan, is_fresh, mut revise_at) = (self.sender.plan, self.lanes.loaded().is_empty(), 0);
        while !self.lanes.is_finished() && !self.sender.fence.get_mut().is_done() {
            if self.totals.bytes >= revise_at {
                revise_at = Box::pin(self.spread(incoming.as_mut())).await?.unwrap_or(u64::MAX);
            }
            self.sender.routes.shards = plan.target.placement().await?.unwrap_or_default().shards;
            match Box::pin(self.round(revise_at)).await {
                Ok(()) if self.lanes.is_finished() => {}
                Ok(()) => self.checkpoint().await?,
                Err(error @ (Error::Cluster { .. } | Error::Refused(_))) => return Err(error),
                Err(error) => {
                    if let Err(failure) = self.checkpoint().await {
                        tracing::warn!(error = chain(&failure), "the next attempt repeats the latest loads");
                    }
                    return Err(error);
                }
            }
        }
        let is_complete = is_fresh && !self.sender.fence.get_mut().is_done();
        self.checkpoint().await?;
        Ok((self.totals, is_complete))
    }

    /// Returns the total of loaded bytes at which to spread again, if at all.
    async fn spread(&mut self, incoming: Option<&mut Incoming>) -> Result<Option<u64>> {
        let (plan, loaded) = (self.sender.plan, self.lanes.loaded());
        let Some(incoming) = incoming else { return Ok(None) };
        incoming.set_loaded(loaded.iter().filter_map(|range| plan.selection.destination_range(&range)).collect());
        let monitor = &plan.repository.store.monitor;
        monitor.update(|progress| progress.obstacle = Some("splitting and spreading the shards".to_owned()));
        let placement = plan.target.spread(incoming).await?;
        monitor.update(|progress| progress.obstacle = None);
        Ok(placement.and_then(|placement| incoming.revision_bytes(&placement)).map(|bytes| self.totals.bytes + bytes))
    }

    /// After a failure, the other lanes finish their current loads.
    async fn round(&mut self, until_bytes: u64) -> Result<()> {
        let (sender, plan) = (&self.sender, self.sender.plan);
        let most = if plan.options.shares_memory || plan.options.is_declared { LANES_PER_NODE } else { MAX_LANES };
        // A node applies one load while it receives the next.
        let limit = (2 * sender.routes.channels.len()).clamp(LANES_PER_NODE, most);
        let (shards, deadline) = (sender.routes.in_source(&plan.selection), Instant::now() + ROUND);
        // A reopened lane would repeat a renamed key whose name record it has not sent yet.
        if !plan.selection.is_prefix() && self.lanes.rotate(&shards) {
            self.paused.clear();
        }
        let readers = limit.min(sender.routes.shards.len()).max(1) as u64;
        let (mut running, mut failure) = (FuturesUnordered::new(), None);
        loop {
            if failure.is_none() && Instant::now() < deadline && self.totals.bytes < until_bytes {
                while let Some(rest) = self.lanes.claim(&shards, limit) {
                    let loads = Loads::new(&plan.image, &plan.selection, rest.clone(), readers);
                    self.paused.push(Lane { loads, rest, heat: Bytes::new() });
                }
                while let Some(lane) = self.paused.pop() {
                    running.push(sender.step(lane));
                }
            }
            match running.next().await {
                Some(Ok((lane, loaded))) => {
                    self.totals.records += loaded.records;
                    self.totals.bytes += loaded.bytes;
                    self.totals.expired += loaded.expired;
                    report(&plan.repository.store.monitor, self.skipped + self.totals.records, plan.summary.records);
                    self.lanes.advance(&lane.rest);
                    if !lane.rest.is_empty() {
                        self.paused.push(lane);
                    }
                }
                Some(Err(error)) if failure.is_none() => failure = Some(error),
                Some(Err(_)) => {}
                None => return failure.map_or(Ok(()), Err),
            }
        }
    }

    /// Every release resumes from the number of pages.
    async fn checkpoint(&mut self) -> Result<()> {
        let (pages, done) = (self.sender.plan.image.pages_before(&self.lanes.frontier()), self.lanes.is_finished());
        let loaded = if done { Vec::new() } else { self.lanes.checkpoint() };
        Box::pin(self.sender.fence.get_mut().checkpoint(pages, loaded, done)).await
    }
}

impl<'a> Sender<'a> {
    /// Sends a lane's next load.
    async fn step(&self, mut lane: Lane<'a>) -> Result<(Lane<'a>, Totals)> {
        let is_done = self.fence.lock().await.is_done();
        let next = if is_done { None } else { lane.loads.next().await? };
        let Some(Load { records, heat, source_end }) = next else {
            lane.rest.start = lane.rest.end.clone();
            return Ok((lane, Totals::default()));
        };
        let now_ms = self.plan.now_ms();
        let expired = records.iter().filter(|record| is_expired(record, now_ms)).count() as u64;
        let totals = Totals { records: records.len() as u64, bytes: size(&records), expired };
        let mut request = LoadRecordsRequest {
            header: self.plan.target.header.clone(),
            records,
            version_floor: self.version_floor,
            heat: if heat == lane.heat { Bytes::new() } else { heat.clone() },
            fencing_token: 0,
        };
        // It takes one call for each shard that the records span.
        while let Some(first) = request.records.first() {
            let leader = self.routes.leader_of(&first.key);
            let Some(token) = self.fence.lock().await.token() else { break };
            request.fencing_token = token;
            let outcome = Box::pin(self.plan.target.load(&request, leader)).await;
            match outcome {
                Ok(loaded) => {
                    let loaded = request.records.len().min(loaded as usize);
                    request.records.drain(..loaded);
                    request.heat = heat.clone();
                }
                Err(error) => self.fence.lock().await.recover(error, token).await?,
            }
        }
        (lane.rest.start, lane.heat) = (source_end, heat);
        Ok((lane, totals))
    }
}
