//! `thermocline.v1.Transfer`: records with their type and expiry, for export and import.
//!
//! [`pages`] reads them from a snapshot, [`export`] streams the pages, and [`import`] turns them back into changes.

pub(super) mod export;
mod import;
pub(super) mod pages;

use std::sync::Arc;

use thermocline_engine::KeyRange;
use thermocline_kv::Store;
use thermocline_kv::visibility::Archive;
use thermocline_proto::v1;
use thermocline_proto::v1::transfer_server::Transfer;
use thermocline_structures::portable::Type;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use self::export::Exporter;
use self::import::Importer;
use self::pages::Pages;
use super::scan::Position;
use super::{DataPlane, Plane};
use crate::metrics::Rpc;
use crate::security::keys::authorized;
use crate::service::{Rejection, deadline, status};

const COLLECTION_TYPES: [(Type, v1::ValueType); 5] = [
    (Type::Hash, v1::ValueType::Hash),
    (Type::Set, v1::ValueType::Set),
    (Type::SortedSet, v1::ValueType::SortedSet),
    (Type::List, v1::ValueType::List),
    (Type::Stream, v1::ValueType::Stream),
];

pub(crate) struct TransferService {
    plane: Plane,
    /// `None` on a standalone node.
    store: Option<Arc<Store>>,
    /// Ends the exports, whose snapshots keep the engine open.
    stop: CancellationToken,
    /// Draws the seeds of generations.
    random: fn() -> u64,
}

impl TransferService {
    pub(crate) const fn new(
        plane: Plane,
        store: Option<Arc<Store>>,
        stop: CancellationToken,
        random: fn() -> u64,
    ) -> Self {
        Self { plane, store, stop, random }
    }

    fn local(&self) -> &DataPlane {
        match &self.plane {
            Plane::Alone(plane) => plane,
            Plane::Shards(plane) => &plane.local,
        }
    }

    async fn start_export(&self, request: Request<v1::ExportRequest>) -> Result<export::Responses, Status> {
        let deadline = deadline::of(request.metadata());
        let request = request.into_inner();
        let bounds = v1::ScanRequest { start: request.start.clone(), end: request.end.clone(), ..Default::default() };
        let keys = Position::parse(&bounds)?.keys().clone();
        let exporter = Exporter::admit(self.local().scans.clone(), self.stop.clone())?;
        match &self.plane {
            Plane::Shards(plane) => Box::pin(plane.export(exporter, request, keys, deadline)).await,
            Plane::Alone(plane) if !plane.range.covers(&request.start, &request.end) => {
                Err(Rejection::ScanOutsideRange { range: plane.range.clone() }.into())
            }
            Plane::Alone(plane) => {
                // The store of a former replica has collections and expiry times, but no clock to judge them by.
                let snapshot = plane.engine.hold_snapshot().map_err(|error| status::of_engine(&error))?;
                let pages = Pages::new(snapshot.confine(KeyRange::all()), keys, 0, request.omit_elements);
                Ok(exporter.stream(pages, Archive::default(), request.end, std::convert::identity))
            }
        }
    }
}

#[tonic::async_trait]
impl Transfer for TransferService {
    type ExportStream = export::Responses;

    async fn export(&self, request: Request<v1::ExportRequest>) -> Result<Response<Self::ExportStream>, Status> {
        let (request, timer) = (authorized(request)?, self.local().metrics.start(Rpc::Scan));
        let started = self.start_export(request).await;
        timer.finish(started.as_ref().err().map(Status::code));
        Ok(Response::new(started?))
    }

    async fn import(&self, request: Request<v1::ImportRequest>) -> Result<Response<v1::ImportResponse>, Status> {
        let is_bulk = request.metadata().contains_key(thermocline_proto::BULK_METADATA);
        let request = authorized(request)?.into_inner();
        let (Plane::Shards(plane), Some(store)) = (&self.plane, &self.store) else {
            return Err(Status::unimplemented("this node is standalone, and stores neither collections nor TTLs"));
        };
        let timer = plane.local.metrics.start(Rpc::Write);
        let length = Box::pin(Importer { plane, store, random: self.random }.import(request, is_bulk)).await;
        timer.finish(length.as_ref().err().map(Status::code));
        Ok(Response::new(v1::ImportResponse { length: length? }))
    }
}
