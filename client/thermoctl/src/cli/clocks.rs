//! The arguments of `clocks`.

use std::time::Duration;

use clap::{Args, Subcommand};

use crate::output::parse_some_time;

#[derive(Debug, Args)]
pub struct ClocksArguments {
    #[command(subcommand)]
    pub command: Option<ClocksCommand>,
}

#[derive(Debug, Subcommand)]
pub enum ClocksCommand {
    /// Set the clocks of shards that are in the future to the present. Records that had expired stay gone
    Reset(ResetArguments),
}

#[derive(Debug, Args)]
pub struct ResetArguments {
    /// Reset only this shard [default: every shard whose clock is in the future]
    #[arg(long, value_name = "ID")]
    pub shard: Option<u64>,
    /// Let records with at most this much TTL left by the wrong clock keep that TTL, e.g. 30d [default: all records keep
    /// their expiry time, and so outlive their TTL by the clock's error]
    #[arg(long, value_parser = parse_some_time, value_name = "TIME")]
    pub shift_ttls_up_to: Option<Duration>,
    /// Carry out the plan. Without this option the command only prints it
    #[arg(long)]
    pub yes: bool,
}
