//! The command line of the plugin, as `--help` shows it.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use clap_complete::Shell;

use crate::exit_code::EXIT_CODE_HELP;
use crate::output::Format;

const IN_POD: &str = "\
These thermoctl commands run in one of the cluster's pods:
  kubectl thermocline heat                 show the hottest keys and ranges
  kubectl thermocline explain KEY          show which tiers hold a key, and why
  kubectl thermocline scrub                verify all SST files, and report damage
  kubectl thermocline clocks               show the nodes' clocks; also clocks reset
  kubectl thermocline authority status     show the validators; also authority get KEY and authority history KEY
  kubectl thermocline backup URL           back up to S3 with your AWS_* variables; also restore URL and verify URL
  kubectl thermocline get KEY | put KEY VALUE | del KEY | scan | tiers | shards | move | moves | bench | top | stats
  kubectl thermocline import - < FILE      and export - > FILE";

/// Inspect and manage Thermocline clusters on Kubernetes.
#[derive(Debug, Parser)]
#[command(version, after_help = format!("{IN_POD}\n\n{EXIT_CODE_HELP}"), arg_required_else_help = true)]
pub struct Arguments {
    /// Namespace of the StorageCluster [default: the namespace of the kubeconfig context]
    #[arg(short, long, global = true)]
    pub namespace: Option<String>,
    /// Name of the kubeconfig context to use
    #[arg(long, global = true)]
    pub context: Option<String>,
    /// Name of the StorageCluster, if the namespace has several
    #[arg(long, global = true, value_name = "NAME")]
    pub store: Option<String>,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// What it can do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the objects with their state, and the conditions that need attention
    Status,
    /// List the unfinished migrations, including those that await approval
    Plan,
    /// Approve a proposed migration. Requires the RBAC verb `approve` on migrations
    Approve {
        /// Name of the migration, as listed by `plan`
        migration: String,
    },
    /// Cancel a migration. A shard move is rolled back, and cannot be cancelled once the shard's members have changed
    Cancel {
        /// Name of the migration, as listed by `plan`
        migration: String,
    },
    /// Move all replicas off a node, and replace the node
    Drain {
        /// Name of the StorageNode
        node: String,
        /// Cancel the drain, if the node still exists
        #[arg(long)]
        cancel: bool,
    },
    /// Collect objects, events, logs and metrics into a support archive. It has no Secrets and no record values, but may
    /// contain record keys
    Report {
        /// The archive to write
        #[arg(default_value = "thermocline-report.tar")]
        file: PathBuf,
    },
    /// Print a shell completion script
    Completion {
        /// The shell
        shell: Shell,
    },
    /// A command of thermoctl.
    #[command(external_subcommand)]
    InPod(Vec<String>),
}
