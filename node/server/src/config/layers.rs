//! Checks the sections that select a node's layer and its optional services. Pure.

use std::path::PathBuf;
use std::time::Duration;

use thermocline_node_config::{EdgeConfig, NodeConfig, NodeFile};
use tonic::codegen::http::uri::Authority;

use super::amounts::{duration, size};
use super::error::Problems;
use super::{ByteSize, Settings, check};
use crate::owned_range::OwnedRange;

const MIN_CACHE_SIZE: ByteSize = ByteSize::mebibytes(1);
const DEFAULT_REDIS_STALENESS: Duration = Duration::from_secs(1);
const MIN_REDIS_STALENESS: Duration = Duration::from_millis(100);
const VALIDATORS: usize = 4;

/// The checked `edge` section.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EdgeSettings {
    /// The region whose clients the edge serves.
    pub region: String,
    /// `host:port` of Active nodes; at least one.
    pub upstream: Vec<String>,
    /// The capacity of the cache. `None`: derived from the memory limit.
    pub cache_size: Option<ByteSize>,
    /// The staleness bound of reads on the Redis port.
    pub redis_max_staleness: Duration,
}

/// The settings of a node of any layer. They are valid only if no problem was noted.
pub(super) fn settings(problems: &mut Problems, file: &NodeFile) -> Option<Settings> {
    if file.config.shards.is_none() {
        let has_stray_redis = file.redis.is_some() && file.edge.is_none();
        forbid(problems, "without `shards`", [("archive", file.archive.is_some()), ("redis", has_stray_redis)]);
    }
    if let Some(archive) = &file.archive {
        addresses(problems, "archive.validators", &archive.validators);
        if archive.validators.len() != VALIDATORS {
            problems.add("archive.validators", format!("has {} entries", archive.validators.len()), "4 addresses");
        }
    }
    if file.edge.is_some() {
        forbid(problems, "on an edge", [("authority", file.authority.is_some())]);
        return of_edge(problems, &file.config);
    }
    if file.authority.is_some() {
        of_validator(problems, &file.config)
    } else {
        check::settings(problems, &file.config)
    }
}

pub(super) fn edge(problems: &mut Problems, config: &EdgeConfig) -> EdgeSettings {
    if config.upstream.is_empty() {
        problems.add("edge.upstream", "is empty", "the client address of at least one Active node");
    }
    addresses(problems, "edge.upstream", &config.upstream);
    let cache_size = config.cache_size.as_ref().and_then(|text| size(problems, "edge.cacheSize", text, MIN_CACHE_SIZE));
    let redis_max_staleness = config
        .redis_max_staleness
        .as_ref()
        .and_then(|text| duration(problems, "edge.redisMaxStaleness", text, MIN_REDIS_STALENESS))
        .unwrap_or(DEFAULT_REDIS_STALENESS);
    EdgeSettings { region: config.region.clone(), upstream: config.upstream.clone(), cache_size, redis_max_staleness }
}

/// An edge stores nothing, so its settings have no tiers and an empty root.
fn of_edge(problems: &mut Problems, config: &NodeConfig) -> Option<Settings> {
    check::name(problems, "node", &config.node);
    check::name(problems, "cluster", &config.cluster);
    check::listeners(problems, &config.listen);
    let storage = [
        ("tiers", !config.tiers.is_empty()),
        ("root", config.root.is_some()),
        ("range", config.range != Default::default()),
        ("policy", config.policy.is_some()),
        ("shards", config.shards.is_some()),
        ("listen.peer", config.listen.peer.is_some()),
    ];
    forbid(problems, "on an edge", storage);
    let memory_limit =
        config.memory_limit.as_ref().and_then(|text| size(problems, "memoryLimit", text, check::LEAST_MEMORY));
    Some(Settings {
        node: config.node.clone(),
        cluster: config.cluster.clone(),
        listen_kv: config.listen.kv,
        listen_admin: config.listen.admin,
        listen_http: config.listen.http,
        listen_peer: None,
        range: OwnedRange::new("", "")?,
        shards: None,
        root: PathBuf::new(),
        durability: config.durability,
        memory_limit,
        tiers: Vec::new(),
        policy: None,
    })
}

/// A validator has the settings of a standalone node. It ignores `listen.peer`, because validators use their admin ports.
fn of_validator(problems: &mut Problems, config: &NodeConfig) -> Option<Settings> {
    let mut standalone = config.clone();
    forbid(problems, "on a validator", [("shards", standalone.shards.take().is_some())]);
    standalone.listen.peer = None;
    check::settings(problems, &standalone)
}

fn forbid<const N: usize>(problems: &mut Problems, place: &str, fields: [(&str, bool); N]) {
    for (field, _) in fields.into_iter().filter(|(_, is_set)| *is_set) {
        problems.add(field, "is set", format!("not {place}; remove the field"));
    }
}

fn addresses(problems: &mut Problems, field: &str, addresses: &[String]) {
    let is_complete = |parsed: Authority| !parsed.host().is_empty() && parsed.port_u16().is_some_and(|port| port > 0);
    for (index, address) in addresses.iter().enumerate() {
        if address.contains('@') || !address.parse().is_ok_and(is_complete) {
            problems.add(format!("{field}[{index}]"), format!("{address:?} is not an address"), "HOST:PORT");
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{ConfigError, parse_tuned};

    fn invalid_fields(rest: &str) -> Vec<String> {
        let common = "node: a\ncluster: c\nlisten: {kv: '127.0.0.1:0', admin: '127.0.0.1:0', http: '127.0.0.1:0'}\n";
        match parse_tuned(&format!("{common}{rest}"), "test", &[]) {
            Ok(_) => Vec::new(),
            Err(ConfigError::Invalid { problems }) => problems.into_iter().map(|problem| problem.field).collect(),
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn an_edge_needs_upstream_addresses_and_takes_no_storage() {
        assert!(invalid_fields("edge: {upstream: ['localhost:7400', '[::1]:7400']}").is_empty());
        assert_eq!(
            invalid_fields("redis: {listen: '127.0.0.1:0'}\nedge: {upstream: ['localhost:1'], redisMaxStaleness: 1ms}"),
            ["edge.redisMaxStaleness"]
        );
        assert_eq!(invalid_fields("edge: {upstream: []}"), ["edge.upstream"]);
        assert_eq!(
            invalid_fields("root: /data\nedge: {upstream: [localhost], cacheSize: 1Ki}"),
            ["root", "edge.upstream[0]", "edge.cacheSize"]
        );
    }

    #[test]
    fn protocol_settings_are_checked() {
        let invalid = |limit: &str, host: &str| {
            let settings = format!("batchGetLimit: {limit}\nredisCluster: {{announcedHost: '{host}'}}");
            invalid_fields(&format!("edge: {{upstream: ['localhost:7400']}}\n{settings}"))
        };
        assert!(invalid("4Mi", "fd00::1").is_empty());
        for host in ["", "cache:6379", "two words"] {
            assert_eq!(invalid("large", host), ["batchGetLimit", "redisCluster.announcedHost"]);
        }
    }

    #[test]
    fn a_validator_needs_tiers() {
        assert_eq!(invalid_fields("authority: {cell: a}"), ["tiers"]);
    }
}
