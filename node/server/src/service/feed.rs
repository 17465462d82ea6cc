//! The services of the change feed: `Kv.Watch` and `Archive`, and `Feed` between nodes.

use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use thermocline_changes::{Archiver, Feed, Watches};
use thermocline_proto::replica::v1::{FeedPage, FeedPoll, feed_server};
use thermocline_proto::v1;
use thermocline_proto::watch::{self, Watch, WatchServer};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::kv::Counted;
use super::{Reply, limits};
use crate::facade::Facade;
use crate::metrics::Metered;
use crate::security::Caller;
use crate::security::keys::authorized;

pub(crate) struct WatchService(pub(crate) Watches);

impl WatchService {
    /// Adds the method beside the others of `Kv`.
    pub(crate) fn add_to(self, routes: Routes, facade: &Facade) -> Routes {
        let service = Counted::new(WatchServer::new(self), facade.requests.clone(), limits::ARRIVAL);
        let service = Routes::new(Metered::new(service, Arc::clone(&facade.metrics))).into_axum_router();
        routes.into_axum_router().route_service(watch::PATH, service.into_service()).into()
    }
}

#[tonic::async_trait]
impl Watch for WatchService {
    type WatchStream = BoxStream<'static, Result<v1::WatchResponse, Status>>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<Self::WatchStream> {
        let is_edge =
            request.metadata().contains_key(thermocline_edge::FEED_METADATA) && Caller::may_act_as_edge(&request);
        Ok(Response::new(self.0.start(authorized(request)?.into_inner(), is_edge)?.err_into().boxed()))
    }
}

pub(crate) struct FeedService(pub(crate) Feed);

#[tonic::async_trait]
impl feed_server::Feed for FeedService {
    async fn poll(&self, request: Request<FeedPoll>) -> Reply<FeedPage> {
        Ok(Response::new(self.0.serve_peer(request.get_ref()).await?))
    }
}

pub(crate) struct ArchiveService(pub(crate) Arc<Archiver>);

#[tonic::async_trait]
impl v1::archive_server::Archive for ArchiveService {
    async fn set_archive_policy(&self, request: Request<v1::ArchivePolicy>) -> Reply<v1::ArchiveStatus> {
        Ok(Response::new(self.0.set_policy(request.into_inner())?))
    }

    async fn get_archive_status(&self, _: Request<v1::GetArchiveStatusRequest>) -> Reply<v1::ArchiveStatus> {
        Ok(Response::new(self.0.status()))
    }

    async fn archive_range(&self, request: Request<v1::ArchiveRangeRequest>) -> Reply<v1::ArchiveRangeResponse> {
        let records = self.0.archive_range(&request.get_ref().start, &request.get_ref().end).await?;
        Ok(Response::new(v1::ArchiveRangeResponse { records }))
    }
}
