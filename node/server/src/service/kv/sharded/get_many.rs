//! `Reads.GetMany`: independent reads in one call. The reads of one shard share a leadership confirmation.
//!
//! This is only a fast path. Any read that it cannot serve is declined, and `Kv.Get` then serves it or reports the error.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, Stream, StreamExt};
use thermocline_engine::{Engine, Record};
use thermocline_proto::v1::reads_server::Reads;
use thermocline_proto::{MAX_GET_MANY_KEYS, v1};
use thermocline_shard::host::{Reading, Resident};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::attempts::{Access, Attempts};
use super::read::{Source, hull};
use super::{Routed, ShardPlane};
use crate::byte_bound::HeldBytes;
use crate::metrics::Rpc;
use crate::security::keys::authorized;
use crate::service::kv::prime::primed;
use crate::service::kv::read::{answer, attributes_of};
use crate::service::kv::visibility::Visibility;
use crate::service::{consistency, deadline, limits};

/// The values that one call serves, which keeps its responses under gRPC's default limit.
const MAX_VALUE_BYTES: usize = 2 << 20;

/// The `thermocline.v1.Reads` service of a node in a replicated cluster.
pub struct ReadsService(pub Arc<ShardPlane>);

#[tonic::async_trait]
impl Reads for ReadsService {
    type GetManyStream = Pin<Box<dyn Stream<Item = Result<v1::GetManyResponse, Status>> + Send>>;

    async fn get_many(&self, request: Request<v1::GetManyRequest>) -> Result<Response<Self::GetManyStream>, Status> {
        let deadline = deadline::of(request.metadata());
        // A client sends the reads of a failed call singly, so the permitted ones still succeed.
        let groups = authorized(request)?.into_inner().groups;
        limits::at_most("groups", "keys", groups.iter().map(|group| group.keys.len().max(1)).sum(), MAX_GET_MANY_KEYS)?;
        let call = Call {
            plane: Arc::clone(&self.0),
            arrived: Instant::now(),
            deadline,
            steps: FuturesUnordered::new(),
            outcomes: Vec::new(),
            held: self.0.local.requests.answer_bytes(),
            value_bytes: 0,
        };
        let mut indices = 0..;
        for v1::BatchGetRequest { header, keys, read } in groups {
            let gets = keys.into_iter().zip(&mut indices).map(|(key, index)| Get { index, key }).collect();
            call.steps.push(Box::pin(confirm(Arc::clone(&self.0), header, read, gets, deadline)));
        }
        // A task drives the call, because a response stream is not polled while its client reads nothing, and other calls queue
        // behind this one's confirmations. Every response has an outcome, so the channel has room for all of them.
        let (responses, received) = mpsc::channel(MAX_GET_MANY_KEYS);
        let task = AbortOnDropHandle::new(tokio::spawn(call.run(responses)));
        let responses = stream::unfold((received, task), |(mut received, task)| async move {
            Some((Ok(received.recv().await?), (received, task)))
        });
        Ok(Response::new(primed(responses.boxed()).await))
    }
}

struct Get {
    index: u32,
    key: Bytes,
}

/// A local replica that may serve a group of reads.
struct Confirmed {
    routed: Routed,
    resident: Arc<Resident<Engine>>,
    reading: Reading<Engine>,
}

/// The result of something that reads waited for.
enum Step {
    Confirmed(Arc<Confirmed>, Vec<Get>),
    Read(Arc<Confirmed>, Get, Option<Record>),
    Declined(Vec<Get>, Option<v1::ShardRoute>),
}

/// Waits until the local replica may serve a group. All of its reads were sent before this starts, so one barrier covers them.
async fn confirm(
    plane: Arc<ShardPlane>,
    header: Option<v1::RequestHeader>,
    read: Option<v1::ReadOptions>,
    gets: Vec<Get>,
    deadline: Option<Instant>,
) -> Step {
    let (Ok(routed), Ok(consistency), Some(keys)) =
        (Routed::parse(header), consistency::of(read), hull(gets.iter().map(|get| &get.key)))
    else {
        return Step::Declined(gets, None);
    };
    if gets.iter().any(|get| routed.key("key", &get.key).is_err()) {
        return Step::Declined(gets, None);
    }
    match plane.source(&Attempts::new(&routed, &keys, Access::Read, deadline), consistency).await {
        Ok(Source::Local(resident, reading)) => {
            Step::Confirmed(Arc::new(Confirmed { routed, resident, reading }), gets)
        }
        Ok(Source::Remote(Some(_))) => Step::Declined(gets, plane.cluster.router.here(keys.start())),
        Ok(Source::Remote(None)) | Err(_) => Step::Declined(gets, None),
    }
}

/// Reads a key that the row cache does not have, on a storage thread.
async fn read_stored(plane: Arc<ShardPlane>, confirmed: Arc<Confirmed>, get: Get, deadline: Option<Instant>) -> Step {
    let (engine, key) = (plane.local.engine.clone(), get.key.clone());
    match plane.local.requests.run(key.len(), deadline, move || engine.get(&key)).await {
        Ok(Ok(record)) => Step::Read(confirmed, get, record),
        Ok(Err(_)) | Err(_) => Step::Declined(vec![get], None),
    }
}

/// A call with reads that have no outcome yet.
struct Call {
    plane: Arc<ShardPlane>,
    arrived: Instant,
    deadline: Option<Instant>,
    steps: FuturesUnordered<BoxFuture<'static, Step>>,
    outcomes: Vec<v1::GetOutcome>,
    /// The memory of the values that were served.
    held: HeldBytes,
    value_bytes: usize,
}

impl Call {
    /// Returns the memory of the responses, which the task's handle keeps reserved until the stream is dropped.
    async fn run(mut self, responses: mpsc::Sender<v1::GetManyResponse>) -> HeldBytes {
        while let Some(outcomes) = self.next().await
            && responses.try_send(v1::GetManyResponse { outcomes }).is_ok()
        {}
        self.held
    }

    /// All outcomes that are known, once there is one. `None` after the last.
    async fn next(&mut self) -> Option<Vec<v1::GetOutcome>> {
        while self.outcomes.is_empty() {
            let step = self.steps.next().await?;
            self.advance(step);
        }
        while let Some(Some(step)) = self.steps.next().now_or_never() {
            self.advance(step);
        }
        let served = self.outcomes.iter().filter(|outcome| outcome.response.is_some()).count();
        self.plane.local.metrics.succeeded(Rpc::Get, served, self.arrived.elapsed());
        Some(std::mem::take(&mut self.outcomes))
    }

    fn advance(&mut self, step: Step) {
        match step {
            Step::Confirmed(confirmed, gets) => gets.into_iter().for_each(|get| self.read(&confirmed, get)),
            Step::Read(confirmed, get, record) => self.serve(&confirmed, &get, record),
            Step::Declined(gets, mut route) => gets.iter().for_each(|get| self.decline(get, route.take())),
        }
    }

    fn read(&mut self, confirmed: &Arc<Confirmed>, get: Get) {
        let local = &self.plane.local;
        match local.engine.get_cached(&get.key) {
            Some(record) => self.serve(confirmed, &get, Some(record)),
            // `Kv.Get` reserves memory before it reads a value that may be large.
            None if local.requests.value_sizes().expected() > 0 => self.decline(&get, None),
            None => {
                self.steps.push(Box::pin(read_stored(
                    Arc::clone(&self.plane),
                    Arc::clone(confirmed),
                    get,
                    self.deadline,
                )));
            }
        }
    }

    fn serve(&mut self, confirmed: &Confirmed, get: &Get, record: Option<Record>) {
        let judge = |attributes| self.plane.filter(&confirmed.reading).judge(attributes);
        let record = match attributes_of(record.as_ref()).map(judge) {
            None | Some(Visibility::Visible) => record,
            Some(Visibility::Hidden) => None,
            Some(Visibility::Due | Visibility::Stub) => return self.decline(get, None),
        };
        let (plane, bytes) = (&self.plane, record.as_ref().map_or(0, |record| record.value.len()));
        plane.local.requests.value_sizes().read(bytes);
        let fits =
            self.value_bytes + bytes <= MAX_VALUE_BYTES && plane.local.requests.grow(&mut self.held, bytes).is_ok();
        let (true, Ok(staleness_ms)) = (fits, plane.confirm(&confirmed.reading, &get.key)) else {
            return self.decline(get, None);
        };
        self.value_bytes += bytes;
        plane.count_read(&confirmed.routed, &confirmed.resident, std::iter::once(get.key.as_ref()));
        let response = v1::GetResponse { staleness_ms, ..answer(Bytes::new(), record) };
        self.outcomes.push(v1::GetOutcome { index: get.index, response: Some(response), route: None });
    }

    fn decline(&mut self, get: &Get, route: Option<v1::ShardRoute>) {
        self.outcomes.push(v1::GetOutcome { index: get.index, response: None, route });
    }
}
