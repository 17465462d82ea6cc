//! The arguments of `backup`, `restore` and `verify`.

use std::{path::PathBuf, sync::LazyLock, time::Duration};

use clap::Args;
use jiff::Timestamp;
use thermocline_backup::{BackupName, SourceChoice};

use crate::output::{parse_bytes, parse_time};

const RANGE_FLAGS: [&str; 4] = ["start", "end", "base64", "stored_keys"];

static DEFAULT_REGION: LazyLock<String> = LazyLock::new(|| {
    let region = std::env::var("AWS_DEFAULT_REGION").ok().filter(|region| !region.is_empty());
    region.unwrap_or_else(|| "us-east-1".to_owned())
});

#[derive(Debug, Args)]
pub struct RepositoryArguments {
    /// Repository: s3://BUCKET/PREFIX, or file:///DIRECTORY on this host. S3 credentials come from AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or from AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE
    #[allow(rustdoc::bare_urls)] // This is help text.
    pub url: String,
    /// Bandwidth limit in bytes per second, e.g. 20Mi
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub rate: Option<u64>,
    /// How long to retry while the cluster or the S3 server is unavailable
    #[arg(long, value_name = "TIME", value_parser = parse_time, default_value = "2m")]
    pub retry_for: Duration,
    /// URL of an S3-compatible server other than AWS
    #[arg(long, value_name = "URL", env = "AWS_ENDPOINT_URL", hide_env_values = true)]
    pub s3_endpoint: Option<String>,
    /// Region of the bucket. AWS_DEFAULT_REGION changes the default
    #[arg(long, value_name = "REGION", env = "AWS_REGION", default_value = DEFAULT_REGION.as_str())]
    pub s3_region: String,
    /// CA certificates of the S3 server, in place of the system's
    #[arg(long, value_name = "FILE", env = "AWS_CA_BUNDLE")]
    pub s3_ca_file: Option<PathBuf>,
    /// Take the S3 settings from the kubectl plugin, on standard input
    #[arg(long, hide = true)]
    pub relayed: bool,
}

#[derive(Debug, Args)]
pub struct BackupArguments {
    /// Name of the backup. Without it, a new backup is named after the time, and --verify reads the newest
    #[arg(long)]
    pub name: Option<BackupName>,
    /// List the complete backups instead
    #[arg(long, group = "action", conflicts_with = "name")]
    pub list: bool,
    /// Download a backup and check its checksums instead
    #[arg(long, group = "action")]
    pub verify: bool,
    /// Delete the backup --name instead, and all data that no other backup needs
    #[arg(long, group = "action", requires = "name")]
    pub delete: bool,
    #[command(flatten)]
    pub repository: RepositoryArguments,
}

#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// Name of the backup. Without it, an unfinished restore resumes, or the newest backup is restored
    #[arg(long)]
    pub name: Option<BackupName>,
    /// Restore the state at this time, e.g. 2026-05-04T09:30:00Z, which needs a continuous BackupSchedule. `latest` is the
    /// newest state, including the changes since the newest backup
    #[arg(long, value_name = "TIME", value_parser = parse_point, conflicts_with = "name")]
    pub at: Option<SourceChoice>,
    /// Restore the newest backup or point in time that is not after this time, however old it is
    #[arg(long, value_name = "TIME", value_parser = parse_timestamp, conflicts_with_all = ["name", "at"])]
    pub before: Option<Timestamp>,
    /// Restore only the keys with this prefix, in every Redis database. The cluster may have other keys
    #[arg(long, conflicts_with_all = RANGE_FLAGS)]
    pub prefix: Option<String>,
    /// Give the restored keys this prefix in place of --prefix
    #[arg(long = "as", value_name = "PREFIX", requires = "prefix", conflicts_with_all = RANGE_FLAGS)]
    pub new_prefix: Option<String>,
    /// Restore only the keys from this one on, as `scan` lists them. The cluster may have other keys
    #[arg(long, value_name = "KEY")]
    pub start: Option<String>,
    /// Restore only the keys before this one
    #[arg(long, value_name = "KEY")]
    pub end: Option<String>,
    /// --start and --end are in base64
    #[arg(long)]
    pub base64: bool,
    /// Take the range as that of a shard, with the other Redis databases and the function libraries that are stored in it
    #[arg(long)]
    pub stored_keys: bool,
    /// First delete the keys of the destination prefix or range, or else all keys. Asks for confirmation
    #[arg(long)]
    pub replace: bool,
    /// Confirm --replace without a prompt
    #[arg(long)]
    pub yes: bool,
    /// Let --replace delete the keys even if the backup does not seem to fit
    #[arg(long, requires = "replace")]
    pub skip_space_check: bool,
    /// Give up an unfinished restore instead, and let clients use the records that it has loaded. A prefix or range chooses among several
    #[arg(long, conflicts_with_all = ["name", "at", "before", "replace"])]
    pub abandon: bool,
    #[command(flatten)]
    pub repository: RepositoryArguments,
}

#[derive(Debug, Args)]
pub struct VerifyArguments {
    /// Check only this backup. Without it, the newest backup and the change log are checked
    #[arg(long)]
    pub name: Option<BackupName>,
    /// Check every backup and the change log
    #[arg(long, conflicts_with = "name")]
    pub all: bool,
    #[command(flatten)]
    pub repository: RepositoryArguments,
}

fn parse_point(text: &str) -> Result<SourceChoice, String> {
    if text == "latest" {
        return Ok(SourceChoice::Latest);
    }
    parse_timestamp(text).map(SourceChoice::At).map_err(|expected| format!("{expected}, or `latest`"))
}

fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    text.parse().map_err(|_| "expected an RFC 3339 time with its offset, such as 2026-05-04T09:30:00Z".to_owned())
}
