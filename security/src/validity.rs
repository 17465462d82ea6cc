//! When a certificate and the CAs above it expire. Pure. Times are Unix times.

use std::time::Duration;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::time::ASN1Time;

use crate::certificates::parse;
use crate::{Certificates, TlsError};

/// The validity of a certificate's path to its root.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Validity {
    /// The start of the certificate's own validity.
    pub start: Duration,
    /// The expiry of the certificate itself.
    pub leaf: Duration,
    /// The earliest expiry of the intermediate CAs.
    pub intermediate: Option<Duration>,
    /// The expiry of the last CA of the path. rustls ignores it, but OpenSSL, Go and Java do not.
    pub root: Option<Duration>,
}

impl Validity {
    /// The time from which some client refuses the certificate.
    #[must_use]
    pub fn earliest_expiry(&self) -> Duration {
        self.intermediate.into_iter().chain(self.root).fold(self.leaf, Duration::min)
    }
}

impl Certificates {
    /// Follows the issuers through both files. Unrelated CAs do not count, and of a renewed CA only the latest certificate does.
    #[doc(hidden)]
    pub fn validity(&self) -> Result<Validity, TlsError> {
        let encoded = [parse(&self.chain, "certificate")?, parse(&self.ca, "CA certificate")?].concat();
        let mut decoded = encoded.iter().map(|one| x509_parser::parse_x509_certificate(one).ok().map(|(_, one)| one));
        let leaf = decoded.next().flatten().ok_or(TlsError::Pem("certificate"))?;
        let authorities = Vec::from_iter(decoded.flatten());
        let (mut expiries, mut current) = (Vec::new(), &leaf);
        // The bound ends a cycle of cross-signed CAs.
        while expiries.len() < authorities.len() && !has_issued(current, current) {
            let issuers = authorities.iter().filter(|candidate| has_issued(candidate, current));
            let latest = issuers.max_by_key(|issuer| (expiry(issuer), has_issued(issuer, issuer)));
            let Some(issuer) = latest else { break };
            expiries.push(expiry(issuer));
            current = issuer;
        }
        let root = expiries.pop();
        let intermediate = expiries.into_iter().min();
        Ok(Validity { start: unix(leaf.validity().not_before), leaf: expiry(&leaf), intermediate, root })
    }
}

fn expiry(certificate: &X509Certificate<'_>) -> Duration {
    unix(certificate.validity().not_after)
}

fn unix(time: ASN1Time) -> Duration {
    Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}

/// Key identifiers tell apart CAs of the same name.
fn has_issued(issuer: &X509Certificate<'_>, subject: &X509Certificate<'_>) -> bool {
    let own = issuer.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    });
    let named = subject.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref().map(|id| id.0),
        _ => None,
    });
    issuer.subject().as_raw() == subject.issuer().as_raw() && own.zip(named).is_none_or(|(own, named)| own == named)
}
