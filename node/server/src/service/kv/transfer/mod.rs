//! `thermocline.v1.Transfer`: records with their type and expiry, for export and import.
//!
//! [`export`] streams them from a snapshot, and [`import`] turns them back into changes.

pub(super) mod export;
mod import;

use std::sync::Arc;

use thermocline_proto::v1;
use thermocline_proto::v1::transfer_server::Transfer;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use self::export::Exporter;
use self::import::Importer;
use super::scan::Position;
use super::{Backend, Plane};
use crate::metrics::Rpc;
use crate::security::keys::authorized;

pub(crate) struct TransferService {
    backend: Arc<dyn Backend>,
    /// Ends the exports, whose snapshots keep the engine open.
    stop: CancellationToken,
    /// Draws the seeds of generations.
    random: fn() -> u64,
}

impl TransferService {
    pub(crate) fn new(plane: Plane, stop: CancellationToken, random: fn() -> u64) -> Self {
        Self { backend: plane.backend(), stop, random }
    }

    async fn start_export(&self, request: Request<v1::ExportRequest>) -> Result<export::Responses, Status> {
        let v1::ExportRequest { start, end, .. } = request.get_ref().clone();
        let bounds = v1::ScanRequest { start, end, ..Default::default() };
        let keys = Position::parse(&bounds)?.keys().clone();
        let exporter = Exporter::admit(self.backend.local().scans.clone(), self.stop.clone())?;
        self.backend.start_export(exporter, request, keys).await
    }
}

#[tonic::async_trait]
impl Transfer for TransferService {
    type ExportStream = export::Responses;

    async fn export(&self, request: Request<v1::ExportRequest>) -> Result<Response<Self::ExportStream>, Status> {
        let (request, timer) = (authorized(request)?, self.backend.local().metrics.start(Rpc::Scan));
        let started = self.start_export(request).await;
        timer.finish(started.as_ref().err().map(Status::code));
        Ok(Response::new(started?))
    }

    async fn import(&self, request: Request<v1::ImportRequest>) -> Result<Response<v1::ImportResponse>, Status> {
        let is_bulk = request.metadata().contains_key(thermocline_proto::BULK_METADATA);
        let request = authorized(request)?.into_inner();
        let plane = &Arc::clone(&self.backend).shards("stores neither collections nor TTLs")?;
        let timer = plane.local.metrics.start(Rpc::Write);
        let length = Box::pin(Importer { plane, random: self.random }.import(request, is_bulk)).await;
        timer.finish(length.as_ref().err().map(Status::code));
        Ok(Response::new(v1::ImportResponse { length: length? }))
    }
}
