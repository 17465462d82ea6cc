//! Admits the requests of one connection, before their bodies are read.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body::{Body as HttpBody, Frame};
use thermocline_security::{AccessPolicy, Identity, Login};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::service::Routes;

use super::grants::Subject;
use super::handshake::Peer;
use super::logins::Verdict;
use super::methods::{self, Role};
use super::{Caller, Port, Security};
use crate::audit;

/// Bounds what is remembered of a login. It has room for a name of 253 bytes and a password of 1024.
pub(super) const MAX_LOGIN_BYTES: usize = 2048;
const NEEDS_CERTIFICATE: &str = "this port requires mutual TLS with the certificate of a node or the operator; users reach the admin API on the client port";
const NEEDS_ROLE: &str =
    "the cluster no longer accepts a certificate without a role; use the current certificate of a role";
pub(super) const NEEDS_TLS: &str = "the cluster requires TLS; connect with its CA certificate";

/// gRPC services behind authentication.
#[derive(Clone)]
pub(crate) struct Guarded {
    routes: Routes,
    security: Arc<Security>,
    peer: Arc<Peer>,
}

impl Guarded {
    pub(crate) fn new(routes: Routes, security: Arc<Security>, peer: Peer) -> Self {
        Self { routes, security, peer: Arc::new(peer) }
    }

    /// Admits a framed connection by the rule of the methods that it carries. Returns the token that revokes its access, and whether
    /// a certificate has authenticated it.
    pub(crate) async fn admit_frames(&self) -> Result<(CancellationToken, bool), Status> {
        let path = "/thermocline.replica.v1.Replicas/Append";
        let caller = self.authorize(self.authenticate(None).await?, methods::role(path), path)?;
        Ok((caller.revoked.clone(), caller.identity.is_some()))
    }

    async fn serve(mut self, mut request: Request<Body>) -> Result<Response<Body>, Infallible> {
        let role = methods::role(request.uri().path());
        if role == Role::Public {
            return self.routes.call(request).await;
        }
        // Removed, so that no handler can log or forward it.
        let login = request.headers_mut().remove(AUTHORIZATION);
        let authenticated = self.authenticate(login).await;
        if let Ok(caller) = &authenticated {
            audit::identify(&request, &caller.audit_name, caller.has_password);
        }
        let admitted = authenticated.and_then(|caller| self.authorize(caller, role, request.uri().path()));
        let caller = match admitted {
            Ok(caller) => caller,
            Err(status) => return Ok(status.into_http()),
        };
        request.extensions_mut().insert(Arc::clone(&caller));
        if methods::outlasts_revocation(request.uri().path()) {
            return self.routes.call(request).await;
        }
        let Some(Ok(response)) = caller.revoked.run_until_cancelled(self.routes.call(request)).await else {
            return Ok(access_changed().into_http());
        };
        let revoked = Box::pin(caller.revoked.clone().cancelled_owned());
        Ok(response.map(|body| Body::new(Revocable { body, revoked })))
    }

    async fn authenticate(&self, header: Option<HeaderValue>) -> Result<Arc<Caller>, Status> {
        let (applied, peer) = (self.security.applied.load_full(), &*self.peer);
        let policy = &applied.bundle.policy;
        let identity = peer.identity.filter(|_| header.is_none());
        if let Some(member) = identity.and_then(|identity| applied.grants.get(Subject::Member(identity), true)) {
            return Ok(member);
        }
        let subject = match (header, applied.grants.get(Subject::Unchecked, peer.uses_tls)) {
            (_, Some(unchecked)) => return Ok(unchecked),
            _ if identity.is_some() => return Err(self.refuse_shared_certificate()),
            _ if peer.port == Port::Members && !peer.is_member => {
                return Err(self.refuse_connection("certificate", NEEDS_CERTIFICATE));
            }
            _ if !peer.uses_tls && !policy.allow_plaintext => {
                return Err(self.refuse_connection("plaintext", NEEDS_TLS));
            }
            (None, _) => Subject::Anonymous,
            (Some(header), _) => {
                let login = Login::from_header(header.as_bytes()).filter(|_| header.len() <= MAX_LOGIN_BYTES);
                let login = login.ok_or_else(|| {
                    self.refuse("password", "the authorization metadata must be `Basic` and USER:PASSWORD in base64")
                })?;
                match self.log_in(policy, &login).await {
                    Verdict::Accepted => Subject::User(login.user),
                    Verdict::Wrong => return Err(self.refuse("password", "the user name or the password is wrong")),
                    Verdict::Throttled => {
                        let message = "too many failed logins from this address; try again in 10 s";
                        return Err(self.refuse("throttled", message));
                    }
                }
            }
        };
        let caller = applied.grants.get(subject, peer.uses_tls);
        caller.ok_or_else(|| self.refuse("anonymous", "the cluster requires a user name and a password"))
    }

    /// Every request carries the password. It counts as a login until the connection has had it accepted.
    async fn log_in(&self, policy: &AccessPolicy, login: &Login) -> Verdict {
        let peer = &*self.peer;
        if policy.users.get(&login.user).is_some_and(|user| peer.logins.has_accepted(login, &user.password_hash)) {
            return Verdict::Accepted;
        }
        let entry = peer.audit_login("grpc", policy, &login.user);
        let verdict = self.security.logins.check(policy, login, peer.source(), &peer.logins).await;
        entry.finish(verdict.outcome());
        verdict
    }

    fn authorize(&self, caller: Arc<Caller>, role: Role, path: &str) -> Result<Arc<Caller>, Status> {
        if let Some(Identity::Role(member)) = caller.identity {
            return if methods::is_open_to(member, path) { Ok(caller) } else { Err(caller.denied("call this method")) };
        }
        match role {
            Role::CertifiedMember | Role::Member | Role::Only(_) if !caller.is_member => {
                Err(caller.denied("call this method, which is for nodes and the operator"))
            }
            Role::CertifiedMember if caller.identity.is_none() => Err(self.refuse("certificate", NEEDS_CERTIFICATE)),
            Role::Admin if !caller.rights.admin => Err(caller.denied("call this method, which needs admin rights")),
            _ if caller.rights.deny_range_delete && methods::replaces_keys(path) => {
                Err(caller.denied("replace existing keys; its StorageUser denies RangeDelete"))
            }
            _ => Ok(caller),
        }
    }

    /// Also closes the connection, so that a node presents its current certificate on the next one.
    fn refuse_shared_certificate(&self) -> Status {
        self.peer.outdated.cancel();
        if self.peer.is_member { access_changed() } else { self.refuse_connection("certificate", NEEDS_ROLE) }
    }

    fn refuse_connection(&self, reason: &'static str, message: &str) -> Status {
        self.security.failure_log.record(message, self.peer.source());
        self.refuse(reason, message)
    }

    fn refuse(&self, reason: &'static str, message: &str) -> Status {
        self.security.metrics.count_refusal(reason);
        Status::unauthenticated(message)
    }
}

impl Service<Request<Body>> for Guarded {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<Body>>::poll_ready(&mut self.routes, context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().serve(request))
    }
}

/// It is UNAVAILABLE so that clients retry, and go on if their remaining rights suffice.
pub(super) fn access_changed() -> Status {
    Status::unavailable("the caller's access has changed; send the request again")
}

/// A response that ends when its caller loses access.
struct Revocable {
    body: Body,
    revoked: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.body.is_end_stream() && self.revoked.as_mut().poll(context).is_ready() {
            self.body = Body::empty();
            let mut trailers = HeaderMap::new();
            return Poll::Ready(Some(access_changed().add_header(&mut trailers).map(|()| Frame::trailers(trailers))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
