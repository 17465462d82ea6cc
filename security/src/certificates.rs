//! From PEM files to rustls configurations.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{
    NoServerSessionStorage, ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier,
};
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig};
use x509_parser::extensions::GeneralName;

use crate::{Identity, diagnosis};

const HTTP2: &[u8] = b"h2";
const PEM_END: &str = "-----END CERTIFICATE-----";

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    /// The parser's own error is left out, because it can quote a private key.
    #[error("the {0} is missing, or is not valid PEM")]
    Pem(&'static str),
    /// A server name is malformed.
    #[error("{0:?} is neither a DNS name nor an IP address")]
    Name(String),
    /// The certificate does not identify a member.
    #[error("the certificate lacks the DNS name {0}; add it to the subject alternative names")]
    MissingName(String),
    /// The certificate is expired, lacks a usage, or does not belong to its key or CA.
    #[error("{}", diagnosis::unusable(.0))]
    Invalid(rustls::Error),
    /// The CA certificates are unusable.
    #[error("cannot use the CA certificate")]
    Authority(#[from] VerifierBuilderError),
    /// A certificate cannot be created.
    #[error("cannot issue a certificate")]
    Issue(#[from] rcgen::Error),
}

// Not `#[from]`, which would also print the error as a source, in the debug notation of rustls.
impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::Invalid(error)
    }
}

/// A certificate with its key, and the trusted CAs, all in PEM.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificates {
    /// The trusted CA certificates.
    pub ca: String,
    /// The certificate, followed by any intermediates.
    pub chain: String,
    /// The certificate's private key.
    pub key: String,
}

/// The settings for dialling with TLS.
#[derive(Clone)]
pub struct ClientTls {
    pub(crate) config: Arc<ClientConfig>,
    pub(crate) server_name: ServerName<'static>,
    /// Set for a node or the operator.
    pub(crate) member: Option<Member>,
}

/// The role that a member presents, and how it judges the roles of others.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) identity: Option<Identity>,
    pub(crate) requires_roles: bool,
}

impl ClientTls {
    /// `identity` is a client certificate chain and its key.
    pub(crate) fn new(ca: &str, identity: Option<(&str, &str)>, name: &str) -> Result<Self, TlsError> {
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        let builder = builder.with_root_certificates(roots(ca)?);
        let mut config = match identity {
            Some((chain, key)) => builder.with_client_auth_cert(parse(chain, "certificate")?, parse_key(key)?)?,
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![HTTP2.to_vec()];
        Ok(Self { config: Arc::new(config), server_name: server_name(name)?, member: None })
    }
}

impl Certificates {
    /// The settings for dialling a server that has `server_name`, with this certificate as the client's.
    pub fn client(&self, server_name: &str) -> Result<ClientTls, TlsError> {
        ClientTls::new(&self.ca, Some((&self.chain, &self.key)), server_name)
    }

    /// The settings of a listener. A client certificate is verified if there is one, and required if `is_mutual`.
    pub fn server(&self, is_mutual: bool) -> Result<Arc<ServerConfig>, TlsError> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(self.client_verifier(is_mutual)?)
            .with_single_cert(parse(&self.chain, "certificate")?, parse_key(&self.key)?)?;
        config.alpn_protocols = vec![HTTP2.to_vec()];
        // A resumed session would skip the check of a client certificate that has expired since.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// Checks that nodes with these files accept each other as `name`, at the Unix time `now`.
    pub fn verify(&self, name: &str, now: Duration) -> Result<(), TlsError> {
        let (chain, now) = (parse(&self.chain, "certificate")?, UnixTime::since_unix_epoch(now));
        let (leaf, intermediates) = chain.split_first().ok_or(TlsError::Pem("certificate"))?;
        if !has_name(leaf, name) {
            return Err(TlsError::MissingName(name.to_owned()));
        }
        let servers = WebPkiServerVerifier::builder_with_provider(roots(&self.ca)?, provider()).build()?;
        servers.verify_server_cert(leaf, intermediates, &server_name(name)?, &[], now)?;
        self.client_verifier(true)?.verify_client_cert(leaf, intermediates, now)?;
        self.server(true).map(drop)
    }

    /// The Unix time at which the certificate expires.
    pub fn expiry(&self) -> Result<Duration, TlsError> {
        expiry(&self.chain)
    }

    /// The member that the certificate identifies.
    #[doc(hidden)]
    #[must_use]
    pub fn identity(&self, member_name: &str) -> Option<Identity> {
        Identity::of(parse(&self.chain, "certificate").ok()?.first()?, member_name)
    }

    /// Whether a client accepts the certificate's names for this DNS name or IP address.
    #[doc(hidden)]
    #[must_use]
    pub fn is_valid_for(&self, host: &str) -> bool {
        let (Ok(chain), Ok(name)) = (parse(&self.chain, "certificate"), server_name(host)) else { return false };
        let leaf = chain.first().and_then(|leaf| ParsedCertificate::try_from(leaf).ok());
        leaf.is_some_and(|leaf| rustls::client::verify_server_name(&leaf, &name).is_ok())
    }

    /// Each trusted CA certificate, in PEM.
    pub fn authorities(&self) -> impl Iterator<Item = &str> {
        self.ca.split_inclusive(PEM_END).filter(|block| block.ends_with(PEM_END)).map(str::trim)
    }

    /// The same certificate with other trusted CAs.
    #[must_use]
    pub fn trusting(&self, ca: &str) -> Self {
        Self { ca: ca.to_owned(), ..self.clone() }
    }

    fn client_verifier(&self, is_mutual: bool) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let builder = WebPkiClientVerifier::builder_with_provider(roots(&self.ca)?, provider());
        Ok(if is_mutual { builder } else { builder.allow_unauthenticated() }.build()?)
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Certificates").field("expiry", &self.expiry().ok()).finish_non_exhaustive()
    }
}

/// Whether a certificate has exactly this DNS name. A wildcard does not count, because other services of a namespace may have one.
/// The handshake must have verified the chain.
#[must_use]
pub fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return false };
    names
        .value
        .general_names
        .iter()
        .any(|one| matches!(one, GeneralName::DNSName(one) if one.eq_ignore_ascii_case(name)))
}

pub(crate) fn expiry(pem: &str) -> Result<Duration, TlsError> {
    let chain = parse(pem, "certificate")?;
    let parsed = chain.first().and_then(|leaf| x509_parser::parse_x509_certificate(leaf).ok());
    let (_, leaf) = parsed.ok_or(TlsError::Pem("certificate"))?;
    Ok(Duration::from_secs(leaf.validity().not_after.timestamp().try_into().unwrap_or(0)))
}

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but the alternative needs a second, larger C library"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn server_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::Name(name.to_owned()))
}

fn roots(pem: &str) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    parse(pem, "CA certificate")?.into_iter().try_for_each(|certificate| roots.add(certificate))?;
    Ok(Arc::new(roots))
}

pub(crate) fn parse(pem: &str, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(without_bom(pem)).collect();
    all.ok().filter(|all| !all.is_empty()).ok_or(TlsError::Pem(what))
}

fn parse_key(pem: &str) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(without_bom(pem)).map_err(|_| TlsError::Pem("private key"))
}

fn without_bom(text: &str) -> &[u8] {
    text.trim_start_matches('\u{feff}').as_bytes()
}
