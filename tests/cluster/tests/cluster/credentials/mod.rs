//! Passwords, certificates, and the rights of each role's certificate.

mod certificates;
mod passwords;
mod upgrade;
mod validators;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use thermocline_client::{Authenticated, Client, Credentials};
use thermocline_harness::{CLUSTER, Cluster, NODES, Spec, secret, until};
use thermocline_proto::v1::{self, kv_client::KvClient};
use tokio_util::sync::CancellationToken;
use tonic::Code;

const EDGE: &str = "edge-3";

fn with_edge() -> Spec {
    Spec::default().secured().object("StoragePool", "edge", json!({"layer": "Edge", "region": "eu", "replicas": 1}))
}

fn apply_secret(cluster: &Cluster, name: &str, data: &Value) -> Result<()> {
    cluster.apply_manifests(&secret(name, data))
}

fn secret_directory(cluster: &Cluster, suffix: &str) -> PathBuf {
    cluster.site.state().join(format!("secrets/{CLUSTER}-{suffix}"))
}

fn anonymous(cluster: &Cluster) -> Credentials {
    Credentials::default()
        .with_ca_file(secret_directory(cluster, "client-ca").join("ca.crt"))
        .with_server_name("localhost")
}

/// Credentials with a copy of the certificate that a directory has now.
fn certificate_in(cluster: &Cluster, directory: &Path) -> Result<Credentials> {
    let copy = tempfile::tempdir_in(&cluster.site.directory)?.keep();
    for file in ["tls.crt", "tls.key"] {
        std::fs::copy(directory.join(file), copy.join(file))?;
    }
    Ok(anonymous(cluster).with_certificate(copy.join("tls.crt"), copy.join("tls.key")))
}

/// The security directory on the command line of a node's process.
fn mounted_by(pid: u32) -> Result<PathBuf> {
    let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
    let quoted = arguments.split('\0').find_map(|argument| argument.strip_prefix("--set=securityDirectory="));
    Ok(serde_json::from_str(quoted.context("the node has no security directory")?)?)
}

fn connect(address: SocketAddr, credentials: &Credentials) -> Result<Authenticated> {
    let dialer = credentials.dialer(&address.to_string())?;
    Ok(dialer.authenticate(dialer.channel(format!("http://{address}").parse()?)))
}

fn code<T>(result: tonic::Result<T>) -> Code {
    result.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Reads one of the cluster's own keys, which only Active nodes and the operator may do.
async fn read_own_key(channel: Authenticated) -> Code {
    let header = Some(v1::RequestHeader { own_keys: true, ..Default::default() });
    code(KvClient::new(channel).get(v1::GetRequest { header, key: b"\xff\xffkey"[..].into(), read: None }).await)
}

/// Waits until a condition of the cluster has these words in its reason or its message.
fn until_told(cluster: &Cluster, about: &str, words: &str) -> Result<()> {
    until(&format!("{about} says {words:?}"), || {
        let condition = cluster.condition(about)?;
        ensure!(
            ["reason", "message"]
                .iter()
                .any(|field| condition[field].as_str().is_some_and(|text| text.contains(words))),
            "{condition}"
        );
        Ok(())
    })
}

/// Each client writes and reads for as long as `change` takes, and no request may fail.
async fn under_load(clients: Vec<Client>, change: impl FnOnce() -> Result<()>) -> Result<()> {
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    let load = tokio::spawn(async move {
        let mut rounds = 0_u32;
        while !stopped.is_cancelled() {
            rounds += 1;
            for (index, client) in clients.iter().enumerate() {
                let value = format!("{rounds}.{index}");
                client.put("load", value.clone()).await?;
                ensure!(client.get("load").await?.is_some_and(|record| record.value == value), "a write is missing");
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(rounds)
    });
    let changed = change();
    stop.cancel();
    changed?;
    ensure!(load.await?? > 1, "no load ran");
    Ok(())
}
