//! `Reads.GetMany`: independent reads in one call. The reads of one shard share a leadership confirmation.
//!
//! This is only a fast path. Any read that it cannot serve is declined, and `Kv.Get` then serves it or reports the error.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, Stream, StreamExt};
use thermocline_engine::{Probe, Record};
use thermocline_kv::visibility::Visibility;
use thermocline_kv::{Context, Permit, Served};
use thermocline_proto::v1::reads_server::Reads;
use thermocline_proto::{MAX_GET_MANY_KEYS, v1};
use thermocline_shard::operation::hull;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::{ShardPlane, check_key, context_of};
use crate::byte_bound::HeldBytes;
use crate::metrics::Rpc;
use crate::security::keys::authorized;
use crate::service::kv::prime::primed;
use crate::service::kv::read::{answer, attributes_of};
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
    context: Context,
    permit: Permit,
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
    let keys: Vec<Bytes> = gets.iter().map(|get| get.key.clone()).collect();
    let (Ok(context), Ok(consistency), Some(range)) =
        (context_of(header, deadline), consistency::of(read), hull(keys.iter()))
    else {
        return Step::Declined(gets, None);
    };
    if keys.iter().any(|key| check_key(&context, "key", key).is_err()) {
        return Step::Declined(gets, None);
    }
    match plane.replicas().permit(&context, &range, Some(&keys), consistency).await {
        Ok(Served::Here(permit)) => Step::Confirmed(Arc::new(Confirmed { context, permit }), gets),
        Ok(Served::Elsewhere(Some(_))) => Step::Declined(gets, plane.cluster.router.here(range.start())),
        Ok(Served::Elsewhere(None)) | Err(_) => Step::Declined(gets, None),
    }
}

/// Reads a key that needs a tier's device.
async fn fetch(plane: Arc<ShardPlane>, confirmed: Arc<Confirmed>, get: Get, tier: usize) -> Step {
    match plane.replicas().reader().fetch(get.key.clone(), tier, true, confirmed.context.deadline).await {
        Ok(record) => Step::Read(confirmed, get, record),
        Err(_) => Step::Declined(vec![get], None),
    }
}

/// A call with reads that have no outcome yet.
struct Call {
    plane: Arc<ShardPlane>,
    arrived: Instant,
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
        let reader = self.plane.replicas().reader();
        match reader.get_in_place(&get.key) {
            Ok(Probe::Ready(record)) => self.serve(confirmed, &get, record),
            // `Kv.Get` reserves memory before it reads a value that may be large.
            Ok(Probe::Needs(tier)) if reader.pool().value_sizes().expected() == 0 => {
                self.steps.push(Box::pin(fetch(Arc::clone(&self.plane), Arc::clone(confirmed), get, tier)));
            }
            Ok(Probe::Needs(_)) | Err(_) => self.decline(&get, None),
        }
    }

    fn serve(&mut self, confirmed: &Confirmed, get: &Get, record: Option<Record>) {
        let judge = |attributes| self.plane.replicas().filter(&confirmed.permit).judge(attributes);
        let record = match attributes_of(record.as_ref()).map(judge) {
            None | Some(Visibility::Visible) => record,
            Some(Visibility::Hidden) => None,
            Some(Visibility::Due | Visibility::Stub) => return self.decline(get, None),
        };
        let (plane, bytes) = (&self.plane, record.as_ref().map_or(0, |record| record.value.len()));
        plane.local.requests.value_sizes().read(bytes);
        let fits =
            self.value_bytes + bytes <= MAX_VALUE_BYTES && plane.local.requests.grow(&mut self.held, bytes).is_ok();
        let (true, Ok(staleness_ms)) = (fits, plane.replicas().confirm(&confirmed.permit, &get.key)) else {
            return self.decline(get, None);
        };
        self.value_bytes += bytes;
        plane.replicas().count_read(&confirmed.context, &confirmed.permit, [get.key.as_ref()]);
        let response = v1::GetResponse { staleness_ms, ..answer(Bytes::new(), record) };
        self.outcomes.push(v1::GetOutcome { index: get.index, response: Some(response), route: None });
    }

    fn decline(&mut self, get: &Get, route: Option<v1::ShardRoute>) {
        self.outcomes.push(v1::GetOutcome { index: get.index, response: None, route });
    }
}
