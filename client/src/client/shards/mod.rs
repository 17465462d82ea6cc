//! Calls in a cluster with shards: the routes that were learned, the connections and lanes, and the sending of a call until
//! it is answered or its time is up.

mod asking;
mod sending;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::RwLock;
use thermocline_proto::v1;
use tokio::{sync::Mutex, time::Instant};
use tonic::{Code, Status};

pub(crate) use sending::{Sending, Target};

use super::span::KeySpan;
use crate::{
    Error, Options, RangeTable, ShardRoute,
    connection::KvLine,
    distances::Distances,
    lanes::Lanes,
    lines::Lines,
    retry::{CallKind, Failure, misrouted},
    rounds::Rounds,
    route_table::RouteTable,
};

/// The routes of a cluster, and what calls by them need.
#[derive(Debug)]
pub(super) struct ShardRouting {
    routes: RwLock<RouteTable>,
    /// One asks at a time; who waited looks first whether it was told.
    asking: Mutex<()>,
    /// Whether a route is being learned anew beside the calls.
    refreshing: AtomicBool,
    lines: Lines,
    /// Addresses of the endpoints, in their order.
    seeds: Vec<String>,
    /// The seed that answered last.
    seed: AtomicUsize,
    lanes: Lanes,
    rounds: Rounds,
    calls: AtomicU64,
    distances: Distances,
    /// Where the client is, as requests say it. Without the option, the first response with routes sets it.
    zone: OnceLock<Bytes>,
    options: Options,
}

impl ShardRouting {
    /// `told` is what a node said of the first shards. That node's zone is the default for the client's.
    pub(super) fn new(
        seeds: Vec<String>,
        lines: Lines,
        told: Vec<v1::ShardRoute>,
        node_zone: Option<Bytes>,
        options: &Options,
    ) -> Self {
        let routing = Self {
            routes: RwLock::default(),
            asking: Mutex::new(()),
            refreshing: AtomicBool::new(false),
            lines,
            seeds,
            seed: AtomicUsize::new(0),
            lanes: Lanes::new(options.client_id, options.lanes),
            rounds: Rounds::default(),
            calls: AtomicU64::new(0),
            distances: Distances::default(),
            zone: options.zone.clone().map(Bytes::from).or(node_zone).map_or_else(OnceLock::new, OnceLock::from),
            options: options.clone(),
        };
        routing.learn(told, None);
        routing
    }

    /// Calls the leader of the shard that owns the keys, or a replica that is near. A write across shards goes unrouted to the
    /// leader of its first key, which coordinates it.
    pub(super) async fn call<T, Send, Answer>(
        &self,
        mut sending: Sending,
        span: &KeySpan,
        send: Send,
    ) -> Result<T, Error>
    where
        Send: Fn(Arc<KvLine>, v1::RequestHeader, Duration) -> Answer,
        Answer: Future<Output = Result<T, Status>>,
    {
        let ticket = match sending.kind() {
            CallKind::Read => None,
            CallKind::Write | CallKind::ConditionalWrite => {
                let taken = self.lanes.take(sending.deadline()).await;
                Some(taken.ok_or_else(|| sending.crowded(self.lanes.capacity()))?)
            }
        };
        loop {
            let target = self.target(&mut sending, &span.low).await?;
            let split = target.route.split_before(&span.high);
            if sending.kind() == CallKind::Read
                && let Some(split) = split
            {
                return Err(sending.refused_as(Error::BatchSpansShards { split }));
            }
            let mut header = v1::RequestHeader {
                request_id: ticket.as_ref().map(|ticket| ticket.id.clone()),
                retry: sending.is_unsure(),
                ..self.header(&target)
            };
            if split.is_some() {
                (header.shard, header.epoch) = (0, 0);
            }
            let (within, sent) = (sending.time_of_attempt(), Instant::now());
            let status = match tokio::time::timeout(within, send(Arc::clone(&target.line), header, within)).await {
                Ok(Ok(response)) => {
                    target.line.reachability.responded();
                    if sending.is_near() {
                        self.distances.note(&target.address, sent.elapsed());
                    }
                    return Ok(response);
                }
                Ok(Err(status)) => status,
                Err(_elapsed) => Status::deadline_exceeded(format!("no response within {within:?}")),
            };
            // The cluster does not support transactions yet.
            if let Some(split) = split
                && status.code() == Code::FailedPrecondition
                && misrouted(&status).is_some()
            {
                return Err(sending.refused_as(Error::BatchSpansShards { split }));
            }
            self.after_failure(&mut sending, &target, status).await?;
        }
    }

    /// Sends a write that shards do not deduplicate. It is retried only if it was not sent: an earlier attempt could otherwise take
    /// effect after the call has succeeded.
    pub(super) async fn call_once<T, Sent>(
        &self,
        mut sending: Sending,
        key: &[u8],
        send: impl Fn(Arc<KvLine>, Duration) -> Sent,
    ) -> Result<T, Error>
    where
        Sent: Future<Output = Result<T, Status>>,
    {
        use Code::{FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated, Unimplemented};
        loop {
            let target = self.target(&mut sending, key).await?;
            let within = sending.deadline().saturating_duration_since(Instant::now());
            let status = match tokio::time::timeout(within, send(Arc::clone(&target.line), within)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(status)) => status,
                Err(_elapsed) => Status::deadline_exceeded(format!("no response within {within:?}")),
            };
            match Failure::of(&status) {
                Failure::NotSent
                | Failure::Answered(
                    FailedPrecondition | InvalidArgument | PermissionDenied | Unauthenticated | Unimplemented,
                ) => {
                    self.after_failure(&mut sending, &target, status).await?;
                }
                _ => return Err(sending.unknown(target.name(), Box::new(status))),
            }
        }
    }

    /// Reads a key, in one call with concurrent reads from the same node.
    pub(super) async fn get(
        &self,
        sending: Sending,
        key: &Bytes,
        read: Option<v1::ReadOptions>,
    ) -> Result<v1::GetResponse, Error> {
        let send = |line: Arc<KvLine>, header, within| {
            let request = v1::GetRequest { header: Some(header), key: key.clone(), read };
            async move { line.get(request, within).await }
        };
        let (response, route) = self.call(sending, &KeySpan::of(key), send).await?;
        if let Some(route) = route {
            self.learn(vec![route], None);
        }
        Ok(response)
    }

    /// Has the leader of the shard that owns the keys write them, together with what others write to its node.
    pub(super) async fn write(
        &self,
        sending: Sending,
        span: &KeySpan,
        request: impl Fn(v1::RequestHeader) -> v1::WriteRequest,
    ) -> Result<v1::WriteResponse, Error> {
        let send = |line: Arc<KvLine>, header, within| {
            let request = request(header);
            async move { line.write(request, within, &self.rounds).await }
        };
        let (response, route) = self.call(sending, span, send).await?;
        if let Some(route) = route {
            self.learn(vec![route], None);
        }
        Ok(response)
    }

    /// The route of a key's shard, asked for where it was not learned.
    pub(super) async fn route(&self, key: &[u8], timeout: Duration) -> Result<Arc<ShardRoute>, Error> {
        let mut sending = self.begin("route", CallKind::Read, timeout, false);
        self.route_of(&mut sending, key).await
    }

    /// Every route that was learned, in key order.
    pub(super) fn learned(&self) -> Vec<Arc<ShardRoute>> {
        self.routes.read().iter().cloned().collect()
    }

    /// The endpoint to ask about the keys: of the leader, else of a data replica.
    pub(super) fn ranges(&self) -> RangeTable {
        let seed_of = |address: &str| self.seeds.iter().position(|seed| seed == address);
        self.routes.read().ranges(|route| {
            let leader = route.data_replicas().filter(|replica| Some(replica.node) == route.leader);
            leader.chain(route.data_replicas()).find_map(|replica| seed_of(&replica.kv))
        })
    }

    pub(super) fn leader_name(&self, key: &[u8]) -> String {
        let leader = self.routes.read().owner(key).and_then(|route| route.leader);
        leader.map_or_else(|| "(unknown leader)".to_owned(), |leader| leader.to_string())
    }

    /// Takes in routes that a node told; `not_leader` said of itself that it does not lead.
    fn learn(&self, told: Vec<v1::ShardRoute>, not_leader: Option<u64>) {
        let now = Instant::now();
        let mut routes = self.routes.write();
        for route in told.into_iter().filter_map(|route| ShardRoute::of(route, now)) {
            routes.learn(route, not_leader);
        }
    }
}
