//! Scan. A routed request stays within one shard and on this node. An unrouted one goes through the shards in order, and reads each
//! part from a local replica or relays it from another node.
//!
//! Routes only suggest where a part ends. The serving replica checks that its shard covers the whole part, and the position
//! advances only over keys that were served. So an outdated route costs an attempt, but never skips or repeats a key.

use std::sync::Arc;

use futures::TryFutureExt;
use thermocline_engine::KeyRange;
use thermocline_kv::visibility::Filter;
use thermocline_kv::{Access, Attempts, Context, ErrorKind, KvError, Permit, Served, with_routes};
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::NodeId;
use thermocline_shard::host::Consistency;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::streams::STREAM_WINDOW;
use super::{ShardPlane, context_of};
use crate::metrics::RequestTimer;
use crate::service::kv::scan::{Position, ScanStream, Sink, local, respond};
use crate::service::limits::MAX_MESSAGE_BYTES;
use crate::service::{Rejection, consistency, deadline};
use crate::slow_log::Origin;

/// What the parts of a scan share.
struct Call {
    plane: Arc<ShardPlane>,
    context: Context,
    read: Option<v1::ReadOptions>,
    consistency: Consistency,
    sink: Sink,
}

impl ShardPlane {
    pub(in crate::service::kv) async fn scan(
        self: Arc<Self>,
        request: Request<v1::ScanRequest>,
        timer: RequestTimer,
    ) -> Result<Response<ScanStream>, Status> {
        let deadline = deadline::of(request.metadata());
        let trace = Origin::of(&request).trace_scan(&request.get_ref().start);
        let (request, log) = (request.into_inner(), Arc::clone(&self.local.metrics.slow_log));
        respond(self.local.scans.clone(), deadline, timer, move |sink| async move {
            log.watch(trace, self.produce_scan(request, sink)).await
        })
        .await
    }

    async fn produce_scan(self: Arc<Self>, request: v1::ScanRequest, sink: Sink) -> Result<(), Status> {
        let context = context_of(request.header.clone(), sink.deadline())?;
        let consistency = consistency::of(request.read)?;
        let position = visible(Position::parse(&request)?, &context)?;
        // Routing depends on scans of the shard index, so idle clients must not keep those out.
        let _slot = if context.own_keys { None } else { Some(sink.open()?) };
        let call = Call { plane: self, context, read: request.read, consistency, sink };
        if call.context.is_unrouted() { call.across_shards(position).await } else { call.in_one_shard(position).await }
    }
}

/// Restricts a client's scan to the keys before the reserved range.
fn visible(position: Position, context: &Context) -> Result<Position, Rejection> {
    if context.own_keys || position.keys().end().is_some_and(|end| end <= FIRST_OWN_KEY) {
        return Ok(position);
    }
    let keys = KeyRange::new(position.keys().start(), FIRST_OWN_KEY);
    Ok(position.within(keys.ok_or_else(|| Rejection::OwnKey { field: "start".to_owned() })?))
}

impl Call {
    async fn in_one_shard(&self, mut position: Position) -> Result<(), Status> {
        let keys = position.keys().clone();
        if let Served::Here(_) = self.scan_here(&mut position).await? {
            return Ok(());
        }
        let route = self.plane.router().locate(&self.context, keys.start()).await;
        let status = Status::unavailable("this node is not the shard's leader; send the scan to the leader");
        Err(with_routes(status, route.into_iter().collect()))
    }

    async fn across_shards(&self, mut position: Position) -> Result<(), Status> {
        while !position.is_done() {
            let mut part = self.next_part(&position).await;
            while let Some(smaller) = self.scan_part(&mut position, &part).await? {
                part = smaller;
            }
        }
        Ok(())
    }

    /// A guess at the keys to scan next. It may span shards: the first attempt then finds a boundary.
    async fn next_part(&self, position: &Position) -> KeyRange {
        let keys = position.keys();
        // An attempt finds the first boundary. A reverse scan needs the last one, and would otherwise visit all the others.
        if position.is_reverse()
            && let Ok(route) = self.plane.router().locate(&self.context, &just_below(keys)).await
            && keys.contains(&route.start)
        {
            return keys.from_key(&route.start);
        }
        keys.clone()
    }

    /// Scans a part until it is complete, or is interrupted after some progress. If it spans shards, returns a smaller one instead.
    async fn scan_part(&self, position: &mut Position, part: &KeyRange) -> Result<Option<KeyRange>, KvError> {
        let mut attempts = Attempts::new(self.plane.router(), &self.context, part, Access::Read);
        let before = position.keys().clone();
        loop {
            let mut rest = position.within(part.clone());
            let outcome = match self.scan_here(&mut rest).await.inspect_err(|_| position.follow(&rest)) {
                Ok(Served::Here(records)) => Ok(records),
                Ok(Served::Elsewhere(leader)) => {
                    Box::pin(self.relay(&mut attempts, leader, position)).await.map(|()| 0)
                }
                Err(error) => Err(error),
            };
            let error = match outcome {
                Ok(records) => {
                    position.pass(part, records);
                    return Ok(None);
                }
                Err(error) => error,
            };
            if *position.keys() != before || position.is_done() {
                return if error.had_no_effect() { Ok(None) } else { Err(error) };
            }
            if let Err(error) = attempts.retry(error).await {
                let Some(boundary) = error.boundary() else { return Err(error) };
                return Ok(if position.is_reverse() {
                    Some(part.from_key(boundary))
                } else {
                    KeyRange::new(part.start(), boundary.as_ref())
                });
            }
        }
    }

    /// Returns the number of records. After an error without effect, the scan can resume from `position`.
    async fn scan_here(&self, position: &mut Position) -> Result<Served<u64>, KvError> {
        let (dispatcher, mut has_logged_time) = (self.plane.store.dispatcher(), false);
        loop {
            let permit = match dispatcher.scan_permit(&self.context, position.keys(), self.consistency).await? {
                Served::Here(permit) => permit,
                Served::Elsewhere(leader) => return Ok(Served::Elsewhere(leader)),
            };
            let mut filter = self.plane.replicas().filter(&permit);
            if has_logged_time || permit.resident.ledger().last_expiry_ms() <= filter.clock_ms {
                filter = filter.without_wall_clock();
            }
            if let Some(records) = self.read_local(permit, filter, position).await? {
                return Ok(Served::Here(records));
            }
            Box::pin(dispatcher.log_time(position.keys().start())).await?;
            has_logged_time = true;
        }
    }

    /// `None` if the shard must log the time first.
    async fn read_local(
        &self,
        permit: Permit,
        filter: Filter,
        position: &mut Position,
    ) -> Result<Option<u64>, KvError> {
        let (replicas, permit, start) = (self.plane.replicas(), Arc::new(permit), position.keys().start().to_vec());
        replicas.count_read(&self.context, &permit, [start.as_slice()]);
        let archive = self.plane.store.archived().clone();
        let records = self.plane.store.ranges().scan(filter, archive);
        let (plane, confirmed) = (Arc::clone(&self.plane), Arc::clone(&permit));
        let confirm = Box::new(move || Ok(plane.replicas().confirm(&confirmed, &start)?));
        let scanned = tokio::select! {
            biased;
            scanned = local::scan(&self.plane.local, position, confirm, records, &self.sink).err_into() => scanned,
            error = permit.withdrawal() => Err(error),
        };
        scanned.map_err(|error| replicas.unless_readable_elsewhere(error, position.keys().start()))
    }

    /// Relays a part from another node, and advances the position with each chunk.
    async fn relay(
        &self,
        attempts: &mut Attempts<'_>,
        leader: Option<NodeId>,
        position: &mut Position,
    ) -> Result<(), KvError> {
        let (plane, sink) = (&*self.plane, &self.sink);
        // The other node should not take its snapshot before the client is ready for it.
        sink.ready(sink.snapshot_deadline()).await?;
        let node = attempts.next_node(leader).await?;
        let _window = sink.open_buffer(STREAM_WINDOW as usize)?;
        let lease = plane.scan_connections.lease(&plane.cluster, node);
        let lease = lease.ok_or_else(|| {
            ErrorKind::Unavailable.error(format!("the address of {node} is unknown")).without_effect()
        })?;
        let remainder = position.within(attempts.keys.clone());
        let header = self.context.forwarded_header(&plane.cluster.zone_bytes);
        let mut request = Request::new(remainder.request(header, self.read));
        if let Some(deadline) = sink.deadline() {
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
        }
        let mut client = KvClient::new(Channel::clone(&lease)).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let until = sink.snapshot_deadline();
        let mut chunks = match attempts.response_of(node, until, client.scan(request).err_into()).await {
            Ok(response) => response.into_inner(),
            // An older node sends no trailer if its replica is replaced before the first chunk.
            Err(error) if error.kind() == ErrorKind::Unavailable && !error.had_no_effect() => {
                return Err(error.without_effect());
            }
            Err(error) => return Err(error),
        };
        while let Some(chunk) = attempts.response_of(node, until, chunks.message().err_into()).await? {
            position.advance(&chunk.records);
            sink.relay(chunk).await?;
            sink.ready(until).await?;
        }
        Ok(())
    }
}

/// A key before the end of a range, and close enough that it usually lies in the range's last shard.
fn just_below(keys: &KeyRange) -> Vec<u8> {
    match keys.end().unwrap_or(FIRST_OWN_KEY).split_last() {
        None => Vec::new(),
        Some((0, prefix)) => prefix.to_vec(),
        Some((last, prefix)) => [prefix, &[last - 1], &[u8::MAX; 16]].concat(),
    }
}
