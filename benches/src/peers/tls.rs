//! The cost of TLS and authentication: a second, secured cluster against the first, in turn.

use std::net::Ipv4Addr;

use anyhow::Context;
use thermocline_client::{Client, Options};

use super::{RECORDS, Systems, VALUE_BYTES};
use crate::cluster::Cluster;
use crate::fleet::{FIRST_ADDRESS, Fleet};
use crate::records::Records;
use crate::report::Report;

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

impl Systems<'_> {
    pub(super) async fn tls(&self, report: &mut Report) -> anyhow::Result<()> {
        let directory = tempfile::tempdir_in(&self.bench.folder).context("create the data directory")?;
        let plain = std::fs::read_to_string(&self.settings.manifests).context("read the manifests")?;
        let manifests = directory.path().join("secured.yaml");
        std::fs::write(&manifests, secured(&plain)).context("write the secured manifests")?;
        let fleet = Fleet::start_at(Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + 100), &manifests, directory.path())?;
        let client = fleet.client_with(Options::default(), &fleet.trust("bench").with_login(USER, PASSWORD)).await?;
        let cluster = Cluster::new(client.clone());
        cluster.whole(2).await?;
        let records = Records::load(&client, RECORDS, VALUE_BYTES, self.bench.seed).await?;
        cluster.cut(self.settings.shards).await?;
        for (name, unit) in [("reads", "reads/s"), ("scan", "MB/s"), ("puts", "puts/s")] {
            let mut pairs = Vec::new();
            for round in 0..self.bench.rounds {
                let load = self.load(self.settings.clients, round);
                let rate = async |client: &Client| match name {
                    "reads" => {
                        // Earlier puts have emptied the row cache.
                        records.batch_gets(client, self.load(2, round)).await?;
                        Ok(records.gets(std::slice::from_ref(client), load).await?.per_second)
                    }
                    "scan" => records.scans(client, self.length()).await,
                    _ => Ok(records.puts(client, load).await?.per_second),
                };
                pairs.push((rate(&client).await?, rate(&self.client).await?));
            }
            report.pair(&format!("{name} with TLS, against plaintext"), unit, &pairs, "aim >= 0.85 x", |ratio| {
                ratio >= 0.85
            });
        }
        Ok(())
    }
}
