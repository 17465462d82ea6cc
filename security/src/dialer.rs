//! Opens gRPC channels. tonic's own TLS fixes the certificates when a channel is created, so they could not be rotated.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};
use tower::{BoxError, ServiceExt, service_fn};

use crate::credentials::TlsFiles;
use crate::{ClientTls, HandshakeError, Identity, Login, MemberRole, TlsError};

/// A server that sends nothing for this long after the handshake is taken to have accepted the client certificate.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(1);

/// A channel whose requests carry a login, if the dialer has one.
pub type Authenticated = InterceptedService<Channel, Authorization>;

/// Adds a login to requests.
#[derive(Debug, Clone, Default)]
pub struct Authorization(Option<AsciiMetadataValue>);

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

/// The settings that decide a connection's rights. A connection that was opened with other settings must be replaced.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Transport {
    uses_tls: bool,
    identity: Option<Identity>,
}

/// Opens channels to the nodes of one cluster. The default uses plaintext. Clones share their TLS settings.
#[derive(Clone, Default)]
pub struct Dialer {
    tls: Arc<RwLock<Option<ClientTls>>>,
    files: Option<Arc<TlsFiles>>,
    authorization: Authorization,
    /// The roles that a server may have. Empty: any.
    expected: &'static [MemberRole],
}

impl Dialer {
    pub(crate) fn of_login(login: Option<&Login>) -> Self {
        // Base64 is always valid metadata.
        let mut value = login.and_then(|login| AsciiMetadataValue::try_from(login.to_header()).ok());
        if let Some(value) = &mut value {
            value.set_sensitive(true);
        }
        Self { authorization: Authorization(value), ..Self::default() }
    }

    pub(crate) fn with_files(self, files: TlsFiles) -> Result<Self, TlsError> {
        self.set_tls(Some(files.load()?));
        Ok(Self { files: Some(Arc::new(files)), ..self })
    }

    /// Changes the certificates of new connections. An existing channel never changes between TLS and plaintext.
    pub fn set_tls(&self, tls: Option<ClientTls>) {
        *self.tls.write() = tls;
    }

    /// Whether a new channel would use TLS.
    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.tls.read().is_some()
    }

    /// The settings of a new channel.
    #[doc(hidden)]
    #[must_use]
    pub fn transport(&self) -> Transport {
        let tls = self.tls.read();
        Transport { uses_tls: tls.is_some(), identity: tls.as_ref().and_then(|tls| tls.member.as_ref()?.identity) }
    }

    /// A clone of a member's dialer that connects only to servers with one of these roles.
    #[doc(hidden)]
    #[must_use]
    pub fn expecting(&self, roles: &'static [MemberRole]) -> Self {
        Self { expected: roles, ..self.clone() }
    }

    /// A channel that connects on first use, without the login. The endpoint has the scheme `http`, also for TLS.
    #[must_use]
    pub fn channel(&self, endpoint: Endpoint) -> Channel {
        self.channel_from(None, endpoint)
    }

    /// As [`channel`](Self::channel), from a local address.
    #[must_use]
    pub fn channel_from(&self, source: Option<IpAddr>, endpoint: Endpoint) -> Channel {
        if !self.uses_tls() {
            return endpoint.local_address(source).connect_lazy();
        }
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_local_address(source);
        tcp.set_connect_timeout(endpoint.get_connect_timeout());
        self.channel_over(&endpoint, move |uri| {
            let connecting = tcp.clone().oneshot(uri);
            async move { connecting.await.map(TokioIo::into_inner) }
        })
    }

    /// As [`channel`](Self::channel), over the streams that `connect` opens.
    #[doc(hidden)]
    pub fn channel_over<S, E, F>(&self, endpoint: &Endpoint, connect: impl Fn(Uri) -> F + Send + 'static) -> Channel
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        E: std::error::Error + Send + Sync + 'static,
        F: Future<Output = Result<S, E>> + Send + 'static,
    {
        let Some(initial) = self.tls.read().clone() else {
            return endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
                let connecting = connect(uri);
                async move { connecting.await.map(TokioIo::new) }
            }));
        };
        let dialer = self.clone();
        endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
            let (dialer, connecting, initial) = (dialer.clone(), connect(uri), initial.clone());
            async move {
                let stream = connecting.await?;
                let tls = dialer.current_tls().await.unwrap_or(initial);
                Ok::<_, BoxError>(TokioIo::new(dialer.handshake(tls, stream).await?))
            }
        }))
    }

    /// Starts TLS on a connection for a protocol other than gRPC. Fails unless the dialer [uses TLS](Self::uses_tls).
    pub async fn start_tls(&self, stream: TcpStream) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>> {
        let mut tls = self.current_tls().await.ok_or_else(|| io::Error::other("no CA certificate is configured"))?;
        Arc::make_mut(&mut tls.config).alpn_protocols.clear();
        let connected = TlsConnector::from(tls.config).connect(tls.server_name, stream).await;
        connected.map_err(|error| io::Error::new(error.kind(), HandshakeError::of_client(&error)))
    }

    /// Adds the login to a channel's requests.
    #[must_use]
    pub fn authenticate(&self, channel: Channel) -> Authenticated {
        InterceptedService::new(channel, self.authorization.clone())
    }

    /// As [`start_tls`](Self::start_tls), and checks the server's role. Also returns whether its certificate names a role.
    #[doc(hidden)]
    pub async fn start_member_tls<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(TlsStream<S>, bool)> {
        let mut tls = self.current_tls().await.ok_or_else(|| io::Error::other("no CA certificate is configured"))?;
        Arc::make_mut(&mut tls.config).alpn_protocols.clear();
        self.connect_to_role(tls, stream).await.map_err(io::Error::other)
    }

    async fn connect_to_role<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        tls: ClientTls,
        stream: S,
    ) -> Result<(TlsStream<S>, bool), HandshakeError> {
        let ClientTls { config, server_name, member } = tls;
        let connected = TlsConnector::from(config).connect(server_name, stream).await;
        let stream = connected.map_err(|error| HandshakeError::of_client(&error))?;
        let Some(member) = member.filter(|_| !self.expected.is_empty()) else { return Ok((stream, false)) };
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        match leaf.and_then(|leaf| Identity::of(leaf, &member.name)) {
            Some(Identity::Role(role)) if self.expected.contains(&role) => Ok((stream, true)),
            Some(Identity::Shared) | None if !member.requires_roles => Ok((stream, false)),
            found => Err(HandshakeError::wrong_role(found, self.expected)),
        }
    }

    /// Starts TLS for HTTP/2, and checks the server's role.
    pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        tls: ClientTls,
        stream: S,
    ) -> Result<TlsStream<S>, HandshakeError> {
        let presents_certificate = tls.config.client_auth_cert_resolver.has_certs();
        let (mut stream, _) = self.connect_to_role(tls, stream).await?;
        // TLS 1.3 rejects a client certificate after the handshake, and HTTP/2 would report only a closed connection. A server that
        // accepts it sends its settings at once.
        if presents_certificate && let Ok(Err(error)) = tokio::time::timeout(VERDICT_TIMEOUT, stream.fill_buf()).await {
            return Err(HandshakeError::of_client(&error));
        }
        Ok(stream)
    }

    /// Files that do not load are being replaced, so the last good ones stay in use.
    pub(crate) async fn current_tls(&self) -> Option<ClientTls> {
        if let Some(files) = self.files.clone()
            && let Ok(Ok(tls)) = tokio::task::spawn_blocking(move || files.load()).await
        {
            self.set_tls(Some(tls));
        }
        self.tls.read().clone()
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Dialer").field("uses_tls", &self.uses_tls()).finish_non_exhaustive()
    }
}
