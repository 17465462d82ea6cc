//! Scan: a key range, streamed in chunks.
//!
//! A task produces the chunks and hands them to a [`Sink`], which applies the client's backpressure. [`local`] reads them from one
//! snapshot of this node's engine. A [`Position`] tracks the remainder, so that a scan can pause, or continue on another shard.
//! A scan that waits for its client holds its snapshot and the chunks in transit, but no thread, permit or iterator.

pub(super) mod local;
mod position;
mod sink;

use std::sync::Arc;

use thermocline_kv::visibility::{Archive, Filter};
use thermocline_proto::v1;
use tonic::{Request, Response, Status};

use super::DataPlane;
use crate::metrics::RequestTimer;
use crate::service::{Rejection, consistency, deadline, limits};

pub(super) use position::Position;
pub use sink::ScanStream;
pub(super) use sink::{Sink, respond};

/// Serves a scan on a standalone node.
pub(super) async fn start(
    plane: Arc<DataPlane>,
    request: Request<v1::ScanRequest>,
    timer: RequestTimer,
) -> Result<Response<ScanStream>, Status> {
    let deadline = deadline::of(request.metadata());
    let request = request.into_inner();
    respond(plane.scans.clone(), deadline, timer, move |sink| async move {
        let mut position = check(&plane, &request)?;
        let _slot = sink.open()?;
        let records = plane.reader().ranges().scan(Filter::default(), Archive::default());
        local::scan(&plane, &mut position, Box::new(|| Ok(0)), records, &sink).await.map(drop)
    })
    .await
}

fn check(plane: &DataPlane, request: &v1::ScanRequest) -> Result<Position, Rejection> {
    limits::header(request.header.as_ref())?;
    consistency::of(request.read)?;
    let position = Position::parse(request)?;
    if !plane.range.covers(&request.start, &request.end) {
        return Err(Rejection::ScanOutsideRange { range: plane.range.clone() });
    }
    Ok(position)
}

#[cfg(test)]
#[path = "scan_test.rs"]
mod tests;
