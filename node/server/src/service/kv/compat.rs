//! Reads and writes of a standalone node, which owns one key range and has no shards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Batch, Durability, EngineError, KeyRange, WriteOutcome};
use thermocline_kv::limits::WRITE_OVERHEAD_BYTES;
use thermocline_kv::visibility::Archive;
use thermocline_kv::{ReadPlan, throttle};
use thermocline_proto::v1;
use tokio::time::Instant;
use tonic::{Request, Status};

use super::read::{ResponseSize, answer};
use super::write::{Parts, parse};
use super::{Backend, DataPlane, Export, Exporter, HeldBatch, ScanResult, ShardPlane, scan};
use crate::metrics::RequestTimer;
use crate::service::{Rejection, consistency, deadline, limits, status};

/// Whose keys the node answers for.
#[derive(Clone)]
pub enum Plane {
    /// Its own: it stands alone.
    Alone(Arc<DataPlane>),
    /// Those of the cluster's shards.
    Shards(Arc<ShardPlane>),
}

impl Plane {
    pub(super) fn backend(self) -> Arc<dyn Backend> {
        match self {
            Self::Alone(plane) => plane,
            Self::Shards(plane) => plane,
        }
    }
}

#[tonic::async_trait]
impl Backend for DataPlane {
    fn local(&self) -> &Self {
        self
    }

    fn shards(self: Arc<Self>, limitation: &str) -> Result<Arc<ShardPlane>, Status> {
        Err(Status::unimplemented(format!("this node is standalone and {limitation}")))
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Result<v1::GetResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let request = request.into_inner();
        limits::header(request.header.as_ref())?;
        // There is no other copy: it has everything.
        consistency::of(request.read)?;
        limits::owned_key("key", &request.key, &self.range)?;
        let record = self.reader().get(&request.key, deadline).await?;
        Ok(answer(request.key, record))
    }

    async fn batch_get(&self, request: Request<v1::BatchGetRequest>) -> Result<HeldBatch, Status> {
        let (deadline, size) = (deadline::of(request.metadata()), ResponseSize::of(&request)?);
        let request = request.into_inner();
        limits::header(request.header.as_ref())?;
        consistency::of(request.read)?;
        limits::at_most("keys", "keys", request.keys.len(), limits::MAX_BATCH_GET_KEYS)?;
        for (index, key) in request.keys.iter().enumerate() {
            limits::named(format_args!("keys[{index}]"), |name| limits::key(name, key))?;
        }
        limits::owned_keys(request.keys.iter().map(AsRef::as_ref), &self.range)?;
        let read_page = |keys| async move {
            let records = self.reader().get_many(ReadPlan { keys, heats: true, deadline }).await?;
            let results = keys.iter().zip(records).map(|(key, record)| answer(key.clone(), record)).collect();
            Ok(v1::BatchGetResponse { results, staleness_ms: 0 })
        };
        self.read_pages(&request.keys, size, deadline, read_page).await
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let request = request.into_inner();
        limits::header(request.header.as_ref())?;
        limits::owned_key("key", &request.key, &self.range)?;
        limits::value("value", &request.value)?;
        let durability = self.durability(request.durability)?;
        let engine = self.engine.clone();
        let held = request.key.len() + request.value.len();
        self.requests.value_sizes().saw(request.value.len());
        self.wait_out_stall(held, deadline).await?;
        let call = move || engine.put(&request.key, &request.value, durability);
        self.written(held, deadline, call).await
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let request = request.into_inner();
        limits::header(request.header.as_ref())?;
        limits::owned_key("key", &request.key, &self.range)?;
        let durability = self.durability(request.durability)?;
        let engine = self.engine.clone();
        let held = request.key.len();
        let call = move || engine.delete(&request.key, durability);
        self.written(held, deadline, call).await
    }

    async fn write(&self, request: Request<v1::WriteRequest>) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let request = request.into_inner();
        limits::header(request.header.as_ref())?;
        let durability = self.durability(request.durability)?;
        let parts = parse(request.conditions, request.mutations)?;
        self.requests.value_sizes().saw(parts.largest_value());
        let puts = parts.put_bytes() > 0;
        let Parts { mutations, conditions, held } = parts;
        let keys = mutations
            .iter()
            .map(|(key, _)| key.as_ref())
            .chain(conditions.iter().map(|condition| condition.key().as_ref()));
        limits::owned_keys(keys, &self.range)?;
        if puts {
            self.wait_out_stall(held, deadline).await?;
        }
        let engine = self.engine.clone();
        let call = move || engine.write(&batch(mutations)?, &conditions, durability);
        let outcome = self.run(held, deadline, call).await?;
        Ok(match outcome {
            WriteOutcome::Written(version) => v1::WriteResponse { version, condition_failed: None },
            WriteOutcome::ConditionFailed { index, actual } => v1::WriteResponse {
                version: 0,
                condition_failed: Some(v1::ConditionFailed {
                    index: u32::try_from(index).unwrap_or(u32::MAX),
                    actual_version: actual.unwrap_or(0),
                }),
            },
        })
    }

    async fn start_scan(self: Arc<Self>, request: Request<v1::ScanRequest>, timer: RequestTimer) -> ScanResult {
        scan::start(self, request, timer).await
    }

    async fn start_export(&self, exporter: Exporter, request: Request<v1::ExportRequest>, keys: KeyRange) -> Export {
        let request = request.into_inner();
        if !self.range.covers(&request.start, &request.end) {
            return Err(Rejection::ScanOutsideRange { range: self.range.clone() }.into());
        }
        // The store of a former replica has collections and expiry times, but no clock to judge them by.
        let pages = self.reader().ranges().typed(keys, 0, request.omit_elements, || Ok(KeyRange::all()))?;
        Ok(exporter.stream(pages, Archive::default(), request.end, std::convert::identity))
    }
}

impl DataPlane {
    /// The engine waits for the end of a write stall too, but on a thread that reads need.
    async fn wait_out_stall(&self, held: usize, deadline: Option<Instant>) -> Result<(), Status> {
        if !throttle::is_stalled(&self.engine) {
            return Ok(());
        }
        let mut holding = self.requests.request_bytes();
        self.requests.grow(&mut holding, held + WRITE_OVERHEAD_BYTES).map_err(|error| status::of_admission(&error))?;
        Ok(throttle::wait(&self.engine, Duration::ZERO, deadline).await?)
    }

    async fn written(
        &self,
        held: usize,
        deadline: Option<Instant>,
        call: impl FnOnce() -> Result<u64, EngineError> + Send + 'static,
    ) -> Result<v1::WriteResponse, Status> {
        let version = self.run(held, deadline, call).await?;
        Ok(v1::WriteResponse { version, condition_failed: None })
    }

    async fn run<T: Send + 'static>(
        &self,
        held: usize,
        deadline: Option<Instant>,
        call: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, Status> {
        self.requests
            .run(held, deadline, call)
            .await
            .map_err(|error| status::of_admission(&error))?
            .map_err(|error| status::of_engine(&error))
    }

    fn durability(&self, stated: i32) -> Result<Durability, Rejection> {
        let known = v1::Durability::try_from(stated).map_err(|_| Rejection::Unknown {
            field: "durability".to_owned(),
            actual: stated.to_string(),
            allowed: "0 (the node's default), 1 (sync), 2 (wal) or 3 (buffered)".to_owned(),
        })?;
        Ok(match known {
            v1::Durability::Unspecified => self.durability,
            v1::Durability::Sync => Durability::Sync,
            v1::Durability::Wal => Durability::Wal,
            v1::Durability::Buffered => Durability::Buffered,
        })
    }
}

fn batch(mutations: Vec<(Bytes, Option<Bytes>)>) -> Result<Batch, EngineError> {
    let mut batch = Batch::with_capacity(mutations.len());
    for (key, value) in mutations {
        match value {
            Some(value) => batch.put(key, value)?,
            None => batch.delete(key)?,
        };
    }
    Ok(batch)
}
