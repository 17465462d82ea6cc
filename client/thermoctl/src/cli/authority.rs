//! The arguments of `authority`.

use clap::{Args, Subcommand};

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
