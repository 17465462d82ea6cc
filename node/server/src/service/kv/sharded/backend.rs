//! The calls of a replicated node.

use std::sync::Arc;

use thermocline_engine::KeyRange;
use thermocline_kv::visibility::client_record;
use thermocline_kv::{KvError, PAGE_BYTES, cold};
use thermocline_proto::v1;
use thermocline_redis::ReadObserver;
use thermocline_shard::host::Consistency;
use tonic::{Request, Status};

use super::{ShardPlane, check_key, context_of};
use crate::metrics::RequestTimer;
use crate::prefetch::ObserverSlot;
use crate::security::Caller;
use crate::service::kv::read::ResponseSize;
use crate::service::kv::{Backend, DataPlane, Export, Exporter, HeldBatch, ScanResult};
use crate::service::{consistency, deadline, limits};

#[tonic::async_trait]
impl Backend for ShardPlane {
    fn local(&self) -> &DataPlane {
        &self.local
    }

    fn shards(self: Arc<Self>, _: &str) -> Result<Arc<Self>, Status> {
        Ok(self)
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Result<v1::GetResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let (_, extensions, v1::GetRequest { header, key, read }) = request.into_parts();
        let context = context_of(header, deadline)?;
        // Only leaders prefetch, which does not help a read of another replica.
        let is_observed = matches!(consistency::of(read)?, Consistency::Leader) && !context.own_keys;
        check_key(&context, "key", &key)?;
        let slot = extensions.get::<ObserverSlot>().filter(|_| is_observed);
        let mut observer = slot.and_then(|slot| slot.try_lock(&self.chains, &self.store, Caller::name(&extensions)));
        let mut page = cold::scope(async {
            if let Some(observer) = &mut observer {
                observer.before_read(&key);
            }
            let page = self.store.inspect(&context, key.clone(), read).await;
            if let Some(observer) = &mut observer {
                observer.after_read(&key);
            }
            page
        })
        .await?;
        Ok(v1::GetResponse { record: visible(page.records.pop())?, staleness_ms: page.staleness_ms })
    }

    async fn batch_get(&self, request: Request<v1::BatchGetRequest>) -> Result<HeldBatch, Status> {
        let (deadline, size) = (deadline::of(request.metadata()), ResponseSize::of(&request)?);
        let v1::BatchGetRequest { header, keys, read } = request.into_inner();
        let context = &context_of(header, deadline)?;
        consistency::of(read)?;
        limits::at_most("keys", "keys", keys.len(), limits::MAX_BATCH_GET_KEYS)?;
        for (index, key) in keys.iter().enumerate() {
            limits::named(format_args!("keys[{index}]"), |name| check_key(context, name, key))?;
        }
        let read_page = |keys| async move {
            let (records, staleness_ms) = self.store.get_each(context, keys, read).await?;
            Ok(v1::BatchGetResponse { results: leading_results(records)?, staleness_ms })
        };
        self.local.read_pages(&keys, size, deadline, read_page).await
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let v1::PutRequest { header, key, value, .. } = request.into_inner();
        self.write_key(header, deadline, key, Some(value)).await
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let v1::DeleteRequest { header, key, .. } = request.into_inner();
        self.write_key(header, deadline, key, None).await
    }

    async fn write(&self, request: Request<v1::WriteRequest>) -> Result<v1::WriteResponse, Status> {
        let deadline = deadline::of(request.metadata());
        let is_bulk = request.metadata().contains_key(thermocline_proto::BULK_METADATA);
        self.write_batch(request.into_inner(), deadline, is_bulk).await
    }

    async fn start_scan(self: Arc<Self>, request: Request<v1::ScanRequest>, timer: RequestTimer) -> ScanResult {
        self.scan(request, timer).await
    }

    async fn start_export(&self, exporter: Exporter, request: Request<v1::ExportRequest>, keys: KeyRange) -> Export {
        let deadline = deadline::of(request.metadata());
        Box::pin(self.export(exporter, request.into_inner(), keys, deadline)).await
    }
}

fn visible(record: Option<v1::DetailedRecord>) -> Result<Option<v1::Record>, KvError> {
    Ok(client_record(record)?.map(|v1::DetailedRecord { key, value, version, .. }| v1::Record { key, value, version }))
}

/// The results for the first records, at least one. A small head of a sparse string can become megabytes.
fn leading_results(records: Vec<Option<v1::DetailedRecord>>) -> Result<Vec<v1::GetResponse>, KvError> {
    let (mut results, mut growth) = (Vec::with_capacity(records.len()), 0);
    for record in records {
        let stored_bytes = record.as_ref().map_or(0, |record| record.value.len());
        let record = visible(record)?;
        growth += record.as_ref().map_or(0, |record| record.value.len().saturating_sub(stored_bytes));
        results.push(v1::GetResponse { record, staleness_ms: 0 });
        if growth >= PAGE_BYTES {
            break;
        }
    }
    Ok(results)
}
