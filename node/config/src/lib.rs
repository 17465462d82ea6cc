//! The file a storage node is started with: `thermocline-node --config FILE`.
//!
//! Types alone, no I/O and no checks: the node validates (its errors name the field and say what is allowed), a home
//! such as the local fleet or the operator writes. YAML, camelCase, unknown fields refused.

mod file;
mod layers;
mod memory;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde::de::{Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

pub use file::{
    ANNOUNCED_HOST_VARIABLE, BACKGROUND_JOBS_KEY, BATCH_GET_LIMIT_VARIABLE, NodeFile, READ_CONFIRMATION_VARIABLE,
    REDIS_CLUSTER_VARIABLE, REDIS_LISTEN_VARIABLE, ReadConfirmation, RedisClusterConfig, SECURITY_DIRECTORY_KEY,
    SNAPSHOT_RATE_VARIABLE,
};
pub use layers::{ArchiveConfig, AuthorityConfig, EdgeConfig, RedisConfig};
pub use memory::{MINIMUM_MEMORY_BYTES, MemoryBudget, memory_shortfall};

/// The exit status of a node that refuses what it is started with (flags, configuration, a folder that is not its own):
/// starting it again changes nothing.
pub const MISUSED_EXIT: u8 = 2;

/// The exit status of a replicated node that misses a part of its files. Their device may only be unmounted.
pub const STATE_MISSING_EXIT: u8 = 4;

/// The exit status of a replicated node whose Raft log, WAL or metadata is corrupt, truncated or reverted.
pub const STATE_DAMAGED_EXIT: u8 = 5;

/// What holds where a field is left out. The engine and the API types have their own, and tests compare them with these.
pub mod defaults {
    use std::time::Duration;

    /// Of `highWatermarkPercent`.
    pub const HIGH_WATERMARK_PERCENT: u32 = 85;
    /// Of `lowWatermarkPercent`.
    pub const LOW_WATERMARK_PERCENT: u32 = 75;
    /// Of a policy's `evaluationInterval`.
    pub const EVALUATION_INTERVAL: Duration = Duration::from_secs(60 * 60);
    /// Of a policy's `hysteresis`.
    pub const HYSTERESIS: f64 = 2.0;
    /// Of a policy's `minResidency`.
    pub const MIN_RESIDENCY: Duration = Duration::from_secs(10 * 60);
}

/// Everything a node needs to start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeConfig {
    /// The node's name, unique in its cluster.
    pub node: String,
    /// The cluster's name. A data directory of another cluster is refused.
    pub cluster: String,
    /// The listen addresses, each as `IP:port`.
    pub listen: Listen,
    /// The key range of a standalone node. Default: all keys.
    #[serde(default)]
    pub range: OwnedRange,
    /// The directory of the WAL and of RocksDB's metadata. Default: `root` under the fastest tier's path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<PathBuf>,
    /// Makes the node a member of a replicated cluster. Without it, the node is standalone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<ShardsConfig>,
    /// Default durability of writes on a standalone node: `sync`, `wal` (default) or `buffered`. It has no effect with
    /// `shards`, because a replicated cluster syncs every write on a majority of the shard's voters.
    #[serde(default)]
    pub durability: DefaultDurability,
    /// The memory limit of the process, such as `512Mi`. Default: the smaller of the cgroup's limit and the host's memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_limit: Option<String>,
    /// One to four tiers, fastest first.
    pub tiers: Vec<TierConfig>,
    /// The initial tiering policy. Optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<PolicyConfig>,
}

/// The three listeners of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Listen {
    /// gRPC `thermocline.v1.Kv`, health and reflection.
    #[serde(deserialize_with = "address")]
    pub kv: SocketAddr,
    /// gRPC `thermocline.v1.Admin`.
    #[serde(deserialize_with = "address")]
    pub admin: SocketAddr,
    /// HTTP: `/metrics`, `/healthz`, `/readyz`.
    #[serde(deserialize_with = "address")]
    pub http: SocketAddr,
    /// Raft and other traffic between nodes. A standalone node has none.
    #[serde(default, deserialize_with = "optional_address", skip_serializing_if = "Option::is_none")]
    pub peer: Option<SocketAddr>,
}

/// Reads what is listened at. The standard library's own refusal does not say what an address is.
struct Address;

impl Visitor<'_> for Address {
    type Value = SocketAddr;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IP:PORT, such as 127.0.0.1:7400")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<SocketAddr, E> {
        text.parse().map_err(|_| E::invalid_value(Unexpected::Str(text), &self))
    }
}

fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    deserializer.deserialize_str(Address)
}

fn optional_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SocketAddr>, D::Error> {
    #[derive(Deserialize)]
    struct Given(#[serde(deserialize_with = "address")] SocketAddr);
    Option::<Given>::deserialize(deserializer).map(|given| given.map(|Given(address)| address))
}

/// A node of a cluster with shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ShardsConfig {
    /// The cluster's permanent id. A node with data of another cluster is refused.
    pub cluster_id: String,
    /// `host:port` of the peer ports of other nodes. One reachable seed is enough.
    #[serde(default)]
    pub seeds: Vec<String>,
    /// The node's zone. The replicas of a shard are spread across zones.
    #[serde(default)]
    pub zone: String,
    /// The host at which others reach the node, if they cannot use its listen address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// The source IP address of connections to other nodes. Default: chosen by the operating system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<IpAddr>,
}

/// A half-open range of keys, as text (UTF-8); empty means unbounded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct OwnedRange {
    /// The first key, inclusive. Default: unbounded.
    #[serde(default)]
    pub start: String,
    /// The end key, exclusive. Default: unbounded.
    #[serde(default)]
    pub end: String,
}

/// Default durability of writes on a standalone node. It has no effect in a replicated cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DefaultDurability {
    /// Acknowledged after a group fsync.
    Sync,
    /// Acknowledged when the write-ahead log has it in the page cache.
    #[default]
    Wal,
    /// Acknowledged from memory; written within 5 ms.
    Buffered,
}

/// One tier of the node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TierConfig {
    /// The tier's name. It is only a label: a file on the device identifies the tier.
    pub name: String,
    /// The tier's fixed position: lower is faster. Ranks may have gaps.
    pub rank: u32,
    /// `NVMe`, `SSD` or `HDD`.
    pub medium: String,
    /// The tier's directory.
    pub path: PathBuf,
    /// The tier's capacity, such as `1Gi`.
    pub size: String,
    /// The space to keep free on the device. Default: the smaller of 5 % of `size` and 1 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve: Option<String>,
    /// The fill level at which eviction starts. Default: [`defaults::HIGH_WATERMARK_PERCENT`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub high_watermark_percent: Option<u32>,
    /// The fill level at which eviction stops. Default: [`defaults::LOW_WATERMARK_PERCENT`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub low_watermark_percent: Option<u32>,
    /// Emulates a slower medium by limiting reads and writes to these bytes per second, such as `50Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub throttle: Option<String>,
    /// Overrides of the medium's RocksDB profile.
    #[serde(default, skip_serializing_if = "ProfileConfig::is_default")]
    pub profile: ProfileConfig,
}

/// Overrides of the engine profile; a field that is absent keeps the medium's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProfileConfig {
    /// Share of the block cache, e.g. `4Gi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<String>,
    /// Size of a write buffer, e.g. `128Mi`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_buffer: Option<String>,
    /// Kind of the filter: `bloom` or `ribbon`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// Bits per key of the filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter_bits: Option<u32>,
    /// `none`, `lz4`, `snappy` or `zstd`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression: Option<String>,
    /// Level of `zstd`, 1 to 19.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression_level: Option<i32>,
    /// Size of the zstd dictionary, e.g. `16Ki`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression_dictionary: Option<String>,
    /// Overrides `compression` for single levels, such as `"0": none`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub compression_per_level: BTreeMap<String, String>,
    /// Size of a data block, e.g. `16Ki`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub block_size: Option<String>,
    /// Table files kept open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_files: Option<u32>,
}

impl ProfileConfig {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The policy of moves between media.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PolicyConfig {
    /// The policy's version, which the node reports. Increase it with every change.
    #[serde(default)]
    pub generation: u64,
    /// Pauses tier moves.
    #[serde(default)]
    pub paused: bool,
    /// One entry per tier but the slowest, fastest first.
    #[serde(default)]
    pub temperatures: Vec<TemperatureConfig>,
    /// The interval at which data is classified. Default: `1h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evaluation_interval: Option<String>,
    /// The ratio of the read rate that promotes a key to the rate that demotes it. Default: 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hysteresis: Option<f64>,
    /// The minimum time that moved data stays in its new tier. Default: `10m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_residency: Option<String>,
    /// The rate limit of tier moves, such as `64Mi`. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<String>,
}

/// What earns a key its place in a tier.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TemperatureConfig {
    /// The tier's name.
    pub tier: String,
    /// The number of reads in `per` above which a key qualifies for the tier.
    pub reads: f64,
    /// The period of `reads`, such as `24h`.
    pub per: String,
    /// The maximum age of the key's last read, such as `1h`.
    pub read_within: String,
}
