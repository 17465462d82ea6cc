//! TLS failures in words that name the cause and the remedy. Pure.
//!
//! No message contains the current time, because conditions and logs compare messages.

use std::error::Error;
use std::io;

use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError, ExtendedKeyPurpose};
use x509_parser::time::ASN1Time;

use crate::{Identity, MemberRole};

/// A message lists at most this many names of a certificate.
const MAX_NAMES: usize = 8;

/// The end of a connection on which a handshake failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Client,
    Server,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Certificate,
    Protocol,
    /// The connection ended without a reason.
    Network,
}

/// A failed TLS handshake. It has no source, because rustls prints some errors in debug notation.
#[doc(hidden)]
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct HandshakeError {
    cause: Cause,
    message: String,
}

impl HandshakeError {
    /// The failure of a listener's handshake.
    #[must_use]
    pub fn of_server(error: &io::Error) -> Self {
        Self::search(error, Side::Server).unwrap_or_else(|| Self {
            cause: Cause::Network,
            message: format!("the client did not complete the TLS handshake ({})", error.kind()),
        })
    }

    pub(crate) fn of_client(error: &io::Error) -> Self {
        Self::find(error).unwrap_or_else(|| Self {
            cause: Cause::Network,
            message: format!(
                "the server closed the connection during the TLS handshake ({}); check that it is running, and that it uses TLS",
                error.kind()
            ),
        })
    }

    pub(crate) fn wrong_role(found: Option<Identity>, expected: &[MemberRole]) -> Self {
        let found = match found {
            Some(Identity::Role(role)) => format!("the role {role}"),
            _ => "no role".to_owned(),
        };
        let expected = Vec::from_iter(expected.iter().map(ToString::to_string)).join(" or ");
        let message = format!(
            "the server's certificate has {found}, but the role {expected} is expected; check the address, and the Secret that the server mounts"
        );
        Self { cause: Cause::Certificate, message }
    }

    /// The failed handshake among the causes of a client's error.
    #[must_use]
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        Self::search(error, Side::Client)
    }

    /// Whether one end has rejected the other's certificate.
    #[must_use]
    pub fn is_about_certificate(&self) -> bool {
        self.cause == Cause::Certificate
    }

    /// Whether the settings of the two ends conflict, so that a retry fails too.
    #[must_use]
    pub fn is_misconfiguration(&self) -> bool {
        self.cause != Cause::Network
    }

    fn search(error: &(dyn Error + 'static), side: Side) -> Option<Self> {
        if let Some(known) = error.downcast_ref::<Self>() {
            return Some(known.clone());
        }
        if let Some(error) = error.downcast_ref::<rustls::Error>() {
            return Some(Self::explain(error, side));
        }
        // The `source` of an I/O error skips the error that it wraps.
        match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Self::search(wrapped, side),
            None => Self::search(error.source()?, side),
        }
    }

    fn explain(error: &rustls::Error, side: Side) -> Self {
        let (peer, own) = match side {
            Side::Client => ("the server", "the client certificate"),
            Side::Server => ("the client", "this node's certificate"),
        };
        let protocol = |message| Self { cause: Cause::Protocol, message };
        let message = match error {
            rustls::Error::InvalidCertificate(error) => invalid(error, &format!("{peer}'s certificate")),
            rustls::Error::NoCertificatesPresented
            | rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
                "the port requires a client certificate, and none was presented; users connect to the client port"
                    .to_owned()
            }
            rustls::Error::AlertReceived(alert) => match rejection(*alert) {
                Some(reason) => format!("{peer} rejected {own}, {reason}"),
                None => {
                    return protocol(format!("{peer} ended the TLS handshake with the alert {alert:?}; see its log"));
                }
            },
            rustls::Error::InvalidMessage(_) if side == Side::Client => {
                return protocol(
                    "the server does not use TLS on this port; connect without a CA certificate, or enable TLS on the server".to_owned(),
                );
            }
            other => return protocol(format!("the TLS handshake failed ({other}); both ends need TLS 1.2 or 1.3")),
        };
        Self { cause: Cause::Certificate, message }
    }
}

/// Why local files cannot be used.
pub(crate) fn unusable(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(error) => invalid(error, "the certificate"),
        rustls::Error::InconsistentKeys(_) => {
            "the private key does not belong to the certificate; use the key that it was issued for, and put the certificate first in its file"
                .to_owned()
        }
        other => format!("cannot use the certificate or its key ({other}); the key must be RSA, ECDSA P-256 or P-384, or Ed25519"),
    }
}

fn invalid(error: &CertificateError, subject: &str) -> String {
    const RENEW: &str = "renew it, or correct the clock of this host";
    const WAIT: &str = "correct the clock of this host or of the issuer";
    let problem = match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("or a CA in its chain expired at {}; {RENEW}", date(*not_after))
        }
        CertificateError::Expired => format!("or a CA in its chain has expired; {RENEW}"),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("or a CA in its chain is not valid until {}; {WAIT}", date(*not_before))
        }
        CertificateError::NotValidYet => format!("or a CA in its chain is not valid yet; {WAIT}"),
        // A bad signature comes from another CA of the same name, and all generated CAs have one name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a trusted CA; trust the CA that issued it, and append any intermediate CA to the certificate's file".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => wrong_name(&expected.to_str(), presented),
        CertificateError::InvalidPurposeContext { required, .. } => {
            let usage = if *required == ExtendedKeyPurpose::ClientAuth { "client auth" } else { "server auth" };
            format!("lacks the extended key usage \"{usage}\"; issue it again with that usage")
        }
        CertificateError::BadEncoding => "is not a valid X.509 certificate; issue it again".to_owned(),
        // rustls passes on the remaining errors of webpki without a type.
        CertificateError::Other(other) => match other.0.to_string().as_str() {
            "CaUsedAsEndEntity" => "is a CA certificate (CA:TRUE), which cannot identify a server or a client; issue a certificate with CA:FALSE from that CA, and put it first in its file".to_owned(),
            "EndEntityUsedAsCa" => "is signed by a certificate that is not a CA; issue it from a certificate with CA:TRUE".to_owned(),
            "UnsupportedCertVersion" => "is not an X.509 v3 certificate; issue it again with subject alternative names".to_owned(),
            "PathLenConstraintViolated" => "has more intermediate CAs than its root allows; issue it from a CA nearer to the root".to_owned(),
            "NameConstraintViolation" => "has a name that its CA may not sign; remove that name, or use another CA".to_owned(),
            name => format!("is invalid ({name}); check it with `openssl verify`, and issue it again"),
        },
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with an unsupported algorithm; issue it again with SHA-256 and RSA or ECDSA P-256".to_owned()
        }
        other => format!("is invalid ({other}); check it with `openssl verify`, and issue it again"),
    };
    format!("{subject} {problem}")
}

/// rustls gives each name in a form such as `DnsName("demo")` or `IpAddress(::1)`.
fn wrong_name(expected: &str, presented: &[String]) -> String {
    if presented.is_empty() {
        return format!("has no subject alternative names; issue it again with the name {expected}");
    }
    let bare = |name: &String| {
        let inner = name.split_once('(').map_or(name.as_str(), |(_, inner)| inner);
        inner.trim_matches(['"', ')']).escape_debug().to_string()
    };
    let names = Vec::from_iter(presented.iter().take(MAX_NAMES).map(bare)).join(", ");
    let more = if presented.len() > MAX_NAMES { " and others" } else { "" };
    format!(
        "is not valid for the name {expected}, only for {names}{more}; use one of these as the server name, or add {expected} to the certificate"
    )
}

/// What an alert says about the certificate that the other end was shown.
const fn rejection(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::CertificateExpired => {
            "which has expired or is not valid yet; renew it, or correct the clocks"
        }
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "which is not signed by a CA that it trusts; give both ends the same CA certificate"
        }
        AlertDescription::UnsupportedCertificate => {
            "which lacks an extended key usage; issue it again with \"server auth\" and \"client auth\""
        }
        AlertDescription::BadCertificate => {
            "probably for its names; the certificate must have the name under which it is expected"
        }
        AlertDescription::CertificateUnknown => {
            "which may be a CA certificate (CA:TRUE); use one with CA:FALSE, and see the other end's log for the cause"
        }
        _ => return None,
    })
}

fn date(time: UnixTime) -> String {
    let seconds = time.as_secs();
    let Some(at) = i64::try_from(seconds).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok()) else {
        return format!("Unix time {seconds}");
    };
    let at = at.to_datetime();
    format!("{}T{:02}:{:02}:{:02}Z", at.date(), at.hour(), at.minute(), at.second())
}
