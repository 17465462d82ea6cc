//! `thermocline.v1.Capacity`: passes the controller's advice to the write throttle.

use std::time::Duration;

use thermocline_engine::Engine;
use thermocline_proto::v1;
use thermocline_proto::v1::capacity_server::Capacity;
use tonic::{Request, Response, Status};

use super::Answer;

/// The remedy travels in the trailer of every refusal.
const MAX_REMEDY_BYTES: usize = 512;

pub(crate) struct CapacityService(pub(crate) Engine);

#[tonic::async_trait]
impl Capacity for CapacityService {
    async fn advise(&self, request: Request<v1::AdviseRequest>) -> Answer<v1::AdviseResponse> {
        let v1::AdviseRequest { relief_ms, remedy } = request.into_inner();
        if remedy.len() > MAX_REMEDY_BYTES {
            return Err(Status::invalid_argument(format!("remedy is longer than {MAX_REMEDY_BYTES} bytes")));
        }
        self.0.advise_capacity(Duration::from_millis(relief_ms.into()), &remedy);
        Ok(Response::new(v1::AdviseResponse {}))
    }
}
