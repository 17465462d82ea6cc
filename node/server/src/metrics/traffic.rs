//! Counts the bytes of a gRPC service's requests and responses, as the transport passes them.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;

use super::NodeMetrics;

/// Bytes of encoded gRPC messages with their length prefixes. HTTP/2 headers and framing are excluded.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    received: Arc<AtomicU64>,
    sent: Arc<AtomicU64>,
}

impl Traffic {
    pub(crate) fn received_bytes(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }
}

/// A gRPC service whose traffic is counted.
#[derive(Debug, Clone)]
pub struct Metered<S> {
    inner: S,
    metrics: Arc<NodeMetrics>,
}

impl<S> Metered<S> {
    /// Counts the traffic of `inner` as that of the node's data plane.
    pub const fn new(inner: S, metrics: Arc<NodeMetrics>) -> Self {
        Self { inner, metrics }
    }
}

impl<S: NamedService> NamedService for Metered<S> {
    const NAME: &'static str = S::NAME;
}

type Outcome = Result<Response<Body>, Infallible>;

impl<S> Service<Request<Body>> for Metered<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Unpin,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = MeteredResponse<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.metrics.mobile.count(request.headers());
        let Traffic { received, sent } = self.metrics.traffic();
        let request = request.map(|body| metered(body, received));
        MeteredResponse { inner: self.inner.call(request), sent: Arc::clone(sent) }
    }
}

/// The future of a [`Metered`] service.
#[derive(Debug)]
pub struct MeteredResponse<F> {
    inner: F,
    sent: Arc<AtomicU64>,
}

impl<F: Future<Output = Outcome> + Unpin> Future for MeteredResponse<F> {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let Ok(response) = ready!(self.inner.poll_unpin(context));
        Poll::Ready(Ok(response.map(|body| metered(body, &self.sent))))
    }
}

fn metered(body: Body, bytes: &Arc<AtomicU64>) -> Body {
    Body::new(MeteredBody { body, bytes: Arc::clone(bytes) })
}

struct MeteredBody {
    body: Body,
    bytes: Arc<AtomicU64>,
}

impl HttpBody for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &next
            && let Some(data) = frame.data_ref()
        {
            self.bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
