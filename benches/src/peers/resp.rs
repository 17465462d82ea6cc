//! Thermocline's Redis port against Kvrocks. valkey-benchmark drives both.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context;
use thermocline_client::Options;

use super::kvrocks::Kvrocks;
use super::valkey::Benchmark;
use super::{RECORDS, Settings, VALUE_BYTES};
use crate::cluster::{Cluster, FIRST_SHARD};
use crate::fleet::Fleet;
use crate::load::Bench;
use crate::report::Report;

/// As in the manifests.
const PORT: u16 = 26_379;

/// Name, arguments of valkey-benchmark, goal, and the least ratio that keeps it.
const ROWS: [(&str, &str, &str, f64); 4] = [
    ("GET", "-t get", ">= 0.6 x; aim 1.2 x", 0.6),
    ("GET, pipelines of 16", "-t get -P 16", "aim 1.2 x", 1.2),
    ("synced SET", "-t set", ">= 1 x; aim 5 x", 1.0),
    ("synced INCR", "-t incr", ">= 1 x; aim 5 x", 1.0),
];

/// The records are in one shard. Its leader is the best node to connect to, and any other node forwards every command.
pub async fn run(bench: &Bench, report: &mut Report, settings: &Settings) -> anyhow::Result<()> {
    let directory = tempfile::tempdir_in(&bench.folder).context("create the data directory")?;
    let kvrocks = Kvrocks::start(&settings.programs, directory.path()).await?;
    let fleet = Fleet::start(settings.thermoctl.as_deref(), &settings.manifests, directory.path())?;
    let [leader, other] = nodes(&fleet, &settings.programs).await?;
    let records = format!("-r {RECORDS} -d {VALUE_BYTES}");
    for test in ["set", "get"] {
        leader.run(&format!("{records} -t {test} --sequential -n {RECORDS} -c 10 -P 50")).await?;
    }
    for (name, test, goal, least) in ROWS {
        let arguments = format!("{records} {test} -c {} --duration {}", settings.clients, settings.seconds);
        let (mut direct, mut forwarded) = (Vec::new(), Vec::new());
        for _ in 0..bench.rounds {
            let ours = leader.run(&arguments).await?.per_second;
            let theirs = kvrocks.benchmark.run(&arguments).await?.per_second;
            direct.push((ours, theirs));
            forwarded.push((other.run(&arguments).await?.per_second, theirs));
        }
        for (node, pairs) in [("at the leader", direct), ("forwarded", forwarded)] {
            report.pair(&format!("Redis {name}, {node}, against Kvrocks"), "commands/s", &pairs, goal, |ratio| {
                ratio >= least
            });
        }
    }
    Ok(())
}

/// The leader of the first shard, and another node.
pub(super) async fn nodes(fleet: &Fleet, programs: &Path) -> anyhow::Result<[Benchmark; 2]> {
    let client = fleet.client(Options::default()).await?;
    let cluster = Cluster::new(client.clone());
    cluster.whole(2).await?;
    let leader = cluster.led(FIRST_SHARD).await?.place;
    let at = |place: usize| {
        let kv: SocketAddr =
            client.nodes()[place % client.nodes().len()].kv.parse().context("parse a node's address")?;
        anyhow::Ok(Benchmark::new(programs, SocketAddr::new(kv.ip(), PORT)))
    };
    Ok([at(leader)?, at(leader + 1)?])
}
