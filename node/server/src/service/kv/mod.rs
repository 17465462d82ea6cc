//! `thermocline.v1.Kv`: the data plane.
//!
//! Every call goes the same way: header, limits and ownership are checked here, and the request core (`thermocline_kv`) does the rest.
//! A standalone node (`compat`) uses only its readers.

mod compat;
mod counted;
pub(crate) mod message_size;
mod prime;
mod read;
mod scan;
mod sharded;
mod transfer;
mod write;

use std::sync::Arc;

use thermocline_engine::{Durability, Engine, KeyRange};
use thermocline_proto::v1;
use thermocline_proto::v1::kv_server::Kv;
use tonic::{Request, Response, Status};

use crate::admission::AdmissionPool;
use crate::byte_bound::HeldBytes;
use crate::config::ByteSize;
use crate::metrics::{NodeMetrics, RequestTimer, Rpc};
use crate::owned_range::OwnedRange;
use crate::security::Caller;
use crate::security::keys::authorized;
use crate::service::{deadline, status};
use crate::slow_log::{Origin, Trace};

pub use compat::Plane;
use counted::AnswerHeld;
pub use counted::Counted;
use sharded::Outcomes;
pub use sharded::{ReadsService, ShardPlane};
pub(crate) use sharded::{request_id, update_of};
#[doc(inline)]
pub use thermocline_kv::with_routes;
pub(crate) use transfer::TransferService;
use transfer::export::Exporter;

/// The answer to a Get is counted from this size on; a smaller one is a part of what its call costs.
const COUNTED_VALUE_BYTES: usize = 16 << 10;

/// The data plane of one node. Cheap to clone.
#[derive(Clone)]
pub struct KvService {
    backend: Arc<dyn Backend>,
    pub(crate) batch_get_limit: Option<ByteSize>,
    metrics: Arc<NodeMetrics>,
}

/// Serves authorized calls, from a cluster's shards or from a standalone node's engine.
#[tonic::async_trait]
trait Backend: Send + Sync {
    fn local(&self) -> &DataPlane;
    /// For the calls that only a cluster supports. A standalone node refuses them with its `limitation`.
    fn shards(self: Arc<Self>, limitation: &str) -> Result<Arc<ShardPlane>, Status>;
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<v1::GetResponse, Status>;
    async fn batch_get(&self, request: Request<v1::BatchGetRequest>) -> Result<HeldBatch, Status>;
    async fn put(&self, request: Request<v1::PutRequest>) -> Result<v1::WriteResponse, Status>;
    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Result<v1::WriteResponse, Status>;
    async fn write(&self, request: Request<v1::WriteRequest>) -> Result<v1::WriteResponse, Status>;
    async fn start_scan(self: Arc<Self>, request: Request<v1::ScanRequest>, timer: RequestTimer) -> ScanResult;
    async fn start_export(&self, exporter: Exporter, request: Request<v1::ExportRequest>, keys: KeyRange) -> Export;
}

/// A response and its memory.
type HeldBatch = (v1::BatchGetResponse, HeldBytes);
type ScanResult = Result<Response<scan::ScanStream>, Status>;
type Export = Result<transfer::export::Responses, Status>;

/// What the calls share.
pub struct DataPlane {
    /// The store.
    pub engine: Engine,
    /// The keys it owns.
    pub range: OwnedRange,
    /// What an unspecified durability means.
    pub durability: Durability,
    /// Gets and writes.
    pub requests: AdmissionPool,
    /// Scans. One holds a worker only while it reads from storage.
    pub scans: AdmissionPool,
    /// Counts and times every call.
    pub metrics: Arc<NodeMetrics>,
}

impl KvService {
    /// The service over these parts.
    pub fn new(plane: Plane, metrics: Arc<NodeMetrics>) -> Self {
        Self { backend: plane.backend(), batch_get_limit: None, metrics }
    }

    /// A Get, and the memory that its answer holds if the value is large.
    async fn counted_get(
        &self,
        request: Request<v1::GetRequest>,
    ) -> Result<(v1::GetResponse, Option<HeldBytes>), Status> {
        let requests = &self.backend.local().requests;
        let refused = |error| status::of_admission(&error);
        let expected = requests.value_sizes().expected();
        let mut held = None;
        if expected > 0 {
            let reserved = requests.reserve_answer(expected, deadline::of(request.metadata())).await;
            // A refusal lowers the prediction too: clients that do not take their large answers must not block small ones.
            held = Some(reserved.inspect_err(|_| requests.value_sizes().read(0)).map_err(refused)?);
        }
        let answer = self.backend.get(request).await?;
        let bytes = answer.record.as_ref().map_or(0, |record| record.value.len());
        requests.value_sizes().read(bytes);
        if bytes < COUNTED_VALUE_BYTES {
            return Ok((answer, None));
        }
        let mut held = held.unwrap_or_else(|| requests.answer_bytes());
        requests.settle(&mut held, expected, bytes).await.map_err(refused)?;
        Ok((answer, Some(held)))
    }

    async fn timed<T>(
        &self,
        rpc: Rpc,
        trace: Trace,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<Response<T>, Status> {
        let timer = self.metrics.start(rpc);
        let outcome = self.metrics.slow_log.watch(trace, call).await;
        timer.finish(outcome.as_ref().err().map(Status::code));
        outcome.map(Response::new)
    }
}

#[tonic::async_trait]
impl Kv for KvService {
    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::GetResponse>, Status> {
        let request = authorized(request)?;
        let trace = Origin::of(&request).trace("Kv/Get", [&request.get_ref().key]);
        let (metadata, (answer, held), mut extensions) =
            self.timed(Rpc::Get, trace, self.counted_get(request)).await?.into_parts();
        if let Some(held) = held {
            extensions.insert::<AnswerHeld>(Arc::new(held));
        }
        Ok(Response::from_parts(metadata, answer, extensions))
    }

    async fn batch_get(&self, request: Request<v1::BatchGetRequest>) -> Result<Response<v1::BatchGetResponse>, Status> {
        let request = message_size::with_default_limit(authorized(request)?, self.batch_get_limit);
        let trace = Origin::of(&request).trace("Kv/BatchGet", &request.get_ref().keys);
        let answered = self.timed(Rpc::BatchGet, trace, self.backend.batch_get(request)).await?;
        let (metadata, (answer, held), mut extensions) = answered.into_parts();
        extensions.insert::<AnswerHeld>(Arc::new(held));
        Ok(Response::from_parts(metadata, answer, extensions))
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        let request = authorized(request)?;
        let trace = Origin::of(&request).trace("Kv/Put", [&request.get_ref().key]);
        self.timed(Rpc::Put, trace, self.backend.put(request)).await
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        let request = authorized(request)?;
        let trace = Origin::of(&request).trace("Kv/Delete", [&request.get_ref().key]);
        self.timed(Rpc::Delete, trace, self.backend.delete(request)).await
    }

    async fn write(&self, request: Request<v1::WriteRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        let request = authorized(request)?;
        let trace = Origin::of(&request).trace_write("Kv/Write", &request.get_ref().mutations);
        self.timed(Rpc::Write, trace, self.backend.write(request)).await
    }

    type WriteManyStream = Outcomes;

    /// Counted write by write.
    async fn write_many(
        &self,
        request: Request<v1::WriteManyRequest>,
    ) -> Result<Response<Self::WriteManyStream>, Status> {
        let shards = Arc::clone(&self.backend)
            .shards("does not support WriteMany; send each write as its own request or in a batch")?;
        let outcomes =
            shards.write_many(Caller::restricted(&request).as_ref(), &Origin::of(&request), request.into_inner())?;
        Ok(Response::new(prime::primed(outcomes).await))
    }

    type ScanStream = scan::ScanStream;

    async fn scan(&self, request: Request<v1::ScanRequest>) -> Result<Response<Self::ScanStream>, Status> {
        let request = authorized(request)?;
        let timer = self.metrics.start(Rpc::Scan);
        Arc::clone(&self.backend).start_scan(request, timer).await
    }

    async fn route(&self, request: Request<v1::RouteRequest>) -> Result<Response<v1::RouteResponse>, Status> {
        let shards = Arc::clone(&self.backend).shards("has no routes; its status reports its key range")?;
        shards.route(request.into_inner()).await
    }
}
