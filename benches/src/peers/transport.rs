//! Bulk reads and the cost of TLS, through one Rust client on cached records.

use std::net::Ipv4Addr;

use anyhow::Context;
use tempfile::TempDir;
use thermocline_client::{Client, Credentials, Options};

use super::settings::{ADDRESSES, Part, Settings};
use crate::closed_loop::ClosedLoop;
use crate::cluster::Cluster;
use crate::fleet::{self, Fleet};
use crate::load::Bench;
use crate::records::{BATCH_KEYS, Records};
use crate::report::Report;

const MANIFESTS: &str = include_str!("../../manifests/three.yaml");
const RECORDS: u64 = 100_000;
const VALUE_BYTES: usize = 256;
const SHARDS: u8 = 8;
const CLIENTS: usize = 64;
const USER: &str = "bench";
const PASSWORD: &str = "bench";

/// The manifests with TLS, and with a user who is an admin so that it can split shards.
fn secured(manifests: &str) -> String {
    let manifests = manifests.replacen("\n  version:", "\n  tls: {}\n  auth: {required: true}\n  version:", 1);
    format!(
        "{manifests}
---
{{apiVersion: v1, kind: Secret, metadata: {{name: {USER}}}, stringData: {{password: {PASSWORD}}}}}
---
apiVersion: thermocline.dev/v1alpha1
kind: StorageUser
metadata: {{name: {USER}}}
spec: {{cluster: bench, admin: true, passwordSecretRef: {{name: {USER}}}}}
"
    )
}

/// A cluster that has the records.
struct Loaded {
    client: Client,
    records: Records,
    _fleet: Fleet,
    _directory: TempDir,
}

impl Loaded {
    async fn start(bench: &Bench, settings: &Settings, address: Ipv4Addr, has_tls: bool) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir_in(&bench.folder).context("create the data directory")?;
        let manifests = directory.path().join("cluster.yaml");
        let text = if has_tls { secured(MANIFESTS) } else { MANIFESTS.to_owned() };
        std::fs::write(&manifests, text).context("write the manifests")?;
        let fleet = fleet::launch(address, settings.thermoctl.as_deref(), &manifests, directory.path(), Vec::new())?;
        let ca = fleet.site.state().join("secrets/bench-client-ca/ca.crt");
        let credentials = if has_tls {
            Credentials::default().with_ca_file(ca).with_login(USER, PASSWORD)
        } else {
            Credentials::default()
        };
        let client = Client::connect_with(fleet.endpoints()?, Options::default(), &credentials).await?;
        let cluster = Cluster::new(client.clone());
        cluster.whole(2).await?;
        let records = Records::load(&client, RECORDS, VALUE_BYTES, bench.seed).await?;
        cluster.cut(SHARDS).await?;
        // Fills the caches.
        records
            .batch_gets(&client, ClosedLoop { clients: 2, length: settings.length(), seed: bench.seed, rate: None })
            .await?;
        Ok(Self { client, records, _fleet: fleet, _directory: directory })
    }
}

pub async fn run(bench: &Bench, report: &mut Report, settings: &Settings) -> anyhow::Result<()> {
    let load = |round| ClosedLoop {
        clients: CLIENTS,
        length: settings.length(),
        seed: bench.seed.wrapping_add(round),
        rate: None,
    };
    let rounds: Vec<ClosedLoop> = (1..=bench.rounds as u64).map(load).collect();
    let plain = Loaded::start(bench, settings, ADDRESSES[0], false).await?;
    if settings.wants(&[Part::Bulk]) {
        bulk(report, &plain, &rounds).await?;
    }
    if settings.wants(&[Part::Tls]) {
        tls(report, &Loaded::start(bench, settings, ADDRESSES[1], true).await?, &plain, &rounds).await?;
    }
    Ok(())
}

async fn bulk(
    report: &mut Report,
    Loaded { client, records, .. }: &Loaded,
    rounds: &[ClosedLoop],
) -> anyhow::Result<()> {
    let (mut latencies, mut rates, mut scans) = (Vec::new(), Vec::new(), Vec::new());
    for &load in rounds {
        latencies.push(records.batch_gets(client, ClosedLoop { clients: 1, ..load }).await?.p50_ms);
        rates.push(records.batch_gets(client, ClosedLoop { clients: 4, ..load }).await?.per_second * BATCH_KEYS as f64);
        scans.push(records.scans(client, load.length).await?);
    }
    let name = format!("BatchGet of {BATCH_KEYS} cached keys");
    report.single(&format!("{name}, one client, median"), "ms", &latencies, "aim <= 2", |ms| ms <= 2.0);
    report.single(&format!("{name}, 4 clients"), "keys/s", &rates, "aim >= 500K", |rate| rate >= 500e3);
    report.single("streaming scan, one client", "MB/s", &scans, "aim >= 1000", |rate| rate >= 1000.0);
    Ok(())
}

async fn tls(report: &mut Report, secured: &Loaded, plain: &Loaded, rounds: &[ClosedLoop]) -> anyhow::Result<()> {
    for (name, unit) in [("reads", "reads/s"), ("scan", "MB/s"), ("puts", "puts/s")] {
        let mut pairs = Vec::new();
        for &load in rounds {
            let rate = async |Loaded { client, records, .. }: &Loaded| match name {
                "reads" => Ok(records.gets(client, load).await?.per_second),
                "scan" => records.scans(client, load.length).await,
                _ => Ok(records.puts(client, load).await?.per_second),
            };
            pairs.push((rate(secured).await?, rate(plain).await?));
        }
        report
            .pair(&format!("{name} with TLS, against plaintext"), unit, &pairs, "aim >= 0.85 x", |ratio| ratio >= 0.85);
    }
    Ok(())
}
