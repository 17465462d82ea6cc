//! Accepts TLS and plaintext on one port, which a rolling change needs, and which lets a plaintext client get a readable error.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use thermocline_security::{AccessPolicy, HandshakeError, Identity};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::grants::Subject;
use super::logins::ConnectionLogins;
use super::{Port, Security};
use crate::audit::{Class, Entry};

/// The first byte from a TLS client. An HTTP/2 client starts with `P`.
pub(crate) const TLS_RECORD: u8 = 0x16;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The other end of a connection.
pub(crate) struct Peer {
    pub(super) port: Port,
    address: Option<SocketAddr>,
    pub(super) uses_tls: bool,
    /// The member that its certificate identifies.
    pub(super) identity: Option<Identity>,
    /// Whether the policy accepted that identity at the handshake.
    pub(super) is_member: bool,
    /// Cancelled when the policy no longer accepts that identity. The connection must then be closed.
    pub(crate) outdated: CancellationToken,
    pub(super) logins: ConnectionLogins,
}

impl Peer {
    pub(crate) fn plaintext(port: Port, address: Option<SocketAddr>) -> Self {
        let (outdated, logins) = (CancellationToken::new(), ConnectionLogins::default());
        Self { port, address, uses_tls: false, identity: None, is_member: false, outdated, logins }
    }

    /// The client of an edge.
    pub(crate) fn relayed(address: Option<SocketAddr>, uses_tls: bool) -> Self {
        Self { uses_tls, ..Self::plaintext(Port::Client, address) }
    }

    pub(super) fn source(&self) -> Option<IpAddr> {
        self.address.map(|address| address.ip())
    }

    /// Starts the audit entry of a login. An unknown name is left out, because it may be a password in the wrong field.
    pub(super) fn audit_login(&self, protocol: &'static str, policy: &AccessPolicy, user: &str) -> Entry {
        let mut entry = Entry::new(Class::Login, protocol, self.address, "login");
        let user = if policy.users.contains_key(user) { user } else { "(unknown)" };
        user.clone_into(&mut entry.user);
        entry
    }

    /// Runs the TLS handshake with the current certificates. `None` if it fails.
    pub(crate) async fn accept_tls<S>(&mut self, security: &Security, stream: S) -> Option<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let applied = security.applied.load_full();
        let config = if self.port == Port::Client { &applied.client_port } else { &applied.member_ports };
        let accepted = tokio::time::timeout(TIMEOUT, TlsAcceptor::from(Arc::clone(config)).accept(stream)).await;
        let stream = accepted.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()));
        let stream = stream.inspect_err(|error| self.count_failure(security, error)).ok()?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        self.uses_tls = true;
        self.identity = certificate.and_then(|leaf| Identity::of(leaf, &applied.bundle.policy.member_name));
        if let Some(member) = self.identity.and_then(|identity| applied.grants.get(Subject::Member(identity), true)) {
            (self.is_member, self.outdated) = (true, member.revoked.child_token());
        }
        Some(stream)
    }

    fn count_failure(&self, security: &Security, error: &io::Error) {
        security.metrics.count_refusal("handshake");
        security.failure_log.record(&HandshakeError::of_server(error).to_string(), self.source());
    }
}
