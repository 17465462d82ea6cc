//! The sections of the configuration file that select a node's layer and its optional services.

use std::net::SocketAddr;
use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

/// Makes the node an edge: an in-memory cache in front of the Active layer. It has no `tiers`, `root` or `shards`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct EdgeConfig {
    /// The region whose clients the edge serves.
    #[serde(default)]
    pub region: String,
    /// `host:port` of the client ports of Active nodes, or of their load balancer.
    pub upstream: Vec<String>,
    /// The capacity of the cache, such as `256Mi`. Default: derived from the memory limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache_size: Option<String>,
    /// The staleness bound of reads on the Redis port, at least `100ms`. Default: `1s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_max_staleness: Option<String>,
}

/// Makes the node a validator of the Authority layer. It has `tiers` and `listen.peer`, but no `shards`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct AuthorityConfig {
    /// The id of the validator's cell, which no other cell may have.
    pub cell: String,
    /// Whether the validator only votes, and stores no records.
    #[serde(default)]
    pub witness: bool,
    /// How long a version is kept after it was overwritten or deleted. All four validators must agree. Default: forever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_seconds: Option<NonZeroU64>,
}

/// Makes an Active node ship its committed changes to the Authority layer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct ArchiveConfig {
    /// The id of the cell.
    pub cell: String,
    /// `host:port` of the client ports of the cell's four validators. The witness is the last.
    pub validators: Vec<String>,
}

/// Makes an Active node or an edge serve the Redis protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct RedisConfig {
    /// The address of the listener.
    #[serde(deserialize_with = "crate::address")]
    pub listen: SocketAddr,
}

impl RedisConfig {
    /// A listener on this address.
    #[must_use]
    pub const fn new(listen: SocketAddr) -> Self {
        Self { listen }
    }
}
