//! Global options beside those of [`Global`](crate::args::Global), which is public and exhaustive and so cannot gain fields.

use clap::Args;

use super::credentials::CredentialOptions;

/// Nodes ignore a longer zone name.
const MAX_ZONE_BYTES: usize = 64;

// No doc comment: clap would take it for the program's description.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Global options")]
pub struct ClientOptions {
    /// Inspect and change only the nodes in --endpoints, instead of all nodes of their cluster
    #[arg(long, global = true)]
    pub no_discovery: bool,
    /// Zone of this client. Stale reads prefer replicas in it, and NetworkOptimization moves leaders towards it
    #[arg(long, global = true, env = "THERMOCLINE_ZONE", value_parser = parse_zone, value_name = "ZONE")]
    pub zone: Option<String>,
    #[command(flatten)]
    pub credentials: CredentialOptions,
}

fn parse_zone(zone: &str) -> Result<String, String> {
    if zone.len() > MAX_ZONE_BYTES {
        return Err(format!("the zone has {} bytes; at most {MAX_ZONE_BYTES} are allowed", zone.len()));
    }
    Ok(zone.to_owned())
}
