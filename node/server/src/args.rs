//! The command line. Every flag may also be given as an environment variable; a flag wins over its variable, both win
//! over the file.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use thermocline_node_config::MemoryBudget;

use crate::admission::Limits;
use crate::config::{ConfigError, LENGTHS_OF_TIME, Override};
use crate::service::limits::MAX_MESSAGE_BYTES;
pub use crate::telemetry::LogFormat;

/// The value of a flag that is `auto`.
const AUTO: usize = 0;
/// What `auto` means with plenty of memory.
const MOST_REQUEST_MEBIBYTES: usize = 256;
const MOST_SCANS: usize = 32;
/// Scans that run at once with `auto`, however small the memory limit is.
const LEAST_SCANS: usize = 4;
/// Memory of one scan: its chunks, the connection's send buffer and its iterators.
const SCAN_BYTES: u64 = 2 << 20;

/// The Thermocline storage node.
#[derive(Debug, Clone, Parser)]
#[command(name = "thermocline-node", version = crate::VERSION, about, long_about = None)]
#[command(
    after_help = "Exit codes: 0 clean shutdown, 1 failure, 2 invalid usage or configuration, 3 the data directory is \
in use by another process, 4 a replicated node misses a part of its files, 5 its Raft log or metadata is damaged, \
130 or 143 a second SIGINT or SIGTERM aborted the shutdown (writes acknowledged as sync or \
wal are recovered from the log)."
)]
pub struct Args {
    /// The configuration file (YAML).
    #[arg(long, env = "THERMOCLINE_CONFIG", value_name = "FILE")]
    pub config: PathBuf,

    /// Validate the configuration, print any errors and exit without opening the store.
    #[arg(long)]
    pub check_config: bool,

    /// Once the node is serving, atomically write its bound addresses to this file as JSON.
    #[arg(long, env = "THERMOCLINE_READY_FILE", value_name = "FILE")]
    pub ready_file: Option<PathBuf>,

    /// How long a shutdown waits for in-flight requests.
    #[arg(long, env = "THERMOCLINE_GRACE_PERIOD", value_name = "TIME", default_value = "20s", value_parser = length_of_time)]
    pub grace_period: Duration,

    /// Log format.
    #[arg(long, env = "THERMOCLINE_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,

    /// Log filter: a level, or levels by module (`info,thermocline_node=debug`).
    #[arg(long, env = "THERMOCLINE_LOG", value_name = "FILTER", default_value = "info,openraft=error")]
    pub log: String,

    /// Maximum number of requests that run in the engine concurrently, for each tier.
    #[arg(long, env = "THERMOCLINE_MAX_RUNNING", value_name = "N", default_value_t = 64, value_parser = at_least_one)]
    pub max_running: usize,

    /// Maximum number of queued requests, for each tier. Further requests are refused with RESOURCE_EXHAUSTED.
    #[arg(long, env = "THERMOCLINE_MAX_WAITING", value_name = "N", default_value_t = 4096)]
    pub max_waiting: usize,

    /// Memory limit in MiB for all in-flight requests, counted from their first byte. Unsent BatchGet responses have a
    /// separate limit of the same size. Requests over a limit are refused with RESOURCE_EXHAUSTED. `auto`: 1/16 of the
    /// node's memory limit, at most 256.
    #[arg(long, env = "THERMOCLINE_MAX_REQUEST_MEBIBYTES", value_name = "N", default_value = "auto", value_parser = |text: &str| auto_or(text, at_least_batch))]
    pub max_request_mebibytes: usize,

    /// Maximum number of scans that read from storage at once. A scan that waits for its client does not count. `auto`: one per 64Mi of the memory
    /// limit, from 4 to 32.
    #[arg(long, env = "THERMOCLINE_MAX_SCANS", value_name = "N", default_value = "auto", value_parser = |text: &str| auto_or(text, at_least_one))]
    pub max_scans: usize,

    /// Overrides any field of the configuration file, e.g. `--set tiers[0].size=2Gi`. Can be repeated.
    #[arg(long, env = "THERMOCLINE_SET", value_name = "FIELD=VALUE", value_delimiter = ';')]
    pub set: Vec<String>,

    /// Overrides `node`.
    #[arg(long, env = "THERMOCLINE_NODE", value_name = "NAME")]
    pub node: Option<String>,
    /// Overrides `cluster`.
    #[arg(long, env = "THERMOCLINE_CLUSTER", value_name = "NAME")]
    pub cluster: Option<String>,
    /// Overrides `listen.kv`.
    #[arg(long, env = "THERMOCLINE_LISTEN_KV", value_name = "ADDRESS")]
    pub listen_kv: Option<String>,
    /// Overrides `listen.admin`.
    #[arg(long, env = "THERMOCLINE_LISTEN_ADMIN", value_name = "ADDRESS")]
    pub listen_admin: Option<String>,
    /// Overrides `listen.http`.
    #[arg(long, env = "THERMOCLINE_LISTEN_HTTP", value_name = "ADDRESS")]
    pub listen_http: Option<String>,
    /// Overrides `range.start`.
    #[arg(long, env = "THERMOCLINE_RANGE_START", value_name = "KEY")]
    pub range_start: Option<String>,
    /// Overrides `range.end`.
    #[arg(long, env = "THERMOCLINE_RANGE_END", value_name = "KEY")]
    pub range_end: Option<String>,
    /// Overrides `root`.
    #[arg(long, env = "THERMOCLINE_ROOT", value_name = "DIR")]
    pub root: Option<String>,
    /// Overrides `durability`. Has no effect in a replicated cluster, which syncs every write on a majority of the
    /// shard's voters.
    #[arg(long, env = "THERMOCLINE_DURABILITY", value_name = "sync|wal|buffered")]
    pub durability: Option<String>,
    /// Overrides `memoryLimit`.
    #[arg(long, env = "THERMOCLINE_MEMORY_LIMIT", value_name = "SIZE")]
    pub memory_limit: Option<String>,
}

impl Args {
    /// What replaces the file's values: the named flags over `--set`, in this order.
    pub fn overrides(&self) -> Result<Vec<Override>, ConfigError> {
        let mut overrides = self.set.iter().map(|text| Override::parse(text)).collect::<Result<Vec<_>, _>>()?;
        let named = [
            ("node", &self.node),
            ("cluster", &self.cluster),
            ("listen.kv", &self.listen_kv),
            ("listen.admin", &self.listen_admin),
            ("listen.http", &self.listen_http),
            ("range.start", &self.range_start),
            ("range.end", &self.range_end),
            ("root", &self.root),
            ("durability", &self.durability),
            ("memoryLimit", &self.memory_limit),
        ];
        for (field, value) in named {
            if let Some(value) = value {
                overrides.push(Override::text(field, value));
            }
        }
        Ok(overrides)
    }

    /// The bounds of what requests may use, with plenty of memory.
    pub fn request_limits(&self) -> RequestLimits {
        self.limits_or(MOST_REQUEST_MEBIBYTES << 20, MOST_SCANS)
    }

    /// The bounds of what requests may use; those that no flag states follow the budget.
    pub fn request_limits_within(&self, budget: &MemoryBudget) -> RequestLimits {
        let fit = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        self.limits_or(fit(budget.request_body_bytes()), fit(budget.scans / SCAN_BYTES).clamp(LEAST_SCANS, MOST_SCANS))
    }

    fn limits_or(&self, bytes: usize, scans: usize) -> RequestLimits {
        let bytes = if self.max_request_mebibytes == AUTO { bytes } else { self.max_request_mebibytes << 20 };
        let (running, waiting) = match self.max_scans {
            // A scan that waits holds no memory: a small node accepts as many as a large one.
            AUTO => (scans, 2 * MOST_SCANS - scans),
            stated => (stated, stated),
        };
        RequestLimits {
            requests: Limits { running: self.max_running, waiting: self.max_waiting, bytes },
            scans: Limits { running, waiting, bytes },
        }
    }
}

/// The bounds of what requests may use: one pool for short calls, one for scans, so that slow readers of scans never
/// take the place of a point read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// Gets and writes.
    pub requests: Limits,
    /// Scans.
    pub scans: Limits,
}

fn auto_or(text: &str, parse: fn(&str) -> Result<usize, String>) -> Result<usize, String> {
    if text == "auto" { Ok(AUTO) } else { parse(text) }
}

fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) => Err("must be at least 1".to_owned()),
        Ok(count) => Ok(count),
        Err(_) => Err("is not a whole number".to_owned()),
    }
}

fn length_of_time(text: &str) -> Result<Duration, String> {
    thermocline_notation::duration::parse(text).map_err(|_| format!("is not a duration; use {LENGTHS_OF_TIME}"))
}

const LEAST_MEBIBYTES: usize = MAX_MESSAGE_BYTES >> 20;

/// One message of the largest size must fit, or it could never arrive.
fn at_least_batch(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(count) if (LEAST_MEBIBYTES..=1 << 20).contains(&count) => Ok(count),
        Ok(_) => Err(format!("must be between {LEAST_MEBIBYTES} (the largest request message) and 1048576")),
        Err(_) => Err("is not a whole number".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent_and_every_option_has_a_variable() {
        let command = Args::command();
        command.clone().debug_assert();
        for argument in command.get_arguments() {
            let name = argument.get_id().as_str();
            let expected = format!("THERMOCLINE_{}", name.to_uppercase());
            if !["check_config"].contains(&name) {
                let variable = argument.get_env().map(|name| name.to_string_lossy().into_owned());
                assert_eq!(variable, Some(expected));
            }
        }
    }

    #[test]
    fn a_grace_period_that_is_none_is_told_what_one_looks_like() {
        for (text, good) in [("300ms", true), ("1m 30s", true), ("abc", false), ("20", false)] {
            let parsed = Args::try_parse_from(["thermocline-node", "--config", "x", "--grace-period", text]);
            assert_eq!(parsed.is_ok(), good, "{text}");
            assert!(parsed.err().is_none_or(|error| error.to_string().contains("500ms")), "{text}");
        }
    }

    #[test]
    fn limits_follow_the_memory_budget_unless_a_flag_states_them() {
        let limits = |mebibytes: u64, flags: &[&str]| {
            let args = Args::parse_from(["thermocline-node", "--config", "x"].iter().chain(flags));
            let limits = args.request_limits_within(&MemoryBudget::replicated(mebibytes << 20));
            (limits.requests.bytes >> 20, limits.scans.running, limits.scans.waiting)
        };
        assert_eq!(limits(512, &[]), (32, 8, 56));
        assert_eq!(limits(64 << 10, &[]), (256, 32, 32));
        assert_eq!(limits(512, &["--max-request-mebibytes", "256", "--max-scans", "32"]), (256, 32, 32));
    }

    #[test]
    fn named_flags_win_over_set() {
        let args = Args::parse_from([
            "thermocline-node",
            "--config",
            "x",
            "--node",
            "b",
            "--set",
            "node=a",
            "--set",
            "policy.paused=true",
        ]);
        let overrides = args.overrides().unwrap();
        let fields: Vec<&str> = overrides.iter().map(|entry| entry.field.as_str()).collect();
        assert_eq!(fields, ["node", "policy.paused", "node"]);
        assert_eq!(overrides.last(), Some(&Override::text("node", "b")));
    }
}
