//! A user's own certificates: their faults, their expiry, and the change from one Secret to one for each role.

use std::net::TcpListener;
use std::sync::Arc;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use thermocline_faults::{Signal, signal};
use thermocline_proto::v1::admin_client::AdminClient;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, crypto};

use super::*;

const ROLES: [&str; 4] = ["operator", "active", "edge", "validator"];
/// The years in which the certificates of a chain expire.
const INTERMEDIATE: i32 = 2100;
const ROOT: i32 = 2150;
const LEAF: i32 = 2200;

/// An intermediate CA, as that of cert-manager's CA issuer.
struct Ca {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    root: String,
}

impl Ca {
    fn new() -> Result<Self> {
        let [root, own] = [ROOT, INTERMEDIATE].map(|year| {
            let mut parameters = CertificateParams::default();
            parameters.distinguished_name.push(DnType::CommonName, format!("CA {year}"));
            (parameters.is_ca, parameters.not_after) =
                (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(year, 1, 1));
            parameters
        });
        let (root_key, key) = (KeyPair::generate()?, KeyPair::generate()?);
        let certificate = own.signed_by(&key, &Issuer::from_params(&root, &root_key))?.pem();
        Ok(Self { issuer: Issuer::new(own, key), certificate, root: root.self_signed(&root_key)?.pem() })
    }

    /// The content of a TLS Secret.
    fn issue(&self, name: &str, edit: impl FnOnce(&mut CertificateParams)) -> Result<Value> {
        let mut leaf = CertificateParams::new(["localhost".to_owned(), name.to_owned()])?;
        (leaf.extended_key_usages, leaf.not_after) = (vec![ServerAuth, ClientAuth], date_time_ymd(LEAF, 1, 1));
        edit(&mut leaf);
        let key = KeyPair::generate()?;
        let chain = leaf.signed_by(&key, &self.issuer)?.pem() + &self.certificate;
        Ok(json!({"ca.crt": self.root, "tls.crt": chain, "tls.key": key.serialize_pem()}))
    }

    fn issue_ca_as_leaf(&self) -> Result<Value> {
        self.issue("other", |leaf| leaf.is_ca = IsCa::Ca(BasicConstraints::Unconstrained))
    }

    /// Faulty Secrets, each with the words that explain it.
    fn faults(&self) -> Result<[(Value, &'static str); 5]> {
        let mut foreign = Self::new()?.issue("other", |_| {})?;
        foreign["ca.crt"] = json!(self.root);
        Ok([
            (self.issue_ca_as_leaf()?, "is a CA certificate (CA:TRUE), which cannot identify"),
            (
                self.issue("other", |leaf| leaf.not_after = date_time_ymd(2001, 1, 1))?,
                "expired at 2001-01-01T00:00:00Z; renew",
            ),
            (
                self.issue("other", |leaf| leaf.not_before = date_time_ymd(2099, 1, 1))?,
                "not valid until 2099-01-01T00:00:00Z;",
            ),
            (
                self.issue("other", |leaf| leaf.extended_key_usages = vec![ClientAuth])?,
                "key usage \"server auth\"; issue",
            ),
            (foreign, "is not signed by a trusted CA; trust"),
        ])
    }
}

fn text<'a>(secret: &'a Value, file: &str) -> &'a [u8] {
    secret[file].as_str().unwrap_or_default().as_bytes()
}

fn write_files(cluster: &Cluster, secret: &Value) -> Result<PathBuf> {
    let directory = tempfile::tempdir_in(cluster.directory())?.keep();
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        std::fs::write(directory.join(file), text(secret, file))?;
    }
    Ok(directory)
}

/// A server that presents a certificate, and serves nothing.
#[allow(deprecated, reason = "ring is the only TLS provider in the build")]
fn present(secret: &Value) -> Result<SocketAddr> {
    let chain = CertificateDer::pem_slice_iter(text(secret, "tls.crt")).collect::<Result<_, _>>()?;
    let config = ServerConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()));
    let config = config.with_safe_default_protocol_versions()?.with_no_client_auth();
    let config = config.with_single_cert(chain, PrivateKeyDer::from_pem_slice(text(secret, "tls.key"))?)?;
    let (listener, config) = (TcpListener::bind("127.0.0.1:0")?, Arc::new(config));
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // The client ends the handshake with an alert.
            let _ =
                ServerConnection::new(Arc::clone(&config)).map(|mut connection| connection.complete_io(&mut stream));
        }
    });
    Ok(address)
}

fn thermoctl_explains(cluster: &Cluster, address: SocketAddr, options: &[&str], words: &str) -> Result<()> {
    let mut command = cluster.thermoctl(&["get", "key", "--endpoints", &format!("{address}:1")]);
    let output = command.env_remove("THERMOCLINE_SECURITY_DIR").args(options).output()?;
    let shown = String::from_utf8(output.stderr)?;
    let is_clear = shown.matches(words).count() == 1 && shown.contains("see --ca-file") && !shown.contains("local up");
    ensure!(!output.status.success() && is_clear, "expected {words:?} in: {shown}");
    Ok(())
}

fn clients_are_told_the_cause(cluster: &Cluster, ca: &Ca) -> Result<()> {
    for (secret, words) in ca.faults()? {
        let ca_file = format!("--ca-file={}", write_files(cluster, &secret)?.join("ca.crt").display());
        thermoctl_explains(cluster, present(&secret)?, &[&ca_file, "--tls-server-name=localhost"], words)?;
    }
    let (node, ca_file) = (cluster.kv(NODES[0])?, format!("--ca-file={}", cluster.ca_file().display()));
    thermoctl_explains(cluster, node, &[&ca_file, "--tls-server-name=kv"], "is not valid for the name kv, only for")?;
    thermoctl_explains(cluster, node, &[], "the cluster requires TLS")?;
    thermoctl_explains(cluster, cluster.http(NODES[0])?, &[&ca_file], "the server does not use TLS")
}

fn a_backup_is_told_the_cause(cluster: &Cluster, ca: &Ca) -> Result<()> {
    let secret = ca.issue_ca_as_leaf()?;
    let mut command = cluster.thermoctl(&["backup", "--list", "s3://bucket"]);
    command.arg(format!("--s3-endpoint=https://{}", present(&secret)?));
    command.arg("--s3-ca-file").arg(write_files(cluster, &secret)?.join("ca.crt"));
    let output = command.envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key")]).output()?;
    let shown = String::from_utf8(output.stderr)?;
    ensure!(shown.contains("the server's certificate is a CA certificate (CA:TRUE)"), "{shown}");
    Ok(())
}

/// Gives the nodes a faulty certificate behind the operator's back, with a generation that it cannot replace.
fn nodes_and_the_operator_report_a_faulty_node(cluster: &Cluster, ca: &Ca) -> Result<()> {
    let (directory, secret) = (cluster.security_directory(), ca.issue_ca_as_leaf()?);
    let supervisor = cluster.supervisor()?.context("no supervisor runs")?;
    let mut policy: Value = serde_json::from_slice(&std::fs::read(directory.join("access.json"))?)?;
    policy["generation"] = json!(u64::MAX);
    signal(supervisor, Signal::STOP)?;
    let logged = until("the nodes warn of their certificate", || {
        for file in ["tls.crt", "tls.key"] {
            std::fs::write(directory.join(file), text(&secret, file))?;
        }
        std::fs::write(directory.join("access.json"), policy.to_string())?;
        let log = std::fs::read_to_string(cluster.node_directory(NODES[0]).join("node.log"))?;
        ensure!(log.lines().any(|line| line.contains("may refuse this node's") && line.contains("CA:TRUE")), "{log}");
        Ok(())
    });
    signal(supervisor, Signal::CONT)?;
    logged?;
    // A change makes the operator connect.
    cluster.apply("StorageCluster", CLUSTER, json!({"tls": {"allowPlaintext": true}}))?;
    until_told(cluster, "Degraded", "cannot connect to main-0: the server's certificate is a CA certificate")
}

async fn both_ends_report_a_rejected_client_certificate(cluster: &Cluster, ca: &Ca) -> Result<()> {
    let credentials = certificate_in(cluster, &write_files(cluster, &ca.issue_ca_as_leaf()?)?)?;
    thermocline_harness::eventually("the client and the log name the cause", async || {
        let connected = Client::connect_with(cluster.endpoints()?, Default::default(), &credentials).await;
        let error = connected.err().context("the client is connected")?.to_string();
        ensure!(error.contains("the server rejected the client certificate, which may be a CA certificate"), "{error}");
        let log = std::fs::read_to_string(cluster.node_directory(NODES[0]).join("node.log"))?;
        ensure!(
            log.contains("the client's certificate is a CA certificate") && log.contains("the cluster requires TLS"),
            "{log}"
        );
        Ok(())
    })
    .await
}

/// Requests would also succeed without them, over gRPC.
fn until_the_nodes_have_framed_connections(cluster: &Cluster) -> Result<()> {
    until("every node has opened a framed connection", || {
        for node in NODES {
            let log = std::fs::read_to_string(cluster.node_directory(node).join("node.log"))?;
            ensure!(log.contains("opened a framed connection"), "{node}: {log}");
        }
        Ok(())
    })
}

fn until_the_metrics_cover_the_chain(cluster: &Cluster) -> Result<()> {
    until("the metrics have the expiry of each CA", || {
        for node in NODES.into_iter().chain([EDGE]) {
            for (series, year) in [
                ("thermocline_certificate_expiry_timestamp_seconds", INTERMEDIATE),
                (r#"thermocline_ca_expiry_timestamp_seconds{ca="intermediate"}"#, INTERMEDIATE),
                (r#"thermocline_ca_expiry_timestamp_seconds{ca="root"}"#, ROOT),
            ] {
                let expiry = cluster.metric(node, series)? as i64;
                ensure!(expiry == date_time_ymd(year, 1, 1).unix_timestamp(), "{series} of {node} is {expiry}");
            }
        }
        Ok(())
    })
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn certificate_errors_name_the_cause_and_the_remedy() -> Result<()> {
    let (cluster, ca) = (Cluster::start(Spec::default().paused().secured())?, Ca::new()?);
    until_the_nodes_have_framed_connections(&cluster)?;
    clients_are_told_the_cause(&cluster, &ca)?;
    a_backup_is_told_the_cause(&cluster, &ca)?;
    both_ends_report_a_rejected_client_certificate(&cluster, &ca).await?;

    let mut mismatched = ca.issue("other", |_| {})?;
    mismatched["tls.key"] = json!(KeyPair::generate()?.serialize_pem());
    cluster.apply("StorageCluster", CLUSTER, json!({"tls": {"mode": "Secret", "secretName": "own"}}))?;
    let faults =
        [(ca.issue_ca_as_leaf()?, "is a CA certificate"), (mismatched, "key does not belong to the certificate")];
    for (secret, words) in faults {
        apply_secret(&cluster, "own", &secret)?;
        until_told(&cluster, "Degraded", words)?;
    }
    nodes_and_the_operator_report_a_faulty_node(&cluster, &ca)?;
    cluster.finish()
}

#[suite::long]
#[tokio::test(flavor = "multi_thread")]
async fn one_secret_works_with_a_warning_and_loses_its_rights_to_a_secret_for_each_role() -> Result<()> {
    let (cluster, ca) = (Cluster::start(with_edge())?, Ca::new()?);
    let (node, shared) = (cluster.kv(NODES[0])?, ca.issue("other", |_| {})?);
    let (mut clients, mut pids) = (Vec::new(), Vec::new());
    for name in NODES.into_iter().chain([EDGE]) {
        clients.push(cluster.client_of(cluster.kv(name)?).await?);
        pids.push((name, cluster.pid(name)?));
    }
    under_load(clients.clone(), || {
        apply_secret(&cluster, "shared", &shared)?;
        cluster.apply("StorageCluster", CLUSTER, json!({"tls": {"mode": "Secret", "secretName": "shared"}}))?;
        until_the_metrics_cover_the_chain(&cluster)?;
        until_told(&cluster, "RolesSeparated", "SharedCertificate")
    })
    .await?;

    let old = certificate_in(&cluster, &write_files(&cluster, &shared)?)?;
    let open = connect(node, &old)?;
    assert_eq!(read_own_key(open.clone()).await, Code::Ok);
    let mut stream = AdminClient::new(open.clone()).status(v1::StatusRequest::default()).await?.into_inner();
    under_load(clients, || {
        for role in ROLES {
            apply_secret(&cluster, role, &ca.issue(&format!("{role}.role.localhost"), |_| {})?)?;
        }
        let secrets = Value::from_iter(ROLES.map(|role| (role, role)));
        cluster.apply("StorageCluster", CLUSTER, json!({"tls": {"secretName": null, "roleSecrets": secrets}}))?;
        until_told(&cluster, "RolesSeparated", "Enforced")
    })
    .await?;
    tokio::time::timeout(Duration::from_secs(60), async {
        while stream.message().await.is_ok_and(|one| one.is_some()) {}
    })
    .await?;
    assert_ne!(read_own_key(open).await, Code::Ok);
    assert_eq!(read_own_key(connect(node, &old)?).await, Code::Unauthenticated);
    for (name, pid) in pids {
        assert_eq!(cluster.pid(name)?, pid, "{name} has restarted");
        let expected = if name == EDGE { Code::PermissionDenied } else { Code::Ok };
        assert_eq!(
            read_own_key(connect(node, &certificate_in(&cluster, &mounted_by(pid)?)?)?).await,
            expected,
            "{name}"
        );
    }
    cluster.finish()
}

#[suite::slow]
#[test]
fn the_cluster_command_announces_a_host_that_the_certificate_has() -> Result<()> {
    let cluster = Cluster::start(Spec::default().single_node().secured().redis())?;
    let login =
        format!("AUTH {} {}", thermocline_harness::ADMIN, thermocline_harness::password(thermocline_harness::ADMIN));
    let announces = |server_name, host: &str| {
        let mut node = crate::redis_port::tls_named(&cluster, NODES[0], server_name)?;
        node.check(&[(&login, "OK"), ("CLUSTER SLOTS", &format!("0 16383 {host}"))])
    };
    // The generated certificate of a local cluster has the nodes' addresses. A pod's does not.
    announces("localhost", &cluster.redis(NODES[0])?.ip().to_string())?;
    apply_secret(&cluster, "own", &Ca::new()?.issue("*.cache.test", |_| {})?)?;
    cluster.apply("StorageCluster", CLUSTER, json!({"tls": {"mode": "Secret", "secretName": "own"}}))?;
    until("the node announces the client's name for it", || announces("eu.cache.test", "eu.cache.test"))?;
    cluster.finish()
}
