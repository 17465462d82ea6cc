//! `thermocline.v1.Admin` of a layer. It serves only Status, so it bypasses the generated trait.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use thermocline_proto::v1;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::{Grpc, NamedService, ServerStreamingService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::Reporter;
use crate::service::admin::status::{HEARTBEAT, interval};

type Statuses = BoxStream<'static, Result<v1::NodeStatus, Status>>;

#[derive(Clone)]
pub(crate) struct StatusService {
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) draining: CancellationToken,
}

impl StatusService {
    fn statuses(&self, request: &v1::StatusRequest) -> Result<Statuses, Status> {
        let (interval, once) = (interval(request.interval_ms)?.min(HEARTBEAT), request.once);
        let statuses = stream::unfold((self.clone(), true), move |(service, is_first)| async move {
            if !is_first {
                if once || service.draining.is_cancelled() {
                    return None;
                }
                service.draining.run_until_cancelled(tokio::time::sleep(interval)).await;
            }
            let reporter = Arc::clone(&service.reporter);
            let status = tokio::task::spawn_blocking(move || reporter.status()).await;
            Some((status.map_err(|error| Status::unavailable(error.to_string())), (service, false)))
        });
        Ok(statuses.fuse().boxed())
    }
}

impl NamedService for StatusService {
    const NAME: &'static str = v1::admin_server::SERVICE_NAME;
}

impl Service<http::Request<Body>> for StatusService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = StatusMethod(self.clone());
        Box::pin(async move {
            if request.uri().path() != "/thermocline.v1.Admin/Status" {
                let message = "an edge or a validator does not support this method; call a node of an Active pool";
                return Ok(Status::unimplemented(message).into_http());
            }
            let codec = ProstCodec::<v1::NodeStatus, v1::StatusRequest>::default();
            Ok(Grpc::new(codec).server_streaming(method, request).await)
        })
    }
}

struct StatusMethod(StatusService);

impl ServerStreamingService<v1::StatusRequest> for StatusMethod {
    type Response = v1::NodeStatus;
    type ResponseStream = Statuses;
    type Future = Ready<Result<Response<Statuses>, Status>>;

    fn call(&mut self, request: Request<v1::StatusRequest>) -> Self::Future {
        ready(self.0.statuses(request.get_ref()).map(Response::new))
    }
}
