//! WriteMany: writes that came together. Each is placed, proposed and answered by itself; those for one shard here are proposed
//! together.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt};
use thermocline_engine::Engine;
use thermocline_proto::v1;
use thermocline_proto::v1::mutation::Kind;
use thermocline_proto::v1::write_outcome::Outcome;
use thermocline_shard::ReplicaId;
use thermocline_shard::command::Write;
use thermocline_shard::host::{Resident, Told, Waiter, WriteError};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Request, Status};

use super::forward::within;
use super::read::hull;
use super::write::Begun;
use super::{Place, Routed, ShardPlane, misrouted};
use crate::metrics::{RequestTimer, Rpc};
use crate::security::{Caller, keys};
use crate::service::kv::write::parse;
use crate::service::kv::{message_size, throttle};
use crate::service::limits;

/// The shards of one call share a log sync, so their outcomes are usually microseconds apart. This leaves room for a second sync.
const LINGER: Duration = Duration::from_millis(4);

/// The outcomes of a call's writes, as they come.
pub type Outcomes = Pin<Box<dyn Stream<Item = Result<v1::WriteManyResponse, Status>> + Send>>;

/// Writes for one replica here.
type Together = (Arc<Resident<Engine>>, Vec<(Write, Waiter)>);

/// A call whose writes are not all answered.
struct Call {
    plane: Arc<ShardPlane>,
    timers: Vec<Option<RequestTimer>>,
    /// Those that replicas here were asked for, by their number.
    begun: BTreeMap<usize, Begun>,
    /// Unrouted writes with their deadlines, which are routed anew if the local replica refuses them.
    unrouted: BTreeMap<usize, (v1::WriteRequest, Option<Instant>)>,
    told: mpsc::Receiver<Told>,
    elsewhere: FuturesUnordered<BoxFuture<'static, SentOn>>,
    /// Writes that wait for the throttle; each resolves to those of them that are refused.
    throttled: FuturesUnordered<BoxFuture<'static, Vec<(usize, Status)>>>,
    ready: Vec<v1::WriteOutcome>,
}

/// Writes for one replica here that wait for the throttle together.
struct Throttled {
    resident: Arc<Resident<Engine>>,
    writes: Vec<(Write, Waiter)>,
    delay: Duration,
}

impl Throttled {
    /// Proposes the writes once there is room. Returns those that were refused instead, with their numbers.
    async fn propose(self, engine: Engine) -> Vec<(usize, Status)> {
        let Self { resident, mut writes, mut delay } = self;
        let mut refused = Vec::new();
        while !writes.is_empty() {
            let first_deadline = writes.iter().filter_map(|(_, waiter)| waiter.until).min();
            let Err(status) = throttle::wait(&engine, std::mem::take(&mut delay), first_deadline).await else {
                resident.write_many(writes);
                break;
            };
            // Those with time left wait on, unless the refusal was not for a deadline.
            let now = Instant::now();
            let is_over = |until: Option<Instant>| until.is_some_and(|until| until <= now);
            let ended = writes.extract_if(.., |(_, waiter)| is_over(waiter.until) || !is_over(first_deadline));
            refused.extend(ended.map(|(_, waiter)| (waiter.number, status.clone())));
        }
        refused
    }
}

/// A write that was sent on: its number, what came of it, and where the next one is better sent.
type SentOn = (usize, Result<v1::WriteResponse, Status>, Option<v1::ShardRoute>);

impl ShardPlane {
    /// Begins all writes of a call.
    pub(in crate::service::kv) fn write_many(
        self: Arc<Self>,
        caller: Option<&Arc<Caller>>,
        request: v1::WriteManyRequest,
    ) -> Result<Outcomes, Status> {
        let writes = request.writes;
        limits::at_most("writes", "writes", writes.len(), limits::MAX_WRITES)?;
        let (waiters, told) = mpsc::channel(writes.len().max(1));
        let mut call = Call {
            plane: Arc::clone(&self),
            timers: Vec::with_capacity(writes.len()),
            begun: BTreeMap::new(),
            unrouted: BTreeMap::new(),
            told,
            elsewhere: FuturesUnordered::new(),
            throttled: FuturesUnordered::new(),
            ready: Vec::new(),
        };
        let mut here: BTreeMap<ReplicaId, Together> = BTreeMap::new();
        let mut throttled: BTreeMap<ReplicaId, Throttled> = BTreeMap::new();
        let arrived = Instant::now();
        for (number, v1::TimedWrite { write, within_ms }) in writes.into_iter().enumerate() {
            let write = write.unwrap_or_default();
            call.timers.push(Some(self.local.metrics.start(kind(&write))));
            if let Err(denied) = keys::check(caller, &write) {
                call.end(number, Err(denied), None);
                continue;
            }
            let until = (within_ms != 0).then(|| arrived + Duration::from_millis(within_ms.into()));
            if Routed::parse(write.header.clone()).is_ok_and(|routed| routed.is_unrouted()) {
                call.unrouted.insert(number, (write.clone(), until));
            }
            match self.begin_here(write) {
                Ok(Placed::Here(resident, write, begun)) => {
                    let (replica, waiter) = (resident.replica().id(), Waiter { number, told: waiters.clone(), until });
                    if let Some(delay) = begun.delay {
                        let held = throttled.entry(replica).or_insert_with(|| Throttled {
                            resident,
                            writes: Vec::new(),
                            delay,
                        });
                        held.delay = held.delay.max(delay);
                        held.writes.push((write, waiter));
                    } else {
                        here.entry(replica).or_insert_with(|| (resident, Vec::new())).1.push((write, waiter));
                    }
                    call.begun.insert(number, begun);
                }
                Ok(Placed::Elsewhere(write)) => call.route(number, write, until),
                Err(status) => call.end(number, Err(status), None),
            }
        }
        here.into_values().for_each(|(resident, writes)| resident.write_many(writes));
        for held in throttled.into_values() {
            call.throttled.push(Box::pin(held.propose(self.local.engine.clone())));
        }
        Ok(Box::pin(stream::unfold(call, |mut call| async move {
            let outcomes = call.next().await?;
            Some((Ok(v1::WriteManyResponse { outcomes }), call))
        })))
    }

    /// Prepares a write for the replica here that leads its shard.
    fn begin_here(&self, write: v1::WriteRequest) -> Result<Placed, Status> {
        let routed = Routed::parse(write.header.clone())?;
        let named = write.mutations.iter().filter_map(key).chain(write.conditions.iter().map(|asked| &asked.key));
        let Some(keys) = hull(named) else { return Ok(Placed::Elsewhere(write)) };
        let (resident, epoch) = match self.place(&routed, &keys)? {
            Place::Here(resident, epoch) if resident.replica().leads() => (resident, epoch),
            Place::Here(..) | Place::Elsewhere => return Ok(Placed::Elsewhere(write)),
        };
        // Screening waits for storage.
        if !write.conditions.is_empty() && resident.replica().damage().screens_writes() {
            return Ok(Placed::Elsewhere(write));
        }
        let parts = parse(write.conditions, write.mutations)?;
        for (number, (key, _)) in parts.mutations.iter().enumerate() {
            limits::named(format_args!("mutations[{number}].key"), |name| routed.key(name, key))?;
        }
        let (write, begun) = self.begin_write(&resident, (&routed, epoch), &keys, parts)?;
        Ok(Placed::Here(resident, write, begun))
    }

    /// Does a write that does not belong here as if it had come in a call of its own.
    async fn write_elsewhere(
        self: Arc<Self>,
        number: usize,
        write: v1::WriteRequest,
        until: Option<Instant>,
    ) -> SentOn {
        let named = write.mutations.iter().find_map(key).cloned();
        let request = match until {
            None => Request::new(write),
            Some(until) => within(write, until.saturating_duration_since(Instant::now())),
        };
        let outcome = self.write(request).await;
        let route = match named {
            Some(key) if outcome.is_ok() => self.cluster.router.owner(&key).await.ok(),
            _ => None,
        };
        (number, outcome, route)
    }
}

/// Where a write of a call goes.
enum Placed {
    Here(Arc<Resident<Engine>>, Write, Begun),
    Elsewhere(v1::WriteRequest),
}

fn key(mutation: &v1::Mutation) -> Option<&Bytes> {
    match mutation.kind.as_ref()? {
        Kind::Put(put) => Some(&put.key),
        Kind::Delete(delete) => Some(&delete.key),
    }
}

/// What a write is counted as: the call that it would have been alone.
fn kind(write: &v1::WriteRequest) -> Rpc {
    match write.mutations.as_slice() {
        [v1::Mutation { kind: Some(kind) }] if write.conditions.is_empty() => match kind {
            Kind::Put(_) => Rpc::Put,
            Kind::Delete(_) => Rpc::Delete,
        },
        _ => Rpc::Write,
    }
}

impl Call {
    /// The next outcomes; `None` once there are no more.
    async fn next(&mut self) -> Option<Vec<v1::WriteOutcome>> {
        while self.ready.is_empty() {
            let mut told = Vec::new();
            tokio::select! {
                // Refusals first: with the last refused write goes the last sender, and that would pass for an unknown outcome.
                biased;
                Some(refused) = self.throttled.next(), if !self.throttled.is_empty() => {
                    for (number, status) in refused {
                        self.begun.remove(&number);
                        self.end(number, Err(status), None);
                    }
                }
                some = self.told.recv_many(&mut told, limits::MAX_WRITES), if !self.begun.is_empty() => {
                    self.linger(&mut told).await;
                    for (number, answered) in told {
                        self.end_here(number, answered);
                    }
                    if some == 0 {
                        self.abandon();
                    }
                }
                Some((number, outcome, route)) = self.elsewhere.next(), if !self.elsewhere.is_empty() => {
                    self.end(number, outcome, route);
                }
                else => return None,
            }
        }
        Some(message_size::take_fitting(&mut self.ready))
    }

    /// Adds the outcomes of other shards that follow within [`LINGER`], so that they share a response.
    async fn linger(&mut self, told: &mut Vec<Told>) {
        let others =
            async { while told.len() < self.begun.len() && self.told.recv_many(told, limits::MAX_WRITES).await > 0 {} };
        let _ = tokio::time::timeout(LINGER, others).await;
    }

    /// Treats a write as a call of its own.
    fn route(&mut self, number: usize, write: v1::WriteRequest, until: Option<Instant>) {
        self.unrouted.remove(&number);
        self.elsewhere.push(Box::pin(Arc::clone(&self.plane).write_elsewhere(number, write, until)));
    }

    fn end_here(&mut self, number: usize, answered: Result<thermocline_shard::machine::Answer, WriteError>) {
        if let Some(begun) = self.begun.remove(&number) {
            let outcome = self.plane.end_write(begun, answered);
            self.end(number, outcome, None);
        }
    }

    /// Nobody is left who would tell of the others: their replica has stopped, or their time was up.
    fn abandon(&mut self) {
        for number in std::mem::take(&mut self.begun).into_keys() {
            let unknown = "the outcome of the write is unknown; it may still take effect";
            self.end(number, Err(Status::unavailable(unknown)), None);
        }
    }

    fn end(&mut self, number: usize, outcome: Result<v1::WriteResponse, Status>, route: Option<v1::ShardRoute>) {
        if let Some((write, until)) = self.unrouted.remove(&number)
            && outcome.as_ref().is_err_and(|status| misrouted::of(status).is_some())
        {
            return self.route(number, write, until);
        }
        if let Some(timer) = self.timers.get_mut(number).and_then(Option::take) {
            timer.finish(outcome.as_ref().err().map(Status::code));
        }
        let outcome = match outcome {
            Ok(answered) => Outcome::Answered(answered),
            Err(status) => Outcome::Refused(refusal(&status)),
        };
        let index = u32::try_from(number).unwrap_or(u32::MAX);
        self.ready.push(v1::WriteOutcome { index, outcome: Some(outcome), route });
    }
}

pub(super) fn refusal(status: &Status) -> v1::Refusal {
    v1::Refusal {
        code: u32::try_from(i32::from(status.code())).unwrap_or_default(),
        message: status.message().to_owned(),
        misrouted: misrouted::of(status),
    }
}
