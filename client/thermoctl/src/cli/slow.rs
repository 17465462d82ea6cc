//! The arguments of `slow`.

use std::time::Duration;

use clap::Args;

use crate::output::parse_time;

#[derive(Debug, Args)]
pub struct SlowArguments {
    /// How many requests to show, newest first
    #[arg(long, default_value_t = 20, value_name = "COUNT")]
    pub limit: usize,
    /// Log the requests that take at least this long, e.g. 50ms. A node returns to 10ms when it restarts
    #[arg(long, value_parser = parse_time, value_name = "TIME")]
    pub threshold: Option<Duration>,
    /// Empty the log of every node
    #[arg(long)]
    pub reset: bool,
}
