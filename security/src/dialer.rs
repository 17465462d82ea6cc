//! Opens gRPC channels. tonic's own TLS fixes the certificates when a channel is created, so they could not be rotated.

use std::net::IpAddr;
use std::sync::Arc;
use std::{fmt, io};

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use parking_lot::RwLock;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status};
use tower::{BoxError, ServiceExt, service_fn};

use crate::credentials::TlsFiles;
use crate::{ClientTls, Login, TlsError};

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

/// Opens channels to the nodes of one cluster. The default uses plaintext. Clones share their TLS settings.
#[derive(Clone, Default)]
pub struct Dialer {
    tls: Arc<RwLock<Option<ClientTls>>>,
    files: Option<Arc<TlsFiles>>,
    authorization: Authorization,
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

    /// A channel that connects on first use, without the login. The endpoint has the scheme `http`, also for TLS.
    #[must_use]
    pub fn channel(&self, endpoint: Endpoint) -> Channel {
        self.channel_from(None, endpoint)
    }

    /// As [`channel`](Self::channel), from a local address.
    #[must_use]
    pub fn channel_from(&self, source: Option<IpAddr>, endpoint: Endpoint) -> Channel {
        let Some(initial) = self.tls.read().clone() else { return endpoint.local_address(source).connect_lazy() };
        let (dialer, mut tcp) = (self.clone(), HttpConnector::new());
        tcp.set_nodelay(true);
        tcp.set_local_address(source);
        tcp.set_connect_timeout(endpoint.get_connect_timeout());
        endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
            let (dialer, tcp, initial) = (dialer.clone(), tcp.clone(), initial.clone());
            async move {
                let stream = tcp.oneshot(uri).await?.into_inner();
                let ClientTls { config, server_name } = dialer.current_tls().await.unwrap_or(initial);
                Ok::<_, BoxError>(TokioIo::new(TlsConnector::from(config).connect(server_name, stream).await?))
            }
        }))
    }

    /// Starts TLS on a connection for a protocol other than gRPC. Fails unless the dialer [uses TLS](Self::uses_tls).
    pub async fn start_tls(&self, stream: TcpStream) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>> {
        let mut tls = self.current_tls().await.ok_or_else(|| io::Error::other("no CA certificate is configured"))?;
        Arc::make_mut(&mut tls.config).alpn_protocols.clear();
        TlsConnector::from(tls.config).connect(tls.server_name, stream).await
    }

    /// Adds the login to a channel's requests.
    #[must_use]
    pub fn authenticate(&self, channel: Channel) -> Authenticated {
        InterceptedService::new(channel, self.authorization.clone())
    }

    /// Files that do not load are being replaced, so the last good ones stay in use.
    async fn current_tls(&self) -> Option<ClientTls> {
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
