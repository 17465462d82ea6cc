//! The certificate that the spec asks for: from the user's Secret, or issued by the cluster's own CA.

use std::net::IpAddr;
use std::time::Duration;

use thermocline_crds::v1alpha1::Tls;
use thermocline_security::authority::{Authority, is_due};
use thermocline_security::{BundleError, CA_FILE, Certificates, Files, TlsError};

use crate::chain;
use crate::home::Home;

const CA_KEY_FILE: &str = "ca.key";
/// The names and the lifetime with which the stored certificate was issued.
const REQUEST_FILE: &str = "request";
/// For `kubectl port-forward`, and for commands inside a pod.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The inner error is for the user.
pub(super) async fn certificates<H: Home>(
    home: &H,
    cluster: &str,
    tls: &Tls,
    addresses: &[IpAddr],
    now: Duration,
) -> Result<Result<Certificates, String>, H::Error> {
    let mut names = home.dns_names();
    let member_name = names.first().cloned().unwrap_or_default();
    let secret = tls.secret_name.clone().unwrap_or_else(|| format!("{cluster}-issuer"));
    let unusable = |cause: String| format!("cannot use Secret {secret} for TLS: {cause}");
    let mut files = home.secret(&secret).await?;
    if tls.secret_name.is_none() {
        names.extend(LOOPBACK_NAMES.map(String::from));
        names.extend(tls.extra_names.iter().cloned().chain(addresses.iter().map(IpAddr::to_string)));
        names.sort();
        names.dedup();
        let renewed = tls.lifetime().map_err(|error| error.to_string()).and_then(|lifetime| {
            renew(&files.clone().unwrap_or_default(), &names, lifetime, now).map_err(|error| unusable(chain(&error)))
        });
        match renewed {
            Ok(Some(renewed)) => home.write_secret(&secret, files.insert(renewed)).await?,
            Ok(None) => {}
            Err(problem) => return Ok(Err(problem)),
        }
    }
    let Some(files) = files else { return Ok(Err(unusable("it does not exist".to_owned()))) };
    Ok(verified(&files, &member_name, now).map_err(|error| unusable(chain(&error))))
}

fn verified(files: &Files, member_name: &str, now: Duration) -> Result<Certificates, BundleError> {
    let certificates = Certificates::from_files(files)?;
    certificates.verify(member_name, now)?;
    Ok(certificates)
}

/// The new content of the issuer Secret, or `None` if the stored certificate is still good.
fn renew(stored: &Files, names: &[String], lifetime: Duration, now: Duration) -> Result<Option<Files>, TlsError> {
    let text = |name: &str| stored.get(name).map(|content| String::from_utf8_lossy(content));
    let request = format!("{}s {}", lifetime.as_secs(), names.join(" "));
    let expiry = Certificates::from_files(stored).ok().and_then(|certificates| certificates.expiry().ok());
    if text(REQUEST_FILE).as_deref() == Some(&request) && expiry.is_some_and(|expiry| !is_due(expiry, lifetime, now)) {
        return Ok(None);
    }
    let authority = match (text(CA_FILE), text(CA_KEY_FILE)) {
        (Some(certificate), Some(key)) => Authority::load(&certificate, &key, now)?,
        _ => Authority::generate(now)?,
    };
    let mut files = authority.issue(names, now, lifetime)?.to_files();
    files.insert(CA_KEY_FILE.to_owned(), authority.key().into_bytes());
    files.insert(REQUEST_FILE.to_owned(), request.into_bytes());
    Ok(Some(files))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_by_the_same_ca_after_two_thirds_or_for_other_names() {
        let at = |hours: u64| Duration::from_hours(500_000 + hours);
        let renewed =
            |stored: &Files, name: &str, now| renew(stored, &[name.to_owned()], Duration::from_hours(90), now).unwrap();
        let first = renewed(&Files::new(), "demo", at(0)).unwrap();
        assert_eq!(renewed(&first, "demo", at(59)), None);
        for (name, now) in [("demo", at(61)), ("other", at(1))] {
            let second = renewed(&first, name, now).unwrap();
            assert_eq!(second[CA_FILE], first[CA_FILE]);
            verified(&second, name, at(91)).unwrap();
        }
    }
}
