//! The whole configuration file: [`NodeConfig`], and the fields that were added after that exhaustive struct was released.

use std::path::PathBuf;

use serde::Deserialize;

use crate::{
    ArchiveConfig, AuthorityConfig, DefaultDurability, EdgeConfig, Listen, NodeConfig, OwnedRange, PolicyConfig,
    RedisConfig, ShardsConfig, TierConfig,
};

/// The key of the background job limit: in the file, and in a tier's profile in the SetTiers call.
pub const BACKGROUND_JOBS_KEY: &str = "backgroundJobs";
/// The key of [`NodeFile::security_directory`].
pub const SECURITY_DIRECTORY_KEY: &str = "securityDirectory";
/// The environment variable that overrides [`NodeFile::read_confirmation`]. Builds without leases refuse the field, but ignore this.
pub const READ_CONFIRMATION_VARIABLE: &str = "THERMOCLINE_READ_CONFIRMATION";
/// The environment variable that overrides [`NodeFile::batch_get_limit`], for the same reason.
pub const BATCH_GET_LIMIT_VARIABLE: &str = "THERMOCLINE_BATCH_GET_LIMIT";
/// The environment variable that overrides [`NodeFile::snapshot_bytes_per_second`].
pub const SNAPSHOT_RATE_VARIABLE: &str = "THERMOCLINE_SNAPSHOT_BYTES_PER_SECOND";
/// The environment variable that overrides [`RedisConfig::listen`].
pub const REDIS_LISTEN_VARIABLE: &str = "THERMOCLINE_REDIS_LISTEN";
/// The environment variable that overrides [`RedisClusterConfig::enabled`].
pub const REDIS_CLUSTER_VARIABLE: &str = "THERMOCLINE_REDIS_CLUSTER_ENABLED";
/// The environment variable that overrides [`RedisClusterConfig::announced_host`].
pub const ANNOUNCED_HOST_VARIABLE: &str = "THERMOCLINE_REDIS_CLUSTER_ANNOUNCED_HOST";

/// How a shard's leader confirms that it still leads before it serves a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum ReadConfirmation {
    /// By a leader lease, which assumes bounded clock drift.
    Lease,
    /// By a round trip to a quorum.
    Quorum,
}

/// The replies to the Redis command `CLUSTER`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct RedisClusterConfig {
    /// With `false`, the command fails. Default: `true`.
    pub enabled: Option<bool>,
    /// The primary's DNS name or IP address. Default: the connection's local address, or with TLS a name that the certificate has.
    pub announced_host: Option<String>,
}

/// Everything that a configuration file can contain.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "Fields")]
#[non_exhaustive]
pub struct NodeFile {
    /// The fields that every build knows.
    pub config: NodeConfig,
    /// The most flushes and compactions that run at once, 2 to 64. Default: two for each tier, plus three, and more from eight cores on.
    pub background_jobs: Option<u32>,
    /// The directory with `ca.crt`, `tls.crt`, `tls.key` and `access.json`. Without it, the node has no TLS or authentication.
    pub security_directory: Option<PathBuf>,
    /// The only directory in which checkpoints may be created. Default with `securityDirectory`: `checkpoints` under `root`.
    pub checkpoint_directory: Option<PathBuf>,
    /// Set on an edge.
    pub edge: Option<EdgeConfig>,
    /// Set on a validator.
    pub authority: Option<AuthorityConfig>,
    /// The cell to which an Active node ships its changes.
    pub archive: Option<ArchiveConfig>,
    /// The Redis listener of an Active node or an edge.
    pub redis: Option<RedisConfig>,
    /// `lease` or `quorum`. Default: `lease`, unless a build without leases bootstrapped the cluster.
    pub read_confirmation: Option<ReadConfirmation>,
    /// The size limit of a BatchGet response, for a call that states none. Default: the largest response.
    pub batch_get_limit: Option<String>,
    /// The rate limit of all snapshots that the node sends for repairs and moves, at least `1Mi`. Default: `256Mi`.
    pub snapshot_bytes_per_second: Option<String>,
    /// The replies to the Redis command `CLUSTER`.
    pub redis_cluster: RedisClusterConfig,
}

/// Repeats the fields of [`NodeConfig`], because `serde(flatten)` accepts unknown fields and loses the position of errors.
#[derive(Deserialize)]
#[serde(rename = "NodeConfig", expecting = "struct NodeConfig", rename_all = "camelCase", deny_unknown_fields)]
struct Fields {
    node: String,
    cluster: String,
    listen: Listen,
    #[serde(default)]
    range: OwnedRange,
    root: Option<PathBuf>,
    shards: Option<ShardsConfig>,
    #[serde(default)]
    durability: DefaultDurability,
    memory_limit: Option<String>,
    #[serde(default)]
    tiers: Vec<TierConfig>,
    policy: Option<PolicyConfig>,
    background_jobs: Option<u32>,
    security_directory: Option<PathBuf>,
    checkpoint_directory: Option<PathBuf>,
    edge: Option<EdgeConfig>,
    authority: Option<AuthorityConfig>,
    archive: Option<ArchiveConfig>,
    redis: Option<RedisConfig>,
    read_confirmation: Option<ReadConfirmation>,
    batch_get_limit: Option<String>,
    snapshot_bytes_per_second: Option<String>,
    #[serde(default)]
    redis_cluster: RedisClusterConfig,
}

impl From<Fields> for NodeFile {
    fn from(fields: Fields) -> Self {
        let Fields { node, cluster, listen, range, root, shards, durability, memory_limit, tiers, policy, .. } = fields;
        let config = NodeConfig { node, cluster, listen, range, root, shards, durability, memory_limit, tiers, policy };
        let Fields { background_jobs, security_directory, checkpoint_directory, .. } = fields;
        let Fields { edge, authority, archive, redis, read_confirmation, batch_get_limit, redis_cluster, .. } = fields;
        Self {
            config,
            background_jobs,
            security_directory,
            checkpoint_directory,
            edge,
            authority,
            archive,
            redis,
            read_confirmation,
            batch_get_limit,
            snapshot_bytes_per_second: fields.snapshot_bytes_per_second,
            redis_cluster,
        }
    }
}
