//! Independent reads of local replicas, whose outcomes are returned as they become known.
//!
//! This is only a fast path. It declines any read that it cannot serve, and an ordinary read then serves it or reports the error.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use thermocline_engine::{Probe, Record};
use thermocline_proto::v1::ShardRoute;
use thermocline_shard::host::Consistency;
use thermocline_shard::operation::{api_type, hull, is_string_head};
use tokio::time::{Instant, timeout_at};

use super::{Permit, Replicas, Served};
use crate::byte_bound::HeldBytes;
use crate::reader::{PAGE_BYTES, RunPlan};
use crate::restore_fence::Pass;
use crate::visibility::Visibility;
use crate::{Context, Result};

/// The values that one call serves, which keeps its responses under gRPC's default limit.
const MAX_VALUE_BYTES: usize = 2 << 20;
/// The misses of the fastest tier that share a thread. Waking a thread costs about as much CPU time as such a read.
const RUN_KEYS: usize = 16;
/// After this long, the remaining keys of a run are read in parallel, and known outcomes stop waiting for it.
const RUN_TIME: Duration = Duration::from_millis(1);

/// Reads of one shard, which share a leadership confirmation.
pub struct ReadGroup {
    pub context: Context,
    pub consistency: Consistency,
    pub keys: Vec<Bytes>,
}

pub enum ReadOutcome {
    Served {
        record: Option<Record>,
        staleness_ms: u64,
    },
    /// The first read of a group has the shard's route, if another node leads.
    Declined(Option<ShardRoute>),
}

/// A local replica that may serve a group.
struct Confirmed {
    context: Context,
    consistency: Consistency,
    permit: Permit,
    _admitted: Pass,
}

struct Get {
    index: u32,
    key: Bytes,
    group: Arc<Confirmed>,
}

/// The result of something that reads waited for. A group comes with the index of its first key.
enum Step {
    Confirmed(u32, Vec<Bytes>, Arc<Confirmed>),
    Declined(u32, usize, Option<ShardRoute>),
    Probed(Vec<Get>, Vec<Result<Probe<Option<Record>>>>),
    Fetched(Get, Result<Option<Record>>),
}

/// The reads of one call. Its owner must keep polling it, because other calls queue behind its confirmations.
pub struct IndependentReads<'a> {
    replicas: &'a Replicas,
    steps: FuturesUnordered<BoxFuture<'a, Step>>,
    /// Misses of the fastest tier that are in no run yet. On a slow device they are read singly, so that they can spill.
    fast_misses: Vec<Get>,
    open_runs: usize,
    outcomes: Vec<(u32, ReadOutcome)>,
    held: HeldBytes,
    value_bytes: usize,
}

impl<'a> IndependentReads<'a> {
    pub fn new(replicas: &'a Replicas) -> Self {
        Self {
            replicas,
            steps: FuturesUnordered::new(),
            fast_misses: Vec::new(),
            open_runs: 0,
            outcomes: Vec::new(),
            held: replicas.reader.pool().answer_bytes(),
            value_bytes: 0,
        }
    }

    /// Adds a group, whose outcomes have the indexes from `first` on. All groups must have the same deadline.
    pub fn add_group(&mut self, first: u32, group: ReadGroup) {
        self.steps.push(Box::pin(confirm(self.replicas, first, group)));
    }

    /// Declines `count` reads, from the index `first` on.
    pub fn decline_group(&mut self, first: u32, count: usize, mut route: Option<ShardRoute>) {
        self.outcomes.extend((first..).take(count).map(|index| (index, ReadOutcome::Declined(route.take()))));
    }

    /// The next outcomes, or `None` after the last. They wait briefly for reads of the fastest tier, and for nothing else.
    pub async fn next_outcomes(&mut self) -> Option<Vec<(u32, ReadOutcome)>> {
        let mut linger_end = None;
        loop {
            while let Some(Some(step)) = self.steps.next().now_or_never() {
                self.advance(step);
            }
            self.start_runs();
            let step = if self.outcomes.is_empty() {
                self.steps.next().await
            } else if self.open_runs > 0 {
                let end = *linger_end.get_or_insert_with(|| Instant::now() + RUN_TIME);
                timeout_at(end, self.steps.next()).await.ok().flatten()
            } else {
                None
            };
            let Some(step) = step else { break };
            self.advance(step);
        }
        (!self.outcomes.is_empty()).then(|| std::mem::take(&mut self.outcomes))
    }

    /// The memory of the served values, which has to stay reserved until they are sent.
    pub fn into_held(self) -> HeldBytes {
        self.held
    }

    fn advance(&mut self, step: Step) {
        match step {
            Step::Confirmed(first, keys, group) => {
                let reader = self.replicas.reader_for(group.consistency);
                for (key, index) in keys.into_iter().zip(first..) {
                    let get = Get { index, key, group: Arc::clone(&group) };
                    match reader.get_in_place(&get.key, true) {
                        Ok(Probe::Needs(0)) if self.may_fetch() && reader.suits_run(0) => self.fast_misses.push(get),
                        probed => self.resolve(get, probed),
                    }
                }
            }
            Step::Declined(first, count, route) => self.decline_group(first, count, route),
            Step::Probed(gets, probes) => {
                self.open_runs -= 1;
                let unread = std::iter::repeat_with(|| Ok(Probe::Needs(0)));
                for (get, probed) in gets.into_iter().zip(probes.into_iter().chain(unread)) {
                    self.resolve(get, probed);
                }
            }
            Step::Fetched(get, record) => self.resolve(get, record.map(Probe::Ready)),
        }
    }

    /// Only an ordinary read reserves memory before it reads a value that may be large.
    fn may_fetch(&self) -> bool {
        self.replicas.reader.pool().value_sizes().expected() == 0
    }

    fn start_runs(&mut self) {
        let replicas = self.replicas;
        while let Some(last) = self.fast_misses.last() {
            let deadline = last.group.context.deadline;
            let gets = self.fast_misses.split_off(self.fast_misses.len().saturating_sub(RUN_KEYS));
            let keys: Vec<Bytes> = gets.iter().map(|get| get.key.clone()).collect();
            // A slower tier must delay no other key.
            let plan = RunPlan { max_time: RUN_TIME, max_bytes: PAGE_BYTES, descends: false, heats: true, deadline };
            self.open_runs += 1;
            self.steps.push(Box::pin(async move {
                // The keys of a refused run are tried singly.
                let probes = replicas.spilling_reader.read_run(keys, plan).await.unwrap_or_default();
                Step::Probed(gets, probes)
            }));
        }
    }

    /// Gives a read its outcome, or a thread of the tier that it needs.
    fn resolve(&mut self, get: Get, probed: Result<Probe<Option<Record>>>) {
        let served = match probed {
            Ok(Probe::Ready(record)) => self.serve(&get, record),
            Ok(Probe::Needs(tier)) if self.may_fetch() => {
                let (replicas, key, deadline) = (self.replicas, get.key.clone(), get.group.context.deadline);
                self.steps.push(Box::pin(async move {
                    let record = replicas.reader_for(get.group.consistency).fetch(key, tier, true, deadline).await;
                    Step::Fetched(get, record)
                }));
                return;
            }
            Ok(Probe::Needs(_)) | Err(_) => None,
        };
        match served {
            Some(outcome) => self.outcomes.push((get.index, outcome)),
            None => self.decline_group(get.index, 1, None),
        }
    }

    fn serve(&mut self, get: &Get, record: Option<Record>) -> Option<ReadOutcome> {
        let (replicas, Confirmed { context, permit, .. }) = (self.replicas, &*get.group);
        let attributes = record.as_ref().map(|record| record.value.attributes()).filter(|found| !found.is_none());
        let is_string = |head: &Record| is_string_head(api_type(head.value.attributes().record_type), &head.value);
        let record = match attributes.map(|attributes| replicas.filter(permit).judge(attributes)) {
            None => record,
            Some(Visibility::Visible) if record.as_ref().is_some_and(is_string) => return None,
            Some(Visibility::Visible) => record,
            Some(Visibility::Hidden) => None,
            Some(Visibility::Due | Visibility::Stub) => return None,
        };
        let (pool, bytes) = (replicas.reader.pool(), record.as_ref().map_or(0, |record| record.value.len()));
        pool.value_sizes().read(bytes);
        if self.value_bytes + bytes > MAX_VALUE_BYTES {
            return None;
        }
        let staleness_ms = replicas.confirm(permit, &get.key).ok()?;
        pool.grow(&mut self.held, bytes).ok()?;
        self.value_bytes += bytes;
        replicas.count_read(context, permit, [get.key.as_ref()]);
        Some(ReadOutcome::Served { record, staleness_ms })
    }
}

/// Waits until the local replica may serve a group. All of its reads were sent before this starts, so one barrier covers them.
async fn confirm(replicas: &Replicas, first: u32, group: ReadGroup) -> Step {
    let ReadGroup { context, consistency, keys } = group;
    let Some(range) = hull(keys.iter()) else { return Step::Declined(first, keys.len(), None) };
    let Ok(admitted) = replicas.pass_fence(&context, |fenced| fenced.contains_any(&keys)) else {
        return Step::Declined(first, keys.len(), None);
    };
    let permitted = replicas.permit(&context, &range, Some(&keys), consistency).await;
    let route = match permitted {
        Ok(Served::Here(permit)) => {
            return Step::Confirmed(
                first,
                keys,
                Arc::new(Confirmed { context, consistency, permit, _admitted: admitted }),
            );
        }
        Ok(Served::Elsewhere(Some(_))) => replicas.router.topology().local_route(range.start()),
        Ok(Served::Elsewhere(None)) | Err(_) => None,
    };
    Step::Declined(first, keys.len(), route)
}
