//! The arguments of `expire`.

use std::time::Duration;

use clap::{ArgGroup, Args};
use jiff::Timestamp;

use crate::output::parse_some_time;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("expiry").required(true)))]
pub struct ExpireArguments {
    /// The key
    pub key: String,
    /// Expire the record after this time, e.g. 90s or 7d
    #[arg(long, group = "expiry", value_parser = parse_some_time, value_name = "TIME")]
    pub ttl: Option<Duration>,
    /// Expire the record at this time, e.g. 2030-01-31T12:00:00Z. A time in the past deletes it
    #[arg(long, group = "expiry", value_name = "TIMESTAMP")]
    pub at: Option<Timestamp>,
    /// Remove the record's expiry
    #[arg(long, group = "expiry")]
    pub never: bool,
    /// Decode the key from base64
    #[arg(long)]
    pub base64: bool,
}
