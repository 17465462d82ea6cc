//! The arguments of `scrub`.

use std::time::Duration;

use clap::Args;

use crate::output::{parse_bytes, parse_time};

#[derive(Debug, Args)]
pub struct ScrubArguments {
    /// Bytes that each node reads per second, e.g. 200Mi
    #[arg(long, value_parser = parse_bytes, default_value = "64Mi", value_name = "BYTES")]
    pub rate: u64,
    /// How long to wait after the scrub for damaged replicas to be rebuilt
    #[arg(long, value_parser = parse_time, default_value = "10m", value_name = "TIME")]
    pub rebuild_timeout: Duration,
    /// Only report the damage that the nodes already know of
    #[arg(long, conflicts_with_all = ["rate", "rebuild_timeout"])]
    pub status: bool,
}
