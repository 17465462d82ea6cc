//! Logs: set up once, by the binary.

use thiserror::Error;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{Directive, ParseError};

/// Log targets under `thermocline_node`, and the targets in internal crates that they cover. A later entry prevails.
const INTERNAL_TARGETS: &[(&str, &str)] = &[
    ("", "changes"),
    ("", "cluster"),
    ("", "maintenance"),
    ("", "system"),
    ("::cluster", "cluster"),
    ("::clock", "cluster::clock"),
    ("::archive", "changes::archive"),
    ("::cuts", "changes::cuts"),
    ("::feed", "changes::feed"),
    ("::disks", "maintenance::disks"),
    ("::expiry", "maintenance::expiry"),
    ("::scrub", "maintenance::scrub"),
];

/// How logs are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Logs that cannot be set up.
#[derive(Debug, Error)]
pub enum TelemetryError {
    /// The filter is not one.
    #[error(
        "`{filter}` is not a log filter; use a level such as info, or levels by module such as \
         info,thermocline_engine=debug"
    )]
    Filter {
        /// As given.
        filter: String,
        /// What is wrong with it.
        #[source]
        source: ParseError,
    },
    /// Somebody set them up before.
    #[error("logging is already initialized")]
    Twice,
}

/// Sends logs to standard error in this format. The filter does not apply to the audit log.
pub fn init(format: LogFormat, filter: &str) -> Result<(), TelemetryError> {
    let invalid = |source: ParseError| TelemetryError::Filter { filter: filter.to_owned(), source };
    let audit: Directive = format!("{}=info", crate::audit::TARGET).parse().map_err(invalid)?;
    let filter = EnvFilter::try_new(with_internal_crates(filter)).map_err(invalid)?.add_directive(audit);
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // A line that cannot be written, such as on a full device, is left out; telling so there would be a panic.
        .log_internal_errors(false);
    match format {
        LogFormat::Text => builder.with_ansi(false).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    }
    .map_err(|_| TelemetryError::Twice)
}

/// Repeats the directives for the node's targets for the crates that log on their behalf. The given ones come last, and so prevail.
fn with_internal_crates(filter: &str) -> String {
    let implied = INTERNAL_TARGETS.iter().flat_map(|(module, target)| {
        let rests = filter.split(',').filter_map(move |one| one.strip_prefix("thermocline_node")?.strip_prefix(module));
        rests.filter(|rest| !rest.starts_with([':', '_'])).map(move |rest| format!("thermocline_{target}{rest},"))
    });
    implied.collect::<String>() + filter
}

pub use thermocline_engine::chain;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use super::*;
    use crate::config::ConfigError;

    #[test]
    fn a_chain_names_every_cause_once() {
        let error = ConfigError::Read { path: "node.yaml".into(), source: std::io::Error::other("disk on fire") };
        assert_eq!(chain(&error), "cannot read the configuration file node.yaml: disk on fire");
    }

    #[test]
    fn a_filter_for_the_node_covers_its_internal_crates() {
        let parsed = |filter| EnvFilter::new(with_internal_crates(filter)).to_string();
        let filter = parsed("thermocline_system=off,thermocline_node::cluster=trace,thermocline_node=debug");
        for directive in ["thermocline_system=off", "thermocline_cluster=trace", "thermocline_changes=debug"] {
            assert!(filter.contains(directive), "{filter}");
        }
        assert_eq!(parsed("thermocline_node_config=debug"), "thermocline_node_config=debug");
    }

    #[test]
    fn a_filter_that_is_none_is_refused() {
        let outcome = init(LogFormat::Text, "a=b=c");
        assert!(matches!(outcome, Err(TelemetryError::Filter { .. })), "{outcome:?}");
    }
}
