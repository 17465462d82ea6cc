//! The command line: every command, option and default, as `--help` shows them.

pub(crate) mod added;
mod fleet;
mod objects;
#[cfg(test)]
mod reference_test;

use std::{path::PathBuf, time::Duration};

use clap::{ArgAction, Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

use crate::{
    exit_code::EXIT_CODE_HELP,
    output::{ColorChoice, Format, parse_bytes, parse_some_time, parse_time},
    transfer::FileFormat,
    workload::Builtin,
};

pub use fleet::{DemoArguments, LocalArguments, LocalCommand};
pub use objects::{DeleteArguments, DrainArguments, ManifestArguments, ObjectArguments};

/// Read, write and inspect a Thermocline cluster, or run one on this host.
#[derive(Debug, Parser)]
#[command(
    name = "thermoctl",
    version,
    after_help = EXIT_CODE_HELP,
    propagate_version = true,
    arg_required_else_help = true
)]
pub struct Arguments {
    /// Options of every command.
    #[command(flatten)]
    pub global: Global,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// Options of every command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// State directory of a local cluster [default: the only one under $XDG_STATE_HOME/thermocline or ~/.local/state/thermocline]
    #[arg(long, global = true, env = "THERMOCLINE_HOME", value_name = "DIR")]
    pub home: Option<PathBuf>,
    /// Comma-separated addresses of one or more nodes, from which the others are discovered. Takes precedence over --home
    #[arg(long, global = true, value_name = "HOST:KVPORT:ADMINPORT,...")]
    pub endpoints: Option<String>,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
    /// Timeout of each request, including retries, e.g. 500ms or 2m
    #[arg(long, global = true, default_value = "10s", value_parser = parse_some_time, value_name = "TIME")]
    pub timeout: Duration,
    /// When to use colours
    #[arg(long, global = true, value_enum, default_value_t, value_name = "WHEN")]
    pub color: ColorChoice,
    /// Log more to standard error. Pass it twice to log every retry
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub verbose: u8,
}

/// A command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a record
    Put(PutArguments),
    /// Read a record, or list objects (get KEY; get KIND NAME)
    Get(GetArguments),
    /// Delete records by key, prefix or range
    Del(DelArguments),
    /// List records in key order
    Scan(ScanArguments),
    /// Import records from a CSV, JSON Lines, JSON array or RDB file, which may be compressed, or from a Redis server
    Import(ImportArguments),
    /// Export records to a JSONL, CSV or RDB file
    Export(ExportArguments),
    /// Show the hottest keys and ranges
    Heat(HeatArguments),
    /// Show which tiers hold a key, and the rule that placed it there
    Explain(KeyArguments),
    /// Show each tier's usage, share of the reads and read latency
    Tiers,
    /// Show each shard's key range, replicas, leader, size, load and running migration
    Shards,
    /// Show or change the tiering policy
    Policy(PolicyArguments),
    /// Move a key range to a tier
    Move(MoveArguments),
    /// List the requested tier moves, or cancel one
    Moves(MovesArguments),
    /// Benchmark a cluster with a built-in workload
    Bench(BenchArguments),
    /// Show a live view of throughput, latency, tiers, heat and tier moves
    Top(TopArguments),
    /// Simulate the planner on a synthetic cluster, with load and node failures
    Simulate(SimulateArguments),
    /// Run a local cluster on this host
    Local(LocalArguments),
    /// Demonstrate tiering, rebalancing and node replacement on a local cluster
    Demo(DemoArguments),
    /// Create or update a local cluster's objects from manifests
    Apply(ManifestArguments),
    /// Show a local cluster's object with its status and events
    Describe(ObjectArguments),
    /// Delete a local cluster's object
    Delete(DeleteArguments),
    /// Move all replicas off a local cluster's node, and replace the node
    Drain(DrainArguments),
    /// Validate manifests without a cluster
    Validate(ManifestArguments),
    /// Print a shell completion script
    Completion {
        /// The shell
        #[arg(value_enum)]
        shell: Shell,
    },
}

/// How safe a write is when it is acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DurabilityChoice {
    /// The write survives a power loss.
    Sync,
    /// The write survives a process crash, but not a power loss.
    Wal,
    /// A process crash can lose the last 5 ms of writes.
    Buffered,
}

/// `put`
#[derive(Debug, Args)]
pub struct PutArguments {
    /// The key
    pub key: String,
    /// The value, or - to read all of standard input unchanged
    #[arg(allow_hyphen_values = true)]
    pub value: String,
    /// Decode the key and the value from base64, including a value on standard input
    #[arg(long)]
    pub base64: bool,
    /// Write only if the key does not exist
    #[arg(long, group = "condition")]
    pub if_absent: bool,
    /// Write only if the key exists
    #[arg(long, group = "condition")]
    pub if_exists: bool,
    /// Write only if the record has this version
    #[arg(long, group = "condition", value_name = "VERSION")]
    pub if_version: Option<u64>,
    /// Durability on a standalone node. Has no effect in a replicated cluster, which syncs every write on a majority of
    /// the shard's voters [default: the node's setting]
    #[arg(long, value_enum)]
    pub durability: Option<DurabilityChoice>,
}

/// `get`
#[derive(Debug, Args)]
pub struct GetArguments {
    /// A key, an object kind such as storagetiers or tct, KIND/NAME, or all for every object
    #[arg(value_name = "KEY|KIND")]
    pub key: String,
    /// Name of the object, after a kind
    pub name: Option<String>,
    /// Treat the argument as a key, even if it is also the name of a kind
    #[arg(long, conflicts_with = "name")]
    pub key_only: bool,
    /// Decode the key from base64
    #[arg(long, conflicts_with = "name")]
    pub base64: bool,
    /// Print only the value's bytes, without a trailing newline
    #[arg(long, conflicts_with = "name")]
    pub raw: bool,
    /// Allow a stale read from a nearby replica that lags by at most this time, e.g. 5s [default: read from the leader]
    #[arg(long, conflicts_with = "name", value_parser = parse_some_time, value_name = "TIME")]
    pub max_staleness: Option<Duration>,
}

/// `del`
#[derive(Debug, Args)]
pub struct DelArguments {
    /// Keys to delete. They are deleted one by one, not atomically
    #[arg(required = true)]
    pub keys: Vec<String>,
    /// Decode the keys from base64
    #[arg(long)]
    pub base64: bool,
    /// Delete only if the record has this version. Requires a single key
    #[arg(long, value_name = "VERSION")]
    pub if_version: Option<u64>,
    /// Durability on a standalone node. Has no effect in a replicated cluster, which syncs every write on a majority of
    /// the shard's voters [default: the node's setting]
    #[arg(long, value_enum)]
    pub durability: Option<DurabilityChoice>,
}

/// A range of keys.
#[derive(Debug, Clone, Default, Args)]
pub struct RangeArguments {
    /// Select the keys with this prefix
    #[arg(long, conflicts_with_all = ["start", "end"])]
    pub prefix: Option<String>,
    /// Start of the key range (inclusive)
    #[arg(long)]
    pub start: Option<String>,
    /// End of the key range (exclusive)
    #[arg(long)]
    pub end: Option<String>,
}

/// `scan`
#[derive(Debug, Args)]
pub struct ScanArguments {
    /// Which keys
    #[command(flatten)]
    pub range: RangeArguments,
    /// Maximum number of records
    #[arg(long, short = 'n')]
    pub limit: Option<u64>,
    /// Scan in descending key order
    #[arg(long)]
    pub reverse: bool,
    /// List keys without their values
    #[arg(long)]
    pub keys_only: bool,
    /// Allow stale reads from nearby replicas that lag by at most this time, e.g. 5s [default: read from the leaders]
    #[arg(long, value_parser = parse_some_time, value_name = "TIME")]
    pub max_staleness: Option<Duration>,
}

/// `import`
#[derive(Debug, Args)]
pub struct ImportArguments {
    /// Input file, or - for standard input. Compression is detected: gzip, zstd, bzip2, xz, lz4 or zip
    #[arg(default_value = "-")]
    pub file: PathBuf,
    /// File format. jsonl also reads a JSON array [default: detected from the file name or the content]
    #[arg(long, value_enum)]
    pub format: Option<FileFormat>,
    /// Prefix to add to every key
    #[arg(long, default_value = "")]
    pub prefix: String,
    /// Records per batch
    #[arg(long, default_value_t = IMPORT_BATCH, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub batch: u32,
    /// Maximum number of batches in flight
    #[arg(long, default_value_t = IMPORT_CONCURRENCY, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub concurrency: u32,
    /// Resume an interrupted import of this file. The batches that were in flight are written again, which overwrites
    /// any newer values of their keys
    #[arg(long, conflicts_with = "restart")]
    pub resume: bool,
    /// Start from the beginning and discard the progress of an earlier import
    #[arg(long)]
    pub restart: bool,
    /// File that records the progress [default: FILE.progress; none for standard input and pipes]
    #[arg(long, value_name = "FILE")]
    pub progress_file: Option<PathBuf>,
    /// How long to retry a batch while a node is unavailable. A batch that may have been written is not retried: the
    /// import stops, and --resume continues it
    #[arg(long, default_value = "60s", value_parser = parse_time, value_name = "TIME")]
    pub patience: Duration,
    /// Durability on a standalone node. Has no effect in a replicated cluster, which syncs every write on a majority of
    /// the shard's voters [default: the node's setting]
    #[arg(long, value_enum)]
    pub durability: Option<DurabilityChoice>,
}

pub(crate) const IMPORT_BATCH: u32 = 500;
pub(crate) const IMPORT_CONCURRENCY: u32 = 8;

/// `export`
#[derive(Debug, Args)]
pub struct ExportArguments {
    /// Output file, or - for standard output
    #[arg(default_value = "-")]
    pub file: PathBuf,
    /// Which keys
    #[command(flatten)]
    pub range: RangeArguments,
    /// File format [default: csv or rdb if the file name ends in .csv or .rdb, otherwise jsonl]
    #[arg(long, value_enum)]
    pub format: Option<FileFormat>,
    /// Encode the CSV columns as base64, for binary data
    #[arg(long)]
    pub base64: bool,
    /// Resume an interrupted export after its last complete record (in FILE.partial if that exists, otherwise in FILE)
    #[arg(long, conflicts_with = "overwrite")]
    pub resume: bool,
    /// Replace an existing file once the new export is complete
    #[arg(long)]
    pub overwrite: bool,
}

/// `heat`
#[derive(Debug, Args)]
pub struct HeatArguments {
    /// Number of keys to show
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub keys: u32,
    /// Number of ranges to show
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub ranges: u32,
}

/// A key.
#[derive(Debug, Args)]
pub struct KeyArguments {
    /// The key
    pub key: String,
    /// Decode the key from base64
    #[arg(long)]
    pub base64: bool,
}

/// `policy`
#[derive(Debug, Args)]
pub struct PolicyArguments {
    /// What to do
    #[command(subcommand)]
    pub command: PolicyCommand,
}

/// What to do with the policy.
#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Show the cluster's MigrationPolicies and the policy generation in effect on each node
    Show,
    /// Apply a MigrationPolicy manifest
    Set {
        /// Manifest with exactly one MigrationPolicy
        #[arg(short, long, value_name = "FILE")]
        file: PathBuf,
    },
    /// Pause tier moves, including eviction. Writes are refused once the fastest tier is full.
    Pause(PolicyTarget),
    /// Resume tier moves
    Resume(PolicyTarget),
}

/// Which policy is paused or resumed.
#[derive(Debug, Args)]
pub struct PolicyTarget {
    /// Name of the MigrationPolicy [default: the cluster's only one]
    #[arg(conflicts_with = "file")]
    pub name: Option<String>,
    /// Manifest of the current policy. Required with --endpoints, because nodes do not report their policy
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// `move`
#[derive(Debug, Args)]
pub struct MoveArguments {
    /// Which keys
    #[command(flatten)]
    pub range: RangeArguments,
    /// Target tier
    #[arg(long, value_name = "TIER")]
    pub to: String,
    /// Rate limit per node in bytes per second, e.g. 20Mi [default: the policy's limit]
    #[arg(long, value_parser = parse_bytes, value_name = "SIZE")]
    pub rate: Option<u64>,
}

/// `moves`
#[derive(Debug, Args)]
pub struct MovesArguments {
    /// Cancel this tier move, named as in the MOVE column of the list
    #[arg(long, value_name = "NODE/ID")]
    pub cancel: Option<String>,
}

/// `bench`
#[derive(Debug, Args)]
pub struct BenchArguments {
    /// The workload
    #[arg(value_enum)]
    pub workload: Builtin,
    /// Number of records to load and run the workload on
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub records: u64,
    /// Value size in bytes
    #[arg(long, default_value = "100", value_parser = parse_bytes, value_name = "SIZE")]
    pub value_size: u64,
    /// Duration of the run
    #[arg(long, default_value = "30s", value_parser = parse_some_time, conflicts_with = "operations", value_name = "TIME")]
    pub duration: Duration,
    /// Stop after this many operations, instead of after --duration
    #[arg(long)]
    pub operations: Option<u64>,
    /// Number of concurrent workers
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..=4096))]
    pub workers: u64,
    /// Send this many operations per second without waiting for responses (open loop) [default: closed loop]
    #[arg(long, value_name = "OPS")]
    pub rate: Option<f64>,
    /// Random seed, to reproduce a run [default: random, and printed]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Use the records of an earlier run instead of loading them. Nothing is deleted afterwards, including inserted records
    #[arg(long)]
    pub skip_load: bool,
    /// Keep the loaded and inserted records instead of deleting them after the run
    #[arg(long)]
    pub keep: bool,
    /// Prefix of every key. With a prefix, the load may not reach all nodes [default: keys are spread over all shards]
    #[arg(long)]
    pub prefix: Option<String>,
    /// Maximum scan length in records
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub max_scan: u64,
}

/// `top`
#[derive(Debug, Args)]
pub struct TopArguments {
    /// Refresh interval
    #[arg(long, default_value = "1s", value_parser = parse_some_time, value_name = "TIME")]
    pub interval: Duration,
}

/// `simulate`
#[derive(Debug, Args)]
pub struct SimulateArguments {
    /// Scenario file to use instead of a generated scenario. See examples/simulate
    #[arg(short, long, value_name = "FILE", conflicts_with_all = ["nodes", "shards", "hours", "failures", "first_node"])]
    pub file: Option<PathBuf>,
    /// Number of nodes, spread over three zones
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub nodes: u64,
    /// Number of shards. Each has two data replicas and a witness, and holds 3 GiB on average
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub shards: u64,
    /// Random seed, to reproduce a run [default: from the scenario file, or 1]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Hours to simulate, in one-minute steps
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u64).range(1..=720))]
    pub hours: u64,
    /// Number of nodes that fail, one after another
    #[arg(long, default_value_t = 0)]
    pub failures: u64,
    /// Start with one replica of every shard on the first node
    #[arg(long)]
    pub first_node: bool,
    /// Maximum concurrent shard moves in the cluster [default: from the scenario file, or an eighth of the nodes and at least 8]
    #[arg(long, value_name = "MOVES")]
    pub moves: Option<u32>,
    /// Plot imbalance, disk usage, CPU usage and shard moves over time to this SVG file
    #[arg(long, value_name = "FILE")]
    pub plot: Option<PathBuf>,
}

#[cfg(test)]
#[path = "args_test.rs"]
mod tests;
