//! `thermocline.v1.Capacity`: passes the controller's advice to the write throttle and the node's status.

use std::sync::Arc;
use std::time::Duration;

use thermocline_proto::v1;
use thermocline_proto::v1::capacity_server::Capacity;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::Answer;
use crate::facade::Facade;

/// The remedy travels in the trailer of every refusal.
const MAX_REMEDY_BYTES: usize = 512;
/// Relief lets a tier exceed its size, so it must end soon unless the controller renews it.
const MAX_RELIEF: Duration = Duration::from_secs(60);

pub(crate) struct CapacityService(pub(crate) Arc<Facade>);

#[tonic::async_trait]
impl Capacity for CapacityService {
    async fn advise(&self, request: Request<v1::AdviseRequest>) -> Answer<v1::AdviseResponse> {
        let v1::AdviseRequest { relief_ms, remedy, leaving_ms, outage_ms } = request.into_inner();
        if remedy.len() > MAX_REMEDY_BYTES {
            return Err(Status::invalid_argument(format!("remedy is longer than {MAX_REMEDY_BYTES} bytes")));
        }
        self.0.engine.advise_capacity(relief(relief_ms), &remedy);
        self.0.health.leaving_until.send_replace(Some(Instant::now() + relief(leaving_ms)));
        if let Some(cluster) = &self.0.cluster {
            cluster.isolation.set_outage(Instant::now() + relief(outage_ms));
        }
        Ok(Response::new(v1::AdviseResponse {}))
    }
}

fn relief(millis: u32) -> Duration {
    Duration::from_millis(millis.into()).min(MAX_RELIEF)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relief_lasts_at_most_a_minute() {
        assert_eq!([0, 20_000, u32::MAX].map(|millis| relief(millis).as_secs()), [0, 20, 60]);
    }
}
