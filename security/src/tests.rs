//! Faulty certificates, as files and in handshakes over loopback.

use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::UnixTime;

use crate::{AccessPolicy, Bundle, Certificates, Dialer, HandshakeError, MemberRole};

/// A CA, with the certificates from it up to its root.
struct Ca {
    issuer: Issuer<'static, KeyPair>,
    intermediates: String,
    root: String,
}

fn ca_parameters(name: &str, until: i32) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.not_after = rcgen::date_time_ymd(until, 1, 1);
    parameters
}

impl Ca {
    fn root(until: i32) -> Self {
        let (parameters, key) = (ca_parameters("root", until), KeyPair::generate().unwrap());
        let root = parameters.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(parameters, key), intermediates: String::new(), root }
    }

    fn intermediate(&self, until: i32) -> Self {
        let (mut parameters, key) = (ca_parameters("intermediate", until), KeyPair::generate().unwrap());
        parameters.use_authority_key_identifier_extension = true;
        let intermediates = parameters.signed_by(&key, &self.issuer).unwrap().pem();
        Self { issuer: Issuer::new(parameters, key), intermediates, root: self.root.clone() }
    }

    fn issue(&self, names: &[&str], edit: impl FnOnce(&mut CertificateParams)) -> Certificates {
        let mut leaf = CertificateParams::new(Vec::from_iter(names.iter().map(ToString::to_string))).unwrap();
        leaf.extended_key_usages = vec![ServerAuth, ClientAuth];
        leaf.use_authority_key_identifier_extension = true;
        leaf.not_after = rcgen::date_time_ymd(2200, 1, 1);
        edit(&mut leaf);
        let key = KeyPair::generate().unwrap();
        let chain = leaf.signed_by(&key, &self.issuer).unwrap().pem() + &self.intermediates;
        Certificates { ca: self.root.clone(), chain, key: key.serialize_pem() }
    }

    fn valid(&self) -> Certificates {
        self.issue(&["demo"], |_| {})
    }

    /// Faulty certificates, each with what its verifier says, and what its owner hears from the verifier.
    fn faults(&self) -> [(Certificates, &'static str, &'static str); 6] {
        let year = |year| rcgen::date_time_ymd(year, 1, 1);
        let with = |edit: &dyn Fn(&mut CertificateParams)| self.issue(&["demo"], edit);
        [
            (with(&|leaf| leaf.not_after = year(2001)), "expired at 2001-01-01T00:00:00Z; renew it", "has expired"),
            (self.intermediate(2002).valid(), "a CA in its chain expired at 2002-01-01", "has expired"),
            (
                with(&|leaf| leaf.not_before = year(2199)),
                "not valid until 2199-01-01T00:00:00Z; correct",
                "not valid yet",
            ),
            (
                Self::root(2200).valid().trusting(&self.root),
                "is not signed by a trusted CA; trust",
                "not signed by a CA",
            ),
            (
                with(&|leaf| leaf.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
                "is a CA certificate (CA:TRUE)",
                "CA:FALSE",
            ),
            (
                with(&|leaf| leaf.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::CodeSigning]),
                "lacks the extended key usage",
                "lacks an extended key usage",
            ),
        ]
    }
}

fn member(certificates: Certificates, require_roles: bool) -> Dialer {
    let policy = AccessPolicy { member_name: "demo".to_owned(), require_roles, ..AccessPolicy::default() };
    let dialer = Dialer::default();
    dialer.set_tls(Some(Bundle::new(certificates, policy).client().unwrap()));
    dialer
}

/// The errors of the client and of the server, which are empty after a success. Without certificates, the server uses plaintext.
async fn handshake(dialer: &Dialer, server: Option<&Certificates>) -> [String; 2] {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (mut accepted, _) = listener.accept().await.unwrap();
    let serve = async {
        let Some(server) = server else { return accepted.write_all(b"\0\0\0\x04\0\0\0\0\0").await };
        let mut stream = TlsAcceptor::from(server.server(true).unwrap()).accept(&mut accepted).await?;
        stream.write_all(b"greeting").await
    };
    let (client, server) = tokio::join!(dialer.handshake(dialer.current_tls().await.unwrap(), client), serve);
    [client.err(), server.err().map(|error| HandshakeError::of_server(&error))]
        .map(|error| error.map(|error| error.to_string()).unwrap_or_default())
}

#[track_caller]
fn assert_explains(message: &str, expected: &str) {
    assert!(
        message.contains(expected) && message.contains("; ") && !message.contains("Error"),
        "{expected}: {message}"
    );
}

#[test]
fn unusable_files_are_explained() {
    let (ca, now) = (Ca::root(2200), Duration::from_secs(UnixTime::now().as_secs()));
    let files = ca.faults().into_iter().map(|(certificates, expected, _)| (certificates, expected)).chain([
        (Certificates { key: ca.valid().key, ..ca.valid() }, "the private key does not belong to the certificate"),
        (ca.issue(&["demo"], |leaf| leaf.extended_key_usages = vec![ServerAuth]), "usage \"client auth\""),
        (ca.issue(&["demo"], |leaf| leaf.extended_key_usages = vec![ClientAuth]), "usage \"server auth\""),
        (ca.issue(&["other"], |_| {}), "lacks the DNS name demo"),
    ]);
    for (certificates, expected) in files {
        let error = certificates.verify("demo", now).unwrap_err();
        assert_explains(&error.to_string(), expected);
        assert!(std::error::Error::source(&error).is_none(), "{error:?}");
    }
}

#[tokio::test]
async fn both_ends_explain_a_faulty_certificate_of_either_end() {
    let ca = Ca::root(2200);
    let (valid, dialer) = (ca.valid(), member(ca.valid(), false));
    assert_eq!(handshake(&dialer, Some(&valid)).await, ["", ""]);
    for (faulty, by_verifier, by_owner) in ca.faults() {
        let [client, server] = handshake(&dialer, Some(&faulty)).await;
        assert_explains(&client, by_verifier);
        assert_explains(&server, by_owner);
        let [client, server] = handshake(&member(faulty, false), Some(&valid)).await;
        assert_explains(&client, by_owner);
        assert_explains(&server, by_verifier);
    }
    let [client, server] = handshake(&dialer, Some(&ca.issue(&["other", "10.0.0.1"], |_| {}))).await;
    assert_explains(&client, "is not valid for the name demo, only for other, 10.0.0.1;");
    assert_explains(&server, "for its names");
    assert_explains(&handshake(&dialer, None).await[0], "the server does not use TLS");
}

#[tokio::test]
async fn a_member_connects_only_to_the_role_that_it_expects() {
    let ca = Ca::root(2200);
    for (server, require_roles, refusal) in [
        ("active.role.demo", true, None),
        ("demo", false, None),
        ("demo", true, Some("has no role")),
        ("validator.role.demo", false, Some("has the role validator, but the role active is expected")),
    ] {
        let dialer = member(ca.valid(), require_roles).expecting(&[MemberRole::Active]);
        let [error, _] = handshake(&dialer, Some(&ca.issue(&["demo", server], |_| {}))).await;
        match refusal {
            Some(refusal) => assert_explains(&error, refusal),
            None => assert_eq!(error, ""),
        }
    }
}

#[test]
fn the_expiry_covers_the_path_to_the_root_and_no_other_ca() {
    let year = |year| Duration::from_secs(rcgen::date_time_ymd(year, 1, 1).unix_timestamp().unsigned_abs());
    for (root, intermediate, earliest) in [(2300, 2250, 2200), (2300, 2100, 2100), (2050, 2100, 2050)] {
        let certificates = Ca::root(root).intermediate(intermediate).valid();
        // These have the same name as the root.
        let trusted = [Ca::root(2001).root, certificates.ca.clone(), Ca::root(2400).root].concat();
        let validity = certificates.trusting(&trusted).validity().unwrap();
        assert_eq!(validity.earliest_expiry(), year(earliest));
        assert_eq!((validity.intermediate, validity.root), (Some(year(intermediate)), Some(year(root))));
    }
    let direct = Ca::root(2100).valid().validity().unwrap();
    assert_eq!((direct.intermediate, direct.root), (None, Some(year(2100))));
}
