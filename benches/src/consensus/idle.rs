//! Replicas that nobody writes to, on three nodes as processes: what many shards take more than one.

use std::time::Duration;

use anyhow::Context;
use thermocline_client::Options;

use super::{Settings, Used};
use crate::cluster::Cluster;
use crate::fleet::{self, Fleet};
use crate::load::Bench;
use crate::report::Report;

/// For what a cut leaves to be done.
const SETTLES: Duration = Duration::from_secs(10);

/// Measures what a replica takes that has nothing to do.
pub async fn measure(bench: &Bench, report: &mut Report, settings: &Settings, length: Duration) -> anyhow::Result<()> {
    let folder = tempfile::tempdir_in(&bench.folder).context("make a folder for the nodes")?;
    let fleet = fleet::start(settings.thermoctl.as_deref(), &settings.manifests, folder.path())?;
    let cluster = Cluster::new(fleet.client_with(Options::default()).await?);
    cluster.whole(2).await?;
    let few = used(&fleet, length).await?;
    cluster.cut(settings.shards).await?;
    let many = used(&fleet, length).await?;
    let replicas = f64::from(settings.shards - 1) * 3.0;
    let shards = settings.shards;
    let name = format!("memory of a replica that nobody writes to, {shards} shards on three nodes");
    report.single(&name, "KiB", &[(many.bytes - few.bytes) / replicas / 1024.0], "<= 300 KiB", |kib| kib <= 300.0);
    let a_second = (many.micros - few.micros) / replicas / length.as_secs_f64();
    report.single("its processor time", "us/s", &[a_second], "<= 150 us/s", |micros| micros <= 150.0);
    Ok(())
}

/// The memory of all nodes, and their processor time within a time.
async fn used(fleet: &Fleet, length: Duration) -> anyhow::Result<Used> {
    tokio::time::sleep(SETTLES).await;
    let now = || {
        let processes = fleet.processes()?;
        processes.values().try_fold(Used { micros: 0.0, bytes: 0.0 }, |sum, process| {
            let Used { micros, bytes } = Used::by(&process.to_string())?;
            anyhow::Ok(Used { micros: sum.micros + micros, bytes: sum.bytes + bytes })
        })
    };
    let before = now()?;
    tokio::time::sleep(length).await;
    let after = now()?;
    Ok(Used { micros: after.micros - before.micros, ..after })
}
