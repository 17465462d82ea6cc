//! `thermocline.v1.Edge`.

use thermocline_proto::{MAX_KEY_BYTES, v1};
use tonic::{Request, Response, Status};

use super::EdgeService;
use super::forward::check_keys;
use crate::service::deadline;

const MAX_HOT_KEYS: u32 = 512;
const MAX_PRELOAD_KEYS: usize = 1024;
pub(super) const MAX_REQUEST_BYTES: usize = 2 * MAX_PRELOAD_KEYS * MAX_KEY_BYTES;

#[tonic::async_trait]
impl v1::edge_server::Edge for EdgeService {
    async fn get_status(&self, request: Request<v1::EdgeStatusRequest>) -> Result<Response<v1::EdgeStatus>, Status> {
        let now = self.edge.statistics();
        Ok(Response::new(v1::EdgeStatus {
            region: self.region.to_string(),
            cache_bytes: now.bytes,
            cache_capacity_bytes: now.capacity,
            cached_keys: now.keys,
            hits: now.hits,
            misses: now.misses,
            staleness_ms: now.staleness_ms,
            hot_keys: self.edge.hot_keys(request.get_ref().hot_keys.min(MAX_HOT_KEYS) as usize),
        }))
    }

    async fn preload(&self, request: Request<v1::PreloadRequest>) -> Result<Response<v1::PreloadResponse>, Status> {
        let (deadline, keys) = (deadline::of(request.metadata()), request.into_inner().keys);
        check_keys(&keys, MAX_PRELOAD_KEYS)?;
        let loaded = self.edge.preload(keys, deadline).await?;
        Ok(Response::new(v1::PreloadResponse { loaded: u32::try_from(loaded).unwrap_or(u32::MAX) }))
    }
}
