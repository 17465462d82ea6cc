//! The complete command line: the commands of [`args::Command`], and those that are not part of the library's API.
//!
//! [`args::Command`] is public and exhaustive, so a new variant would break programs that match on it. A new command becomes a
//! variant of [`AnyCommand`] instead.

mod authority;
mod backup;
mod clocks;
mod expire;
mod recover;
mod scrub;
mod slow;
mod watch;

use clap::{Args, Parser, Subcommand};

pub use self::authority::{AuthorityArguments, AuthorityCommand, CellRestoreArguments, HeightScan, VersionedKey};
pub use self::backup::{BackupArguments, RepositoryArguments, RestoreArguments, VerifyArguments};
pub use self::clocks::{ClocksArguments, ClocksCommand, ResetArguments};
pub use self::expire::ExpireArguments;
pub use self::recover::RecoverArguments;
pub use self::scrub::ScrubArguments;
pub use self::slow::SlowArguments;
pub use self::watch::WatchArguments;
use crate::{args, context::ClientOptions, exit_code::EXIT_CODE_HELP};

/// Read, write and inspect a Thermocline cluster, or run one on this host.
#[derive(Debug, Parser)]
#[command(
    name = "thermoctl",
    version,
    after_help = EXIT_CODE_HELP,
    propagate_version = true,
    arg_required_else_help = true
)]
pub struct Cli {
    #[command(flatten)]
    pub global: args::Global,
    #[command(flatten)]
    pub client: ClientOptions,
    #[command(subcommand)]
    pub command: AnyCommand,
}

#[derive(Debug, Subcommand)]
pub enum AnyCommand {
    #[command(flatten)]
    Base(Box<args::Command>),
    /// Show each node's engine statistics: operations, traffic, caches, SST files, flushes and compactions
    Stats(StatsArguments),
    /// Show the slow requests of all nodes, and where they waited
    Slow(SlowArguments),
    /// Verify every node's SST files now, and report damage. Exits with 1 if damage remains after the repairs
    Scrub(ScrubArguments),
    /// Back up the cluster to S3 or a directory, or list, verify or delete backups
    Backup(BackupArguments),
    /// Restore a backup or a point in time: into an empty cluster, over existing keys, or only one prefix
    Restore(Box<RestoreArguments>),
    /// Download a backup and the change log, and check their checksums. Needs no cluster
    Verify(VerifyArguments),
    /// Print the changes of a key range as they are committed
    Watch(WatchArguments),
    /// Set or remove a record's expiry
    Expire(ExpireArguments),
    /// Show the nodes' clocks, and the shards whose clock is in the future
    Clocks(ClocksArguments),
    /// Show the shards that have lost their quorum, and with --yes bring them back from the surviving nodes
    Recover(RecoverArguments),
    /// Inspect or back up the Authority layer, and read earlier versions of records
    Authority(AuthorityArguments),
}

impl AnyCommand {
    /// Whether the command manages the cluster, as opposed to using its records like an application.
    pub fn is_administrative(&self) -> bool {
        use args::Command::{Bench, Del, Export, Get, Import, Put, Scan};
        if let Self::Authority(arguments) = self {
            return matches!(
                arguments.command,
                AuthorityCommand::Status | AuthorityCommand::Backup(_) | AuthorityCommand::Restore(_)
            );
        }
        let Self::Base(command) = self else { return !matches!(self, Self::Watch(_) | Self::Expire(_)) };
        !matches!(**command, Put(_) | Get(_) | Del(_) | Scan(_) | Import(_) | Export(_) | Bench(_))
    }
}

#[derive(Debug, Args)]
pub struct StatsArguments {
    /// Print JSON. Short for --output json
    #[arg(long)]
    pub json: bool,
}
