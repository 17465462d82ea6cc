//! `Reads.GetMany`: independent reads in one call. The reads of one shard share a leadership confirmation.
//!
//! This is only a fast path. Any read that it cannot serve is declined, and `Kv.Get` then serves it or reports the error.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use thermocline_kv::{IndependentReads, ReadGroup, ReadOutcome};
use thermocline_proto::v1::reads_server::Reads;
use thermocline_proto::{MAX_GET_MANY_KEYS, v1};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::{ShardPlane, check_key, context_of};
use crate::byte_bound::HeldBytes;
use crate::metrics::Rpc;
use crate::security::keys::authorized;
use crate::service::kv::prime::primed;
use crate::service::kv::read::answer;
use crate::service::{consistency, deadline, limits};
use crate::slow_log::Origin;

/// The `thermocline.v1.Reads` service of a node in a replicated cluster.
pub struct ReadsService(pub Arc<ShardPlane>);

#[tonic::async_trait]
impl Reads for ReadsService {
    type GetManyStream = Pin<Box<dyn Stream<Item = Result<v1::GetManyResponse, Status>> + Send>>;

    async fn get_many(&self, request: Request<v1::GetManyRequest>) -> Result<Response<Self::GetManyStream>, Status> {
        let deadline = deadline::of(request.metadata());
        let trace =
            Origin::of(&request).trace("Reads/GetMany", request.get_ref().groups.iter().flat_map(|group| &group.keys));
        // A client sends the reads of a failed call singly, so the permitted ones still succeed.
        let groups = authorized(request)?.into_inner().groups;
        limits::at_most("groups", "keys", groups.iter().map(|group| group.keys.len().max(1)).sum(), MAX_GET_MANY_KEYS)?;
        // A task drives the call, because a response stream is not polled while its client reads nothing, and other calls queue
        // behind this one's confirmations. Every response has an outcome, so the channel has room for all of them.
        let (responses, received) = mpsc::channel(MAX_GET_MANY_KEYS);
        let plane = Arc::clone(&self.0);
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            plane.local.metrics.slow_log.watch(trace, serve(&plane, groups, deadline, responses)).await
        }));
        let responses = stream::unfold((received, task), |(mut received, task)| async move {
            Some((Ok(received.recv().await?), (received, task)))
        });
        Ok(Response::new(primed(responses.boxed()).await))
    }
}

/// Returns the memory of the responses, which the task's handle keeps reserved until the stream is dropped.
async fn serve(
    plane: &ShardPlane,
    groups: Vec<v1::BatchGetRequest>,
    deadline: Option<Instant>,
    responses: mpsc::Sender<v1::GetManyResponse>,
) -> HeldBytes {
    let (arrived, mut first) = (Instant::now(), 0);
    let mut reads = IndependentReads::new(plane.replicas());
    for group in groups {
        let count = group.keys.len();
        match decode(group, deadline) {
            Some(group) => reads.add_group(first, group),
            None => reads.decline_group(first, count, None),
        }
        first += count as u32;
    }
    while let Some(outcomes) = reads.next_outcomes().await {
        let outcomes: Vec<v1::GetOutcome> = outcomes.into_iter().map(encode).collect();
        let served = outcomes.iter().filter(|outcome| outcome.response.is_some()).count();
        plane.local.metrics.succeeded(Rpc::Get, served, arrived.elapsed());
        if responses.try_send(v1::GetManyResponse { outcomes }).is_err() {
            break;
        }
    }
    reads.into_held()
}

/// `None` if the group is invalid.
fn decode(group: v1::BatchGetRequest, deadline: Option<Instant>) -> Option<ReadGroup> {
    let v1::BatchGetRequest { header, keys, read } = group;
    let context = context_of(header, deadline).ok()?;
    for key in &keys {
        check_key(&context, "key", key).ok()?;
    }
    Some(ReadGroup { context, consistency: consistency::of(read).ok()?, keys })
}

fn encode((index, outcome): (u32, ReadOutcome)) -> v1::GetOutcome {
    match outcome {
        ReadOutcome::Served { record, staleness_ms } => {
            let response = v1::GetResponse { staleness_ms, ..answer(Bytes::new(), record) };
            v1::GetOutcome { index, response: Some(response), route: None }
        }
        ReadOutcome::Declined(route) => v1::GetOutcome { index, response: None, route },
    }
}
