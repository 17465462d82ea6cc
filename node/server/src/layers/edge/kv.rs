//! `thermocline.v1.Kv` of an edge.

use std::time::Duration;

use futures::stream::{self, FuturesUnordered, StreamExt};
use prost::Message;
use thermocline_edge::{Connection, Invalidation, Traffic};
use thermocline_proto::v1::kv_server::Kv;
use thermocline_proto::v1::write_outcome::Outcome;
use thermocline_proto::watch::Watch;
use thermocline_proto::{MISROUTED_METADATA, v1};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::forward::{Messages, admit, check_key, check_keys, unroute, written_by};
use super::{EdgeService, route};
use crate::metrics::Rpc;
use crate::security::{Caller, keys};
use crate::service::kv::message_size::{DEFAULT_LIMIT, needs_more_room, requested_limit, with_default_limit};
use crate::service::{Rejection, consistency, deadline, limits};

/// Keeps a WriteMany response under 4 MiB, even if each error quotes a long key.
const OUTCOMES_PER_RESPONSE: usize = 128;

#[tonic::async_trait]
impl Kv for EdgeService {
    type ScanStream = Messages<v1::ScanResponse>;
    type WriteManyStream = Messages<v1::WriteManyResponse>;

    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::GetResponse>, Status> {
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        let read = async {
            consistency::of(message.read)?;
            check_key("key", &message.key)?;
            self.edge.get(message, deadline).await
        };
        self.serve_read(Rpc::Get, deadline, Box::pin(read)).await
    }

    async fn batch_get(&self, request: Request<v1::BatchGetRequest>) -> Result<Response<v1::BatchGetResponse>, Status> {
        let request = with_default_limit(request, self.batch_get_limit);
        let limit = requested_limit(request.metadata())?;
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        let timer = self.metrics.start(Rpc::BatchGet);
        let small = Box::pin(self.read_batch(&message, limit.min(DEFAULT_LIMIT), deadline));
        let outcome = match self.with_response_memory(0, deadline, small).await {
            Err(status) if needs_more_room(&status, limit) => {
                self.with_response_memory(limit, deadline, Box::pin(self.read_batch(&message, limit, deadline))).await
            }
            outcome => outcome,
        };
        timer.finish(outcome.as_ref().err().map(Status::code));
        outcome
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        let send = |to: Connection, request| async move { to.kv().put(request).await };
        self.forward_write(Rpc::Put, Invalidation::Keys(vec![message.key.clone()]), message, deadline, send).await
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        let send = |to: Connection, request| async move { to.kv().delete(request).await };
        self.forward_write(Rpc::Delete, Invalidation::Keys(vec![message.key.clone()]), message, deadline, send).await
    }

    async fn write(&self, request: Request<v1::WriteRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        let (message, deadline) = admit(request)?;
        self.write_batch(message, deadline).await
    }

    async fn write_many(
        &self,
        request: Request<v1::WriteManyRequest>,
    ) -> Result<Response<Self::WriteManyStream>, Status> {
        let (caller, deadline) = (Caller::restricted(&request), deadline::of(request.metadata()));
        let writes = request.into_inner().writes;
        limits::at_most("writes", "writes", writes.len(), limits::MAX_WRITES)?;
        let outcomes = FuturesUnordered::new();
        for (index, v1::TimedWrite { write, within_ms }) in (0..).zip(writes) {
            let until = (within_ms != 0).then(|| Instant::now() + Duration::from_millis(within_ms.into()));
            let (service, write) = (self.clone(), write.unwrap_or_default());
            let allowed = keys::check(caller.as_ref(), &write);
            outcomes.push(async move {
                match allowed {
                    Ok(()) => outcome(index, service.write_batch(write, until.or(deadline)).await),
                    Err(denied) => outcome(index, Err(denied)),
                }
            });
        }
        let responses =
            outcomes.ready_chunks(OUTCOMES_PER_RESPONSE).map(|outcomes| Ok(v1::WriteManyResponse { outcomes }));
        Ok(Response::new(responses.boxed()))
    }

    async fn scan(&self, request: Request<v1::ScanRequest>) -> Result<Response<Self::ScanStream>, Status> {
        let (mut message, deadline) = admit(request)?;
        unroute(&mut message.header);
        let timer = self.metrics.start(Rpc::Scan);
        let send = |to: Connection, request| async move { to.kv().scan(request).await };
        let opened = self.relay(Traffic::Scans, message, deadline, send).await;
        timer.finish(opened.as_ref().err().map(Status::code));
        opened.map(Response::new)
    }

    async fn route(&self, request: Request<v1::RouteRequest>) -> Result<Response<v1::RouteResponse>, Status> {
        route::respond(&request).map(Response::new)
    }
}

#[tonic::async_trait]
impl Watch for EdgeService {
    type WatchStream = Messages<v1::WatchResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let (message, deadline) = admit(request)?;
        let send = |to: Connection, request| async move { to.feed().watch(request).await };
        let responses = self.relay(Traffic::Watches, message, deadline, send).await?;
        let ended = stream::iter([Err(Status::unavailable("the node is shutting down; resume the watch"))]);
        Ok(Response::new(responses.take_until(self.draining.clone().cancelled_owned()).chain(ended).boxed()))
    }
}

impl EdgeService {
    async fn read_batch(
        &self,
        message: &v1::BatchGetRequest,
        limit: usize,
        deadline: Option<Instant>,
    ) -> Result<v1::BatchGetResponse, Status> {
        consistency::of(message.read)?;
        check_keys(&message.keys, limits::MAX_BATCH_GET_KEYS)?;
        let _held = self.hold_request(message)?;
        let response = self.edge.batch_get(message.clone(), limit, deadline).await?;
        if response.results.len() > 1 && response.encoded_len() > limit {
            return Err(Rejection::AnswerTooLarge { limit }.into());
        }
        Ok(response)
    }

    async fn write_batch(
        &self,
        mut message: v1::WriteRequest,
        deadline: Option<Instant>,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        unroute(&mut message.header);
        let send = |to: Connection, request| async move { to.kv().write(request).await };
        self.forward_write(Rpc::Write, written_by(&message), message, deadline, send).await
    }
}

fn outcome(index: u32, result: Result<Response<v1::WriteResponse>, Status>) -> v1::WriteOutcome {
    let outcome = match result {
        Ok(response) => Outcome::Answered(response.into_inner()),
        Err(status) => Outcome::Refused(v1::Refusal {
            code: status.code() as u32,
            message: status.message().to_owned(),
            misrouted: status.metadata().get_bin(MISROUTED_METADATA).map(|_| v1::Misrouted::default()),
        }),
    };
    v1::WriteOutcome { index, outcome: Some(outcome), route: None }
}
