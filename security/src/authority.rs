//! The certificate authority behind `tls.mode: Generated`. Times are Unix times.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};

use crate::certificates::expiry;
use crate::{Certificates, TlsError};

const CA_LIFETIME: Duration = Duration::from_hours(10 * 365 * 24);
/// Certificates are backdated for hosts whose clocks are behind.
const CLOCK_SKEW: Duration = Duration::from_hours(1);

/// A self-signed CA with an ECDSA P-256 key.
pub struct Authority {
    certificate: String,
    key: KeyPair,
}

/// Whether less than a third of a certificate's lifetime is left.
#[must_use]
pub fn is_due(expiry: Duration, lifetime: Duration, now: Duration) -> bool {
    expiry.saturating_sub(now) < lifetime / 3
}

impl Authority {
    /// A CA with a new key.
    pub fn generate(now: Duration) -> Result<Self, TlsError> {
        Self::self_signed(KeyPair::generate()?, now)
    }

    /// Loads a CA, and renews its certificate if that is due. The key stays, so clients can keep the earlier certificate.
    pub fn load(certificate: &str, key: &str, now: Duration) -> Result<Self, TlsError> {
        let key = KeyPair::from_pem(key).map_err(|_| TlsError::Pem("CA key"))?;
        if is_due(expiry(certificate)?, CA_LIFETIME, now) {
            return Self::self_signed(key, now);
        }
        Ok(Self { certificate: certificate.to_owned(), key })
    }

    fn self_signed(key: KeyPair, now: Duration) -> Result<Self, TlsError> {
        Ok(Self { certificate: ca_parameters(now).self_signed(&key)?.pem(), key })
    }

    /// The CA certificate in PEM.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The private key in PEM.
    #[must_use]
    pub fn key(&self) -> String {
        self.key.serialize_pem()
    }

    /// Issues a server and client certificate with a new key, for DNS names and IP addresses.
    pub fn issue(&self, names: &[String], now: Duration, lifetime: Duration) -> Result<Certificates, TlsError> {
        let mut leaf = parameters("Thermocline node", now, lifetime);
        leaf.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        leaf.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let chain = leaf.signed_by(&key, &Issuer::new(ca_parameters(now), &self.key))?.pem();
        Ok(Certificates { ca: self.certificate.clone(), chain, key: key.serialize_pem() })
    }
}

fn ca_parameters(now: Duration) -> CertificateParams {
    let mut ca = parameters("Thermocline CA", now, CA_LIFETIME);
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    ca
}

fn parameters(common_name: &str, now: Duration, lifetime: Duration) -> CertificateParams {
    let (mut parameters, now) = (CertificateParams::default(), rcgen::date_time_ymd(1970, 1, 1) + now);
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    (parameters.not_before, parameters.not_after) = (now - CLOCK_SKEW, now + lifetime.min(CA_LIFETIME));
    parameters
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const DAY: Duration = Duration::from_hours(24);

    fn issue(authority: &Authority, now: Duration) -> Certificates {
        authority.issue(&["demo.svc".to_owned(), "*.data.svc".to_owned()], now, DAY).unwrap()
    }

    #[test]
    fn a_certificate_is_valid_only_for_its_names_lifetime_key_and_ca() {
        let [ours, foreign] = [(); 2].map(|()| issue(&Authority::generate(NOW).unwrap(), NOW));
        assert_eq!(ours.expiry().unwrap(), NOW + DAY);
        assert_eq!(
            ["demo.svc", "demo.data.svc", "other.svc"].map(|name| ours.verify(name, NOW).is_ok()),
            [true, false, false]
        );
        assert!(ours.verify("demo.svc", NOW + 2 * DAY).is_err());
        assert!(ours.trusting(&foreign.ca).verify("demo.svc", NOW).is_err());
        assert!(Certificates { key: foreign.key, ..ours }.verify("demo.svc", NOW).is_err());
    }

    #[test]
    fn clients_of_the_old_ca_certificate_accept_what_the_renewed_ca_issues() {
        let (old, later) = (Authority::generate(NOW).unwrap(), NOW + CA_LIFETIME * 3 / 4);
        assert_eq!(Authority::load(old.certificate(), &old.key(), NOW + DAY).unwrap().certificate, old.certificate);
        let renewed = Authority::load(old.certificate(), &old.key(), later).unwrap();
        assert_ne!(renewed.certificate, old.certificate);
        issue(&renewed, later).trusting(old.certificate()).verify("demo.svc", later).unwrap();
    }
}
