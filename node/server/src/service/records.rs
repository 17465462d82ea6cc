//! `thermocline.v1.Records`: expiry and range deletes.

use std::sync::Arc;

use thermocline_kv::visibility::client_record;
use thermocline_kv::{Context, Store};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::records_server::Records;
use thermocline_proto::{MAX_KEY_BYTES, v1};
use thermocline_structures::keys;
use tonic::{Request, Response, Status};

use super::kv::{request_id, update_of};
use super::{consistency, limits};
use crate::metrics::{NodeMetrics, Rpc};
use crate::security::keys::authorized;
use crate::slow_log::{Origin, Trace};

/// The end of the year 9999.
const LATEST_MS: u64 = 253_402_300_799_999;

pub(crate) struct RecordsService {
    pub(crate) store: Arc<Store>,
    pub(crate) metrics: Arc<NodeMetrics>,
}

impl RecordsService {
    async fn timed<T>(
        &self,
        rpc: Rpc,
        trace: Trace,
        call: impl Future<Output = thermocline_kv::Result<T>>,
    ) -> Result<T, Status> {
        let timer = self.metrics.start(rpc);
        let result = self.metrics.slow_log.watch(trace, call).await.map_err(Status::from);
        timer.finish(result.as_ref().err().map(Status::code));
        result
    }

    /// Deletes the keys that a scan lists, which leaves out the mapped keys of Redis. Only a range without bounds, or one that has
    /// nothing else, deletes those.
    async fn delete_listed(&self, start: &[u8], end: &[u8]) -> thermocline_kv::Result<u32> {
        let [below, mapped, above] = keys::partition(start, end);
        let mut listed = below.into_iter().chain(above);
        let spares_mapped = mapped.is_some() && !(start.is_empty() && end.is_empty());
        let Some((start, end)) = listed.next().filter(|_| spares_mapped) else {
            return self.store.delete_range(start, end).await;
        };
        let mut parts = self.store.delete_range(&start, &end).await?;
        // Hardly any key sorts above the mapped ones. Without one, the last shard needs no second entry.
        if let Some((start, end)) = listed.next()
            && !self.store.scan(&start, &end, false, 1, true).await.is_ok_and(|found| found.is_empty())
        {
            parts += self.store.delete_range(&start, &end).await.map_err(|cause| {
                cause.kind().error(format!("only a part of the range was deleted: {}", cause.message()))
            })?;
        }
        Ok(parts)
    }
}

#[tonic::async_trait]
impl Records for RecordsService {
    async fn inspect(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::InspectResponse>, Status> {
        let trace = Origin::of(&request).trace("Records/Inspect", [&request.get_ref().key]);
        let request = authorized(request)?.into_inner();
        limits::key("key", &request.key)?;
        consistency::of(request.read)?;
        let context = Context { zone: request.header.unwrap_or_default().zone, ..Context::unrouted() };
        let mut page = self.timed(Rpc::Get, trace, self.store.inspect(&context, request.key, request.read)).await?;
        let record = client_record(page.records.pop())?;
        let ttl_ms = record.as_ref().map_or(0, |record| record.expires_at_ms.saturating_sub(page.now_ms));
        Ok(Response::new(v1::InspectResponse { record, staleness_ms: page.staleness_ms, ttl_ms }))
    }

    async fn write_expiring(
        &self,
        request: Request<v1::WriteExpiringRequest>,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        let origin = Origin::of(&request);
        let v1::WriteExpiringRequest { write, expiry } = authorized(request)?.into_inner();
        let v1::WriteRequest { header, conditions, mutations, .. } = write.unwrap_or_default();
        let trace = origin.trace_write("Records/WriteExpiring", &mutations);
        let write =
            self.store.update(update_of(conditions, mutations, checked(expiry)?)?, request_id(header.as_ref())?);
        self.timed(Rpc::Write, trace, write).await.map(Response::new)
    }

    async fn set_expiry(&self, request: Request<v1::SetExpiryRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        let trace = Origin::of(&request).trace("Records/SetExpiry", [&request.get_ref().key]);
        let v1::SetExpiryRequest { header, key, expiry } = authorized(request)?.into_inner();
        limits::key("key", &key)?;
        let set =
            self.store.set_expiry(wire::SetExpiry { key, expiry: checked(expiry)? }, request_id(header.as_ref())?);
        self.timed(Rpc::Write, trace, set).await.map(Response::new)
    }

    async fn delete_range(
        &self,
        request: Request<v1::DeleteRangeRequest>,
    ) -> Result<Response<v1::DeleteRangeResponse>, Status> {
        let trace = Origin::of(&request).trace("Records/DeleteRange", [&request.get_ref().start]);
        let v1::DeleteRangeRequest { start, end, all } = authorized(request)?.into_inner();
        limits::at_most("start", "bytes", start.len(), MAX_KEY_BYTES)?;
        limits::at_most("end", "bytes", end.len(), MAX_KEY_BYTES)?;
        if start.is_empty() && end.is_empty() && !all {
            return Err(Status::invalid_argument("start and end are both empty; set `all` to delete every key"));
        }
        let shards = self.timed(Rpc::Delete, trace, self.delete_listed(&start, &end)).await?;
        Ok(Response::new(v1::DeleteRangeResponse { shards }))
    }
}

fn checked(expiry: Option<v1::Expiry>) -> Result<Option<v1::Expiry>, Status> {
    match expiry.unwrap_or_default() {
        v1::Expiry { ttl_ms: 1.., at_ms: 1.. } => {
            Err(Status::invalid_argument("set expiry.ttl_ms or expiry.at_ms, not both"))
        }
        v1::Expiry { ttl_ms, at_ms } if ttl_ms.max(at_ms) > LATEST_MS => {
            Err(Status::invalid_argument("the expiry lies after the year 9999; its unit is milliseconds"))
        }
        _ => Ok(expiry),
    }
}
