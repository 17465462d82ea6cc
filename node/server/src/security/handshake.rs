//! Accepts TLS and plaintext on one port, which a rolling change needs, and which lets a plaintext client get a readable error.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use thermocline_security::has_name;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::logins::ConnectionLogins;
use super::{Port, Security};

/// The first byte from a TLS client. An HTTP/2 client starts with `P`.
pub(crate) const TLS_RECORD: u8 = 0x16;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The other end of a connection.
pub(crate) struct Peer {
    pub(super) port: Port,
    pub(super) source: Option<IpAddr>,
    pub(super) uses_tls: bool,
    /// Whether it has presented the cluster's certificate.
    pub(super) is_member: bool,
    pub(super) logins: ConnectionLogins,
}

impl Peer {
    pub(crate) fn plaintext(port: Port, source: Option<IpAddr>) -> Self {
        Self { port, source, uses_tls: false, is_member: false, logins: ConnectionLogins::default() }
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
        self.is_member = certificate.is_some_and(|leaf| has_name(leaf, &applied.bundle.policy.member_name));
        Some(stream)
    }

    fn count_failure(&self, security: &Security, error: &io::Error) {
        let failures = security.metrics.count_refusal("handshake");
        if failures.is_power_of_two() {
            let source = self.source.map(tracing::field::display);
            tracing::warn!(%error, source, failures, "a TLS handshake failed");
        }
    }
}
