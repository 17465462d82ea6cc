//! Options that extend commands of [`Arguments`](super::Arguments).
//!
//! The structs of `Arguments` are public and exhaustive, so a new field would break code that builds or destructures them.

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use clap::{ArgMatches, Args, FromArgMatches, ValueEnum, parser::ValueSource};
use thermocline_transfer::TextEncoding;

use super::RangeArguments;
use crate::output::{decode_base64, parse_bytes, parse_some_time};

/// `put`
#[derive(Debug, Default, Args)]
pub struct PutOptions {
    /// Expire the record after this time, e.g. 90s or 7d [default: never; an earlier expiry is removed]
    #[arg(long, value_parser = parse_some_time, value_name = "TIME")]
    pub ttl: Option<Duration>,
}

/// `del`
#[derive(Debug, Default, Args)]
pub struct DelOptions {
    #[command(flatten)]
    pub range: RangeArguments,
    /// Delete every record of the cluster
    #[arg(long, conflicts_with_all = ["prefix", "start", "end"])]
    pub all: bool,
    /// Delete the keys with --prefix in every Redis database, as `restore --prefix` selects them. Needs admin rights
    #[arg(long, requires = "prefix", conflicts_with_all = ["all", "start", "end"])]
    pub all_databases: bool,
}

impl DelOptions {
    /// Adds the options as an alternative to the list of keys.
    fn extend(command: clap::Command) -> clap::Command {
        const RANGE: [&str; 4] = ["prefix", "start", "end", "all"];
        augment::<Self>(command).mut_args(|argument| match argument.get_id().as_str() {
            "keys" => argument
                .required(false)
                .required_unless_present_any(RANGE)
                .conflicts_with_all(RANGE)
                .conflicts_with("all_databases"),
            "base64" => argument.conflicts_with("all_databases"),
            "if_version" => argument.conflicts_with_all(RANGE),
            _ => argument,
        })
    }
}

/// `scan` and `move`
#[derive(Debug, Default, Args)]
pub struct RangeOptions {
    /// Decode --prefix, --start and --end from base64
    #[arg(long)]
    pub base64: bool,
}

/// A prefix that is added to keys.
#[derive(Debug, Default, Args)]
pub struct PrefixOptions {
    /// Like --prefix, for a binary prefix in base64
    #[arg(long, conflicts_with = "prefix", value_parser = parse_base64, value_name = "BASE64")]
    pub prefix_base64: Option<Bytes>,
}

/// `import`
#[derive(Debug, Default, Args)]
pub struct ImportOptions {
    #[command(flatten)]
    pub prefix: PrefixOptions,
    /// CSV column or JSON field of the key. Without --value, the whole row is stored as a JSON object [default: key or
    /// keyBase64]
    #[arg(long, value_name = "COLUMN")]
    pub key: Option<String>,
    /// CSV column or JSON field of the value [default: value or valueBase64; with --key, the whole row]
    #[arg(long, value_name = "COLUMN")]
    pub value: Option<String>,
    /// CSV delimiter: one ASCII character, or tab [default: comma, semicolon, tab or vertical bar, detected from the header]
    #[arg(long, value_parser = parse_delimiter, value_name = "CHAR")]
    pub delimiter: Option<u8>,
    /// Character encoding of a file without a byte order mark, e.g. windows-1252 or shift_jis [default: UTF-8, or UTF-16 if
    /// detected]
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<TextEncoding>,
    /// Remove spaces around unquoted CSV fields
    #[arg(long)]
    pub trim: bool,
    /// Skip this many lines at the start of the file. Title rows above a CSV header are skipped without this option
    #[arg(long, value_name = "LINES")]
    pub skip_lines: Option<u64>,
}

/// `import` from a Redis server
#[derive(Debug, Default, Args)]
pub struct RedisOptions {
    /// Copy a Redis server instead of a file: redis://USER:PASSWORD@HOST:PORT/DATABASE, where only the host is required, or
    /// rediss:// for TLS. Without DATABASE, it copies all databases. The password can also be in REDISCLI_AUTH
    #[arg(long, value_name = "URL", conflicts_with_all = [
        "file", "format", "resume", "restart", "progress_file", "key", "value", "delimiter", "encoding", "trim", "skip_lines",
    ])]
    pub from: Option<String>,
    /// PEM file with the CA certificates of a rediss:// source
    #[arg(long, requires = "from", conflicts_with = "file", value_name = "FILE")]
    pub from_ca_file: Option<PathBuf>,
    /// The cluster's Redis port, through which --from writes. With --follow, a comma-separated list gives ports to fail over to
    /// [default: that of the local cluster]
    #[arg(long, requires = "from", conflicts_with = "file", value_name = "HOST:PORT")]
    pub to: Option<String>,
    /// The cluster's database for the one in the URL [default: the same number; with a prefix, 0]
    #[arg(long, requires = "from", conflicts_with = "file", value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(0..16))]
    pub to_database: Option<u8>,
    /// Replicate the source's writes until Ctrl-C or SIGTERM, then apply its last ones and report whether the cluster equals it
    #[arg(long, requires = "from", conflicts_with = "file")]
    pub follow: bool,
    /// With --follow, delete the keys under the prefix, in the imported databases, that the source does not have
    #[arg(long, requires = "follow", conflicts_with = "file")]
    pub delete_extra: bool,
    /// With --follow, the room in the temporary directory for writes that are not applied yet [default: 16Gi]
    #[arg(long, requires = "follow", conflicts_with = "file", value_parser = parse_spool_limit, value_name = "SIZE")]
    pub spool_limit: Option<u64>,
}

/// `export`
#[derive(Debug, Default, Args)]
pub struct ExportOptions {
    /// Decode --prefix, --start and --end from base64
    #[arg(long)]
    pub base64_range: bool,
    /// Write CSV for a spreadsheet, with an apostrophe before each cell that would run as a formula. Not for backups: an
    /// import keeps the apostrophes
    #[arg(long, conflicts_with = "resume")]
    pub spreadsheet: bool,
    /// Exit with 0 although CSV holds neither Redis collections nor TTLs. Warnings still name the keys
    #[arg(long)]
    pub allow_loss: bool,
    /// Export all keys as they were at one instant. Needs admin access, and room for a copy of the records in the temporary
    /// directory
    #[arg(long, conflicts_with = "resume")]
    pub consistent: bool,
    /// Write an RDB file for this server or a later one. A pipe then needs no temporary copy [default: the oldest that can
    /// load the data]
    #[arg(long, value_enum, value_name = "SERVER")]
    pub rdb_for: Option<RdbServer>,
}

/// The servers whose RDB version holds all types of data.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum RdbServer {
    #[value(name = "redis-7.4")]
    Redis,
    #[value(name = "valkey-9")]
    Valkey,
}

/// `heat`
#[derive(Debug, Default, Args)]
pub struct HeatOptions {
    /// Instead, record the accesses, and write a self-contained heat map page to this file, or to standard output for -
    #[arg(long, conflicts_with = "ranges", value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Length of the recording, e.g. 30s or 2h [default: 1m]
    #[arg(long = "for", requires = "html", conflicts_with = "ranges", value_parser = parse_some_time, value_name = "TIME")]
    pub duration: Option<Duration>,
}

/// `tiers`
#[derive(Debug, Default, Args)]
pub struct TiersOptions {
    /// Instead, estimate each tier's share of the reads and monthly cost at other sizes, and the days until the slowest tier
    /// is full
    #[arg(long)]
    pub forecast: bool,
    /// Instead, show the size, monthly cost and quota of each prefix rule of the MigrationPolicy
    #[arg(long, conflicts_with = "forecast")]
    pub by_prefix: bool,
}

/// `bench`
#[derive(Debug, Default, Args)]
pub struct BenchOptions {
    /// Percentage of reads, from 0 to 100; the other operations are updates. The workload then only selects the key
    /// distribution [default: the workload's own mix]
    #[arg(long, value_parser = parse_percent, value_name = "PERCENT")]
    pub read_percent: Option<f64>,
    #[command(flatten)]
    pub prefix: PrefixOptions,
}

/// `demo`
#[derive(Debug, Default, Args)]
pub struct DemoOptions {
    /// Instead, follow one write from an offline client through an edge and the Active layer to the Authority layer. The
    /// default manifests are then those of examples/layers
    #[arg(long, conflicts_with_all = ["data", "seconds", "seed"])]
    pub layers: bool,
    /// Write a heat map page of the load to this file
    #[arg(long, conflicts_with = "layers", value_name = "FILE")]
    pub html: Option<PathBuf>,
}

/// The added options. Those of other commands than the one that runs have their defaults.
#[derive(Debug, Default)]
pub struct AddedOptions {
    pub put: PutOptions,
    pub del: DelOptions,
    pub range: RangeOptions,
    pub import: ImportOptions,
    pub redis: RedisOptions,
    pub export: ExportOptions,
    pub heat: HeatOptions,
    pub tiers: TiersOptions,
    pub bench: BenchOptions,
    pub demo: DemoOptions,
    /// Whether `local up` was given `--file`.
    pub has_manifests: bool,
}

impl AddedOptions {
    /// Adds the options to their commands.
    pub fn extend(root: clap::Command) -> clap::Command {
        root.mut_subcommands(|command| match command.get_name() {
            "put" => augment::<PutOptions>(command),
            "del" => DelOptions::extend(command),
            "scan" | "move" => augment::<RangeOptions>(command),
            "import" => augment::<RedisOptions>(augment::<ImportOptions>(command)),
            "export" => augment::<ExportOptions>(command),
            "heat" => augment::<HeatOptions>(command),
            "tiers" => augment::<TiersOptions>(command),
            "demo" => augment::<DemoOptions>(command),
            "bench" => augment::<BenchOptions>(command),
            _ => command,
        })
    }

    /// Reads the options of the command that was given.
    pub fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut added = Self::default();
        match matches.subcommand() {
            Some(("put", matches)) => added.put = PutOptions::from_arg_matches(matches)?,
            Some(("del", matches)) => added.del = DelOptions::from_arg_matches(matches)?,
            Some(("scan" | "move", matches)) => added.range = RangeOptions::from_arg_matches(matches)?,
            Some(("import", matches)) => {
                added.import = ImportOptions::from_arg_matches(matches)?;
                added.redis = RedisOptions::from_arg_matches(matches)?;
            }
            Some(("export", matches)) => added.export = ExportOptions::from_arg_matches(matches)?,
            Some(("heat", matches)) => added.heat = HeatOptions::from_arg_matches(matches)?,
            Some(("tiers", matches)) => added.tiers = TiersOptions::from_arg_matches(matches)?,
            Some(("demo", matches)) => added.demo = DemoOptions::from_arg_matches(matches)?,
            Some(("bench", matches)) => added.bench = BenchOptions::from_arg_matches(matches)?,
            Some(("local", matches)) => {
                let source = matches.subcommand_matches("up").and_then(|up| up.value_source("file"));
                added.has_manifests = source == Some(ValueSource::CommandLine);
            }
            _ => {}
        }
        Ok(added)
    }
}

/// Keeps the command's description, which clap would replace with the doc comment of `T`.
fn augment<T: Args>(command: clap::Command) -> clap::Command {
    let about = command.get_about().cloned().unwrap_or_default();
    T::augment_args(command).about(about)
}

fn parse_base64(text: &str) -> Result<Bytes, String> {
    decode_base64(text)
        .map(Bytes::from)
        .map_err(|error| format!("expected base64 (standard alphabet, padded): {error}"))
}

fn parse_spool_limit(text: &str) -> Result<u64, String> {
    Some(parse_bytes(text)?).filter(|bytes| *bytes >= 1 << 20).ok_or_else(|| "expected at least 1Mi".to_owned())
}

fn parse_percent(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|percent| (0.0..=100.0).contains(percent)).ok_or("expected a number from 0 to 100")
}

fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !matches!(byte, b'"' | b'\r' | b'\n') => Ok(*byte),
        _ => Err("expected tab, or one ASCII character other than a quote or a line ending"),
    }
}
