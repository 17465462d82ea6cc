//! The arguments of `watch`.

use clap::Args;

use crate::args::RangeArguments;

#[derive(Debug, Args)]
pub struct WatchArguments {
    #[command(flatten)]
    pub range: RangeArguments,
    /// Read --prefix, --start and --end as base64
    #[arg(long)]
    pub base64: bool,
    /// Start with the existing records, and resync instead of failing after falling too far behind
    #[arg(long)]
    pub snapshot: bool,
    /// Continue from the resume token of an earlier watch
    #[arg(long, value_name = "TOKEN")]
    pub resume: Option<String>,
    /// Omit the values
    #[arg(long)]
    pub keys_only: bool,
    /// Exit after catching up with the writes that preceded the command
    #[arg(long)]
    pub once: bool,
}
