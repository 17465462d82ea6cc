//! Serves gRPC, frames or HTTP/1 on one connection, and counts its open requests.
//!
//! tonic and axum can shut down only a whole server gracefully, so each connection gets a server of its own.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::middleware::{self, Next};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use http_body::{Body as HttpBody, Frame, SizeHint};
use thermocline_cluster::Mesh;
use thermocline_cluster::frames::{PREFACE, Socket};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderMap, Request, Response, header::USER_AGENT};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use super::activity::{Activity, OpenRequest};
use super::corked::Corked;
use super::stream::Connection;
use crate::audit;
use crate::prefetch::ObserverSlot;
use crate::security::handshake::{Peer, TLS_RECORD};
use crate::security::{Guarded, Port, Security};

/// Serves gRPC until the connection has shut down.
pub async fn grpc(server: Server, routes: Routes, connection: Connection) {
    let service = Tracked::new(routes, Arc::clone(&connection.activity), remote_address(&connection));
    let info = connection.connect_info();
    serve_grpc(server, service, Corked::new(connection, info)).await;
}

fn remote_address(connection: &Connection) -> Option<SocketAddr> {
    connection.connect_info().remote_addr().map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()))
}

/// As [`grpc`], but a client that starts with the preface of frames is handed to `mesh`.
pub(crate) async fn grpc_or_frames(server: Server, routes: Routes, mesh: Arc<Mesh>, mut connection: Connection) {
    let Ok(first) = connection.peek().await else { return };
    if first == PREFACE[0] {
        let activity = Arc::clone(&connection.activity);
        frames(&mesh, Box::new(connection), false, &activity).await;
    } else {
        grpc(server, routes, connection).await;
    }
}

/// As [`grpc`], behind authentication, and with TLS if the client starts a handshake. With a `mesh`, it serves frames too.
pub(crate) async fn secured_grpc(
    server: Server,
    routes: Routes,
    mesh: Option<Arc<Mesh>>,
    security: Arc<Security>,
    port: Port,
    mut connection: Connection,
) {
    let activity = Arc::clone(&connection.activity);
    let (address, info) = (remote_address(&connection), connection.connect_info());
    let mut peer = Peer::plaintext(port, address);
    let Ok(first) = connection.peek().await else { return };
    let (socket, is_framed): (Box<dyn Socket>, bool) = if first == TLS_RECORD {
        let Some(stream) = Box::pin(peer.accept_tls(&security, connection)).await else { return };
        // gRPC requires ALPN. Its clients may wait for the server's first bytes, so their own cannot decide.
        let is_framed = stream.get_ref().1.alpn_protocol().is_none();
        (Box::new(stream), is_framed)
    } else {
        (Box::new(connection), first == PREFACE[0])
    };
    let outdated = peer.outdated.clone();
    let guarded = Guarded::new(routes, security, peer);
    if let Some(mesh) = mesh.filter(|_| is_framed) {
        let Ok((revoked, has_certificate)) = guarded.admit_frames().await else { return };
        revoked.run_until_cancelled(frames(&mesh, socket, has_certificate, &activity)).await;
        return;
    }
    let service = Tracked::new(guarded, Arc::clone(&activity), address);
    let mut serving = serve_grpc(server, service, Corked::new(socket, info)).boxed();
    if outdated.run_until_cancelled(&mut serving).await.is_none() {
        activity.shutdown.cancel();
        serving.await;
    }
}

async fn frames(mesh: &Mesh, socket: Box<dyn Socket>, has_certificate: bool, activity: &Arc<Activity>) {
    let _open = activity.start_request();
    if let Err(error) = Box::pin(mesh.accept(socket, has_certificate, &activity.shutdown)).await {
        tracing::debug!(%error, "a framed connection from a node failed");
    }
}

async fn serve_grpc<S, C>(server: Server, service: Tracked<S>, connection: C)
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Send + 'static,
    C: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let shutdown = service.activity.goaway.clone().cancelled_owned();
    // tonic takes the end of the stream for a shutdown.
    let incoming = stream::iter([Ok::<_, io::Error>(connection)]).chain(stream::pending());
    if let Err(error) = server.serve_with_incoming_shutdown(service, incoming, shutdown).await {
        tracing::warn!(%error, "cannot serve a gRPC connection");
    }
}

/// Serves HTTP/1 until the connection has shut down.
pub async fn http(routes: axum::Router, connection: Connection) {
    let activity = Arc::clone(&connection.activity);
    let (shutdown, closed) = (activity.shutdown.clone(), activity.closed.clone());
    let routes = routes.layer(middleware::from_fn(move |request: axum::extract::Request, next: Next| {
        let open = activity.start_request();
        async move {
            let response = next.run(request).await;
            drop(open);
            response
        }
    }));
    // axum spawns a task for this future, which must not outlive the connection.
    let ended = async move {
        closed.run_until_cancelled(shutdown.cancelled()).await;
    };
    if let Err(error) = axum::serve(Single(Some(connection)), routes).with_graceful_shutdown(ended).await {
        tracing::warn!(%error, "cannot serve an HTTP connection");
    }
}

/// A listener that yields one connection.
struct Single(Option<Connection>);

impl axum::serve::Listener for Single {
    type Io = Connection;
    type Addr = ();

    async fn accept(&mut self) -> (Connection, ()) {
        match self.0.take() {
            Some(connection) => (connection, ()),
            None => pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

/// gRPC services whose requests are audited, and keep their connection busy until the response has ended.
#[derive(Clone)]
struct Tracked<S> {
    routes: S,
    activity: Arc<Activity>,
    address: Option<SocketAddr>,
    observer: ObserverSlot,
}

impl<S> Tracked<S> {
    fn new(routes: S, activity: Arc<Activity>, address: Option<SocketAddr>) -> Self {
        Self { routes, activity, address, observer: ObserverSlot::default() }
    }
}

impl<S> Service<Request<Body>> for Tracked<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send + 'static>,
{
    type Response = Response<TrackedBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.routes, context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        request.extensions_mut().insert(self.observer.clone());
        let open = self.activity.start_request();
        if self.activity.is_past_max_age() && retries_after_goaway(request.headers()) {
            self.activity.goaway.cancel();
        }
        let audited = audit::Call::begin(&mut request, self.address);
        let response = self.routes.call(request);
        Box::pin(async move {
            let response = response.await;
            if let (Some(mut call), Ok(response)) = (audited, &response) {
                call.set_outcome(response.headers());
            }
            response.map(|response| response.map(|body| TrackedBody { body, _open: open }))
        })
    }
}

/// The gRPC project's libraries and our Rust client resend a call that meets a GOAWAY. A plain tonic channel fails it, however
/// graceful the GOAWAY: while a stream is open, hyper notices it only when the next call is already queued.
fn retries_after_goaway(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    agent.is_some_and(|agent| agent.split(' ').any(|product| product.starts_with("grpc-")))
}

struct TrackedBody {
    body: Body,
    _open: OpenRequest,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
