//! Three nodes of Thermocline against three members of etcd: the same writes, from as many clients, over as many
//! connections, each acknowledged after an fsync, on one file system, in turn.
//!
//! What is compared is said in [`COMPARED`].

mod api;
mod load;
mod members;
mod nodes;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use thermocline_client::Options;

use crate::closed_loop::ClosedLoop;
use crate::cluster::Cluster;
use crate::fleet;
use crate::load::Bench;
use crate::profile::sampled;
use crate::report::Report;
use load::Load;
use members::Members;
use nodes::Thermocline;

/// What a reader must know before the figures.
const COMPARED: &str =
    "Both get one gRPC call for each write at the leader, and answer when two of three have synced it.";
/// Bytes of a value.
const VALUE_BYTES: usize = 256;

/// How the two are started and driven.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// etcd's program.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// The command line of Thermocline, with the node's program beside it; by default the one beside this program.
    #[arg(long)]
    thermoctl: Option<PathBuf>,
    /// The manifests of Thermocline's three nodes.
    #[arg(long, default_value = "benches/manifests/etcd.yaml")]
    manifests: PathBuf,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// How many clients call at once; each number is measured.
    #[arg(long, value_delimiter = ',', default_values_t = [64, 256])]
    clients: Vec<usize>,
    /// Keys of one transaction, 1 for single puts; each number is measured. More than 128 are refused by etcd.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 100], value_parser = clap::value_parser!(u8).range(1..=128))]
    keys: Vec<u8>,
    /// Shards that the users' keys are cut into: each has a log of its own, over one writer to disk a node. etcd has one group.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64))]
    shards: u8,
    /// Where samples of all processors go while Thermocline is measured, the last load's; `scripts/profile` reads them.
    /// Needs perf.
    #[arg(long)]
    profile: Option<PathBuf>,
}

/// Starts both, measures them in turn and adds the figures.
pub fn run(bench: &Bench, report: &mut Report, settings: &Settings) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("start the runtime of the clients")?;
    runtime.block_on(measure(bench, report, settings))
}

async fn measure(bench: &Bench, report: &mut Report, settings: &Settings) -> anyhow::Result<()> {
    let folder = tempfile::tempdir_in(&bench.folder).context("make a folder for the data of both")?;
    let members = Members::start(&settings.etcd, folder.path()).await?;
    let fleet = fleet::start(settings.thermoctl.as_deref(), &settings.manifests, folder.path())?;
    let cluster = Cluster::new(fleet.client_with(Options::default()).await?);
    cluster.whole(2).await?;
    cluster.cut(settings.shards).await?;
    let etcd = Arc::new(members.client().await?);
    let ours = Arc::new(Thermocline::of(&fleet).await?);
    eprintln!("{COMPARED} etcd {}.", members.version());
    let length = Duration::from_secs(settings.seconds.max(1));
    for &clients in &settings.clients {
        for batch in settings.keys.iter().map(|keys| usize::from(*keys)) {
            let mut pairs = Vec::new();
            for round in 0..bench.rounds {
                let load = ClosedLoop { clients, length, seed: bench.seed.wrapping_add(round as u64), rate: None };
                let load = Load { load, batch, bytes: VALUE_BYTES };
                // Who begins alternates: the one that comes second finds the device as the first one left it.
                pairs.push(if round % 2 == 0 {
                    let ours = match &settings.profile {
                        Some(file) => sampled(file, length, load.keys_per_second(&ours)).await?,
                        None => load.keys_per_second(&ours).await?,
                    };
                    (ours, load.keys_per_second(&etcd).await?)
                } else {
                    let etcd = load.keys_per_second(&etcd).await?;
                    (load.keys_per_second(&ours).await?, etcd)
                });
            }
            let (what, goal, least) = if batch == 1 {
                ("single puts".to_owned(), ">= 3 x etcd", 3.0)
            } else {
                (format!("transactions of {batch}"), ">= 10 x etcd", 10.0)
            };
            let name = format!(
                "{what}, {VALUE_BYTES} B, {clients} clients, synced by two of three, shards: {}",
                settings.shards
            );
            report.pair(&name, "keys/s", &pairs, goal, |ratio| ratio >= least);
        }
    }
    Ok(())
}
