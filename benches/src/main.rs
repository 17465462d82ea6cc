//! The benchmarks behind `make bench` and the `make bench-*` targets.
//!
//! Thermocline and raw RocksDB run in turn in one process on one file system, so a machine whose speed drifts drifts for
//! both; medians and the ratio pair by pair are printed, with the machine named. `etcd`, `promises` and `consensus` measure whole
//! processes.
#![allow(clippy::disallowed_methods)] // a benchmark reads the machine's clock

mod baseline;
mod batches;
mod chain;
mod closed_loop;
mod cluster;
mod cold_device;
mod consensus;
mod etcd;
mod figures;
mod fleet;
mod load;
mod machine;
mod peers;
mod profile;
mod promises;
mod reads;
mod records;
mod report;
mod seeks;
mod size;
mod stall;
mod stores;
mod stress;
mod tiers;
mod tuning;

use std::path::PathBuf;

use clap::{Parser, Subcommand};

/// Measures Thermocline's engine against raw RocksDB.
#[derive(Debug, Parser)]
struct Arguments {
    /// Where the stores are made; on the device to be measured.
    #[arg(long, global = true, default_value = "target/bench-data")]
    folder: PathBuf,
    /// How often each pair is measured; medians are printed [default: 5; for `tiers`, 1; for `tuning` and `peers`, 3].
    #[arg(long, global = true)]
    rounds: Option<usize>,
    /// The seed of keys, values and draws.
    #[arg(long, global = true, default_value_t = 42)]
    seed: u64,
    /// Also writes the results as JSON.
    #[arg(long, global = true)]
    json: Option<PathBuf>,
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Puts, reads, batches and multi-gets against plain RocksDB.
    Figures {
        /// Only these, for finding what a change does to one of them.
        #[arg(long, value_delimiter = ',')]
        only: Vec<figures::Figure>,
    },
    /// Puts while data moves to a cold device of 1 MB/s, against puts while it moves to a fast one.
    ColdDevice,
    /// What `cold-device` measures, in a process whose cold device can be slowed down.
    #[command(hide = true)]
    ColdDevicePairs,
    /// A stalled cold tier as a column family of the same database, and as a database of its own.
    StallCoupling,
    /// Writes to three nodes against three members of etcd, as processes.
    Etcd(etcd::Settings),
    /// Three nodes against one Kvrocks node on emulated devices, and the isolation of hot from cold requests.
    Peers(peers::Settings),
    /// The training load of scripts/optimize-node.
    #[command(hide = true)]
    Train,
    /// What replication promises, on processes: gaps when leaders are killed, handed over and moved, restarts, lost disks.
    Promises(promises::Settings),
    /// What replicas cost: consensus for a write, and replicas that nobody writes to.
    Consensus(consensus::Settings),
    /// Import, backup, count, repair and restore of many small records on three nodes.
    Size(size::Settings),
    /// The loads of examples/chain, once each: transfers, archiving, item lookups, state reads and block scans.
    Chain,
    /// A long load on a cluster, which fails on a wrong reply, or if memory, file descriptors or latency grow.
    Stress(stress::Settings),
    /// Tiering on emulated devices, against RocksDB on the fast device, on the slow one, and on both with `db_paths`.
    Tiers(tiers::Settings),
    /// Sweeps of compression, block cache, write buffer and background jobs on real data, with plots.
    Tuning(tuning::Settings),
    /// One job of `tiers`, in a process that runs on the emulated devices.
    #[command(hide = true)]
    TiersJob { job: String },
    /// Everything that runs in this process: not etcd, not the promises.
    All,
}

fn main() -> anyhow::Result<()> {
    let Arguments { folder, rounds, seed, json, what } = Arguments::parse();
    std::fs::create_dir_all(&folder)?;
    let default_rounds = match what {
        What::Tiers(_) => 1,
        What::Tuning(_) | What::Peers(_) => 3,
        _ => 5,
    };
    let bench = load::Bench { folder, rounds: rounds.unwrap_or(default_rounds).max(1), seed };
    match &what {
        What::ColdDevicePairs => return cold_device::print_pairs(&bench),
        What::Tiers(settings) => return tiers::run(&bench, settings, json),
        What::Train => return peers::train(&bench),
        What::Stress(settings) => return stress::run(&bench, settings),
        What::Tuning(settings) => return tuning::run(&bench, settings, json),
        What::TiersJob { job } => return tiers::child::run(job, &bench.folder),
        _ => {}
    }
    let mut report = report::Report::new(machine::Machine::read(&bench.folder), seed);
    if let What::Figures { only } = &what {
        figures::run(&bench, &mut report, only)?;
    }
    if matches!(what, What::All) {
        figures::run(&bench, &mut report, &[])?;
    }
    if matches!(what, What::ColdDevice | What::All) {
        cold_device::run(&bench, &mut report)?;
    }
    if matches!(what, What::StallCoupling | What::All) {
        stall::run(&bench, &mut report)?;
    }
    if let What::Etcd(settings) = &what {
        etcd::run(&bench, &mut report, settings)?;
    }
    // The report is printed even if requests have failed.
    let outcome = match &what {
        What::Peers(settings) => peers::run(&bench, &mut report, settings),
        What::Chain => chain::run(&bench, &mut report),
        What::Size(settings) => size::run(&bench, &mut report, settings),
        _ => Ok(()),
    };
    if let What::Promises(settings) = &what {
        promises::run(&bench, &mut report, settings)?;
    }
    if let What::Consensus(settings) = &what {
        consensus::run(&bench, &mut report, settings)?;
    }
    print!("{report}");
    if let Some(path) = json {
        std::fs::write(path, serde_json::to_vec_pretty(&report)?)?;
    }
    outcome
}
