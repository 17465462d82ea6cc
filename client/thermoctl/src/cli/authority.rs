//! The arguments of `authority`.

use clap::{Args, Subcommand};

use crate::args::RangeArguments;
use thermocline_backup::BackupName;

use super::{BackupArguments, RepositoryArguments};

#[derive(Debug, Args)]
#[command(after_help = "Outside a local cluster, list the four validators in --endpoints.")]
pub struct AuthorityArguments {
    /// The Authority pool, if the local cluster has several
    #[arg(long, global = true, value_name = "NAME")]
    pub pool: Option<String>,
    #[command(subcommand)]
    pub command: AuthorityCommand,
}

#[derive(Debug, Subcommand)]
pub enum AuthorityCommand {
    /// Show each validator's phase, height and attested state hash
    Status,
    /// Back up the cell's history, or list, verify or delete such backups
    Backup(Box<BackupArguments>),
    /// Load a backup of a cell into a new one, or resume that
    Restore(Box<CellRestoreArguments>),
    /// Read a record as of a version
    Get(VersionedKey),
    /// List a key's puts and deletes, newest first
    History {
        #[command(flatten)]
        key: VersionedKey,
        /// List at most this many versions
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// List the records of a key range as of a height of the cell
    Scan(HeightScan),
}

#[derive(Debug, Args)]
pub struct CellRestoreArguments {
    /// Name of the backup. Without it, the newest is restored
    #[arg(long)]
    pub name: Option<BackupName>,
    #[command(flatten)]
    pub repository: RepositoryArguments,
}

#[derive(Debug, Args)]
pub struct VersionedKey {
    /// The key
    pub key: String,
    /// Ignore changes after this version
    #[arg(long, value_name = "VERSION")]
    pub at: Option<u64>,
    /// Decode the key from base64
    #[arg(long)]
    pub base64: bool,
}

#[derive(Debug, Args)]
pub struct HeightScan {
    #[command(flatten)]
    pub range: RangeArguments,
    /// Ignore the blocks after this height [default: the current one]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub height: Option<u64>,
    /// List at most this many records
    #[arg(long, short = 'n', default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: u32,
    /// Continue an earlier scan of the same range and height
    #[arg(long, requires = "height")]
    pub cursor: Option<String>,
    /// Decode the prefix and the bounds from base64
    #[arg(long)]
    pub base64: bool,
}
