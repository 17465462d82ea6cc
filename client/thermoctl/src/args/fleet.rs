//! Arguments of the commands that run a fleet on this machine.

use std::{net::Ipv4Addr, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};

use crate::output::parse_time;

/// `local`
#[derive(Debug, Args)]
pub struct LocalArguments {
    /// What to do
    #[command(subcommand)]
    pub command: LocalCommand,
}

/// What to do with the local fleet.
#[derive(Debug, Subcommand)]
pub enum LocalCommand {
    /// Start a local cluster, with a supervisor that keeps its nodes running
    Up {
        /// Manifest file or directory of manifests [default: the existing cluster, or else a new one of three nodes with the
        /// Redis port]
        // The released field cannot become an `Option`. `AddedOptions::has_manifests` says whether it was given.
        #[arg(short, long, default_value = "examples/quickstart", hide_default_value = true, value_name = "DIR")]
        file: PathBuf,
        /// Run the supervisor in the foreground. Ctrl-C stops the cluster
        #[arg(long)]
        foreground: bool,
        /// Address of a new cluster's first node. The other nodes get the following addresses [default: 127.0.0.1]
        #[arg(long, value_name = "IPV4")]
        address: Option<Ipv4Addr>,
        /// How long to wait for all nodes to be ready
        #[arg(long, default_value = "120s", value_parser = parse_time, value_name = "TIME")]
        wait: Duration,
    },
    /// Stop the local cluster and keep its data
    Down {
        /// Also delete the state directory with all data. Requires --yes
        #[arg(long)]
        destroy: bool,
        /// Confirm --destroy
        #[arg(long, requires = "destroy")]
        yes: bool,
    },
    /// Show the local cluster's supervisor and nodes
    Status,
    /// Supervise the cluster in --home. `up` starts this command in the background
    #[command(hide = true)]
    Supervise,
}

/// `demo`
#[derive(Debug, Args)]
pub struct DemoArguments {
    /// Manifests of the demo cluster. The built-in manifests are used if the default directory does not exist
    #[arg(short, long, default_value = "examples/make-run", value_name = "DIR")]
    pub file: PathBuf,
    /// Data file. Each line is a record, or each paragraph if the file has blank lines [default: apt's package index, or generated data]
    #[arg(long, value_name = "FILE")]
    pub data: Option<PathBuf>,
    /// Seconds of load before a node is killed. The load continues until that node is replaced
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub seconds: u64,
    /// Random seed, to reproduce the load [default: random, and printed]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Address of the first node. The other nodes get the following addresses
    #[arg(long, default_value = "127.0.0.1", value_name = "IPV4")]
    pub address: Ipv4Addr,
    /// Stop the cluster at the end. By default it keeps running if the demo runs in a terminal
    #[arg(long)]
    pub exit: bool,
}
