//! The certificates that the spec asks for: from the user's Secrets, or issued by the cluster's own CA.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use thermocline_crds::v1alpha1::{RoleSecrets, Tls};
use thermocline_security::authority::{Authority, is_due};
use thermocline_security::{CA_FILE, Certificates, Files, Identity, MemberRole, TlsError};

use super::keyring::Keyring;
use crate::chain;
use crate::home::Home;

const CA_KEY_FILE: &str = "ca.key";
/// The names and the lifetime with which the stored certificates were issued.
const REQUEST_FILE: &str = "request";
/// For `kubectl port-forward`, and for commands inside a pod.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// The notice of the alert ThermoclineCertificateExpires.
const EXPIRY_NOTICE: Duration = Duration::from_hours(7 * 24);

/// Verified certificates.
pub(super) struct Issued {
    pub(super) keyring: Keyring,
    /// A certificate without a role, for as long as nodes of different roles mount one Secret.
    pub(super) shared: Option<Certificates>,
    /// A problem that does not prevent their use.
    pub(super) warning: Option<String>,
}

/// The inner error is for the user.
pub(super) async fn certificates<H: Home>(
    home: &H,
    cluster: &str,
    tls: &Tls,
    addresses: &[IpAddr],
    now: Duration,
) -> Result<Result<Issued, String>, H::Error> {
    let mut names = home.dns_names();
    let member_name = names.first().cloned().unwrap_or_default();
    if let Some(secrets) = &tls.role_secrets {
        let mut files = BTreeMap::new();
        for role in MemberRole::ALL {
            files.extend(home.secret(secret_of(secrets, role)).await?.map(|content| (role, content)));
        }
        return Ok(of_role_secrets(secrets, &files, &member_name, now));
    }
    if let Some(secret) = &tls.secret_name {
        let shared = of_secret(secret, home.secret(secret).await?.as_ref(), Identity::Shared, &member_name, now);
        return Ok(shared.map(|shared| Issued { keyring: Keyring::shared(&shared), shared: None, warning: None }));
    }
    names.extend(LOOPBACK_NAMES.map(String::from));
    names.extend(tls.extra_names.iter().cloned().chain(addresses.iter().map(IpAddr::to_string)));
    names.sort();
    names.dedup();
    let secret = format!("{cluster}-issuer");
    let mut files = home.secret(&secret).await?.unwrap_or_default();
    let renewed = tls.lifetime().map_err(|error| error.to_string()).and_then(|lifetime| {
        renew(&files, &names, &member_name, lifetime, now).map_err(|error| unusable(&secret, &chain(&error)))
    });
    match renewed {
        Ok(Some(renewed)) => {
            home.write_secret(&secret, &renewed).await?;
            files = renewed;
        }
        Ok(None) => {}
        Err(problem) => return Ok(Err(problem)),
    }
    Ok(of_issuer(&secret, &files, &member_name, now))
}

fn secret_of(secrets: &RoleSecrets, role: MemberRole) -> &str {
    match role {
        MemberRole::Operator => &secrets.operator,
        MemberRole::Active => &secrets.active,
        MemberRole::Edge => &secrets.edge,
        MemberRole::Validator => &secrets.validator,
    }
}

fn unusable(secret: &str, cause: &str) -> String {
    format!("cannot use Secret {secret} for TLS: {cause}")
}

fn of_secret(
    secret: &str,
    files: Option<&Files>,
    identity: Identity,
    member_name: &str,
    now: Duration,
) -> Result<Certificates, String> {
    let files = files.ok_or_else(|| unusable(secret, "it does not exist"))?;
    let certificates = Certificates::from_files(files).map_err(|error| unusable(secret, &chain(&error)))?;
    check(&certificates, identity, member_name, now).map_err(|cause| unusable(secret, &cause))?;
    Ok(certificates)
}

fn check(certificates: &Certificates, identity: Identity, member_name: &str, now: Duration) -> Result<(), String> {
    certificates.verify(member_name, now).map_err(|error| chain(&error))?;
    match identity {
        _ if certificates.identity(member_name) == Some(identity) => Ok(()),
        Identity::Role(role) => Err(format!(
            "the certificate must have the DNS name {}, and the name of no other role",
            role.dns_name(member_name)
        )),
        Identity::Shared => Err("the certificate is limited to a role; name it in spec.tls.roleSecrets".to_owned()),
    }
}

fn of_role_secrets(
    secrets: &RoleSecrets,
    files: &BTreeMap<MemberRole, Files>,
    member_name: &str,
    now: Duration,
) -> Result<Issued, String> {
    let own = Keyring::try_new(|role| {
        of_secret(secret_of(secrets, role), files.get(&role), Identity::Role(role), member_name, now)
    })?;
    for role in MemberRole::ALL {
        // Certificates are public, so the holder of the key could present the other one.
        if let Some(other) =
            MemberRole::ALL.into_iter().find(|other| *other < role && own.of(*other).key == own.of(role).key)
        {
            let cause =
                format!("it has the private key of Secret {}; give each role its own key", secret_of(secrets, other));
            return Err(unusable(secret_of(secrets, role), &cause));
        }
    }
    let keyring = MemberRole::ALL.into_iter().fold(own.clone(), |all, role| all.also_trusting(own.of(role)));
    let warning = expiry_warning(&secrets.operator, keyring.of(MemberRole::Operator), now);
    Ok(Issued { keyring, shared: None, warning })
}

/// No node has the operator's certificate, so no metric covers it. A short-lived one is renewed before its last sixth.
fn expiry_warning(secret: &str, certificates: &Certificates, now: Duration) -> Option<String> {
    let validity = certificates.validity().ok()?;
    let (expiry, notice) =
        (validity.earliest_expiry(), EXPIRY_NOTICE.min(validity.leaf.saturating_sub(validity.start) / 6));
    let at = Timestamp::from_second(expiry.as_secs().try_into().ok()?).ok()?;
    (expiry < now + notice)
        .then(|| format!("the operator's certificate or a CA in its chain expires at {at}; renew Secret {secret}"))
}

fn of_issuer(secret: &str, files: &Files, member_name: &str, now: Duration) -> Result<Issued, String> {
    let shared = of_secret(secret, Some(files), Identity::Shared, member_name, now)?;
    let keyring = Keyring::from_files(files).map_err(|error| unusable(secret, &chain(&error)))?;
    for role in MemberRole::ALL {
        check(keyring.of(role), Identity::Role(role), member_name, now).map_err(|cause| unusable(secret, &cause))?;
    }
    Ok(Issued { keyring, shared: Some(shared), warning: None })
}

/// The new content of the issuer Secret, or `None` if the stored certificates are still good.
///
/// Every role gets all `names`, because clients of edges and validators may expect any name of the cluster.
fn renew(
    stored: &Files,
    names: &[String],
    member_name: &str,
    lifetime: Duration,
    now: Duration,
) -> Result<Option<Files>, TlsError> {
    let text = |name: &str| stored.get(name).map(|content| String::from_utf8_lossy(content));
    let request = format!("{}s {}", lifetime.as_secs(), names.join(" "));
    let expiry = Certificates::from_files(stored).ok().and_then(|certificates| certificates.expiry().ok());
    let is_complete = text(REQUEST_FILE).as_deref() == Some(&request) && Keyring::from_files(stored).is_ok();
    if is_complete && expiry.is_some_and(|expiry| !is_due(expiry, lifetime, now)) {
        return Ok(None);
    }
    let authority = match (text(CA_FILE), text(CA_KEY_FILE)) {
        (Some(certificate), Some(key)) => Authority::load(&certificate, &key, now)?,
        _ => Authority::generate(now)?,
    };
    let is_of_role =
        |name: &String| MemberRole::ALL.iter().any(|role| name.eq_ignore_ascii_case(&role.dns_name(member_name)));
    let common = Vec::from_iter(names.iter().filter(|name| !is_of_role(name)).cloned());
    let issue =
        |role: MemberRole| authority.issue(&[common.as_slice(), &[role.dns_name(member_name)]].concat(), now, lifetime);
    let mut files = Keyring::try_new(issue)?.to_files();
    files.append(&mut authority.issue(&common, now, lifetime)?.to_files());
    files.insert(CA_KEY_FILE.to_owned(), authority.key().into_bytes());
    files.insert(REQUEST_FILE.to_owned(), request.into_bytes());
    Ok(Some(files))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIFETIME: Duration = Duration::from_hours(90);

    fn at(hours: u64) -> Duration {
        Duration::from_hours(500_000 + hours)
    }

    fn renewed(stored: &Files, name: &str, now: Duration) -> Option<Files> {
        renew(stored, &[name.to_owned(), format!("active.role.{name}")], name, LIFETIME, now).unwrap()
    }

    #[test]
    fn a_certificate_is_renewed_by_the_same_ca_after_two_thirds_or_for_other_names() {
        let first = renewed(&Files::new(), "demo", at(0)).unwrap();
        assert_eq!(renewed(&first, "demo", at(59)), None);
        for (name, now) in [("demo", at(61)), ("other", at(1))] {
            let second = renewed(&first, name, now).unwrap();
            assert_eq!(second[CA_FILE], first[CA_FILE]);
            assert!(of_issuer("issuer", &second, name, at(91)).unwrap().keyring.has_all_roles(name));
        }
    }

    #[test]
    fn the_ca_of_a_release_without_roles_issues_them() {
        let mut released = renewed(&Files::new(), "demo", at(0)).unwrap();
        released.retain(|name, _| ["ca.crt", "ca.key", "tls.crt", "tls.key", REQUEST_FILE].contains(&name.as_str()));
        let issued = of_issuer("issuer", &renewed(&released, "demo", at(1)).unwrap(), "demo", at(1)).unwrap();
        assert_eq!(issued.keyring.ca().as_bytes(), released[CA_FILE]);
    }

    #[test]
    fn a_secret_of_a_role_has_exactly_that_role_and_may_have_its_own_ca() {
        let secrets = serde_json::json!({"operator": "o", "active": "a", "edge": "e", "validator": "v"});
        let secrets: RoleSecrets = serde_json::from_value(secrets).unwrap();
        let issue = |role: MemberRole| {
            let names = ["demo".to_owned(), role.dns_name("demo")];
            (role, Authority::generate(at(0)).unwrap().issue(&names, at(0), LIFETIME).unwrap().to_files())
        };
        let mut files = BTreeMap::from(MemberRole::ALL.map(issue));
        let issued = of_role_secrets(&secrets, &files, "demo", at(61)).unwrap();
        assert_eq!((issued.keyring.of(MemberRole::Edge).authorities().count(), issued.warning), (4, None));
        assert!(
            of_role_secrets(&secrets, &files, "demo", at(80)).unwrap().warning.unwrap().ends_with("renew Secret o")
        );
        let as_shared = of_secret("a", files.get(&MemberRole::Active), Identity::Shared, "demo", at(1));
        assert!(as_shared.unwrap_err().contains("roleSecrets"));

        files.insert(MemberRole::Validator, files[&MemberRole::Active].clone());
        let problem = of_role_secrets(&secrets, &files, "demo", at(1)).err().unwrap();
        assert!(problem.contains("Secret v") && problem.contains("DNS name validator.role.demo"), "{problem}");
    }
}
