//! Every metric of the node: name, help, kind and labels stand once, here.
//!
//! Base units, `_total` on counters, a label `tier` where a figure belongs to one; never a label for keys or shards,
//! whose number has no bound. Calls are counted as they happen ([`NodeMetrics`]); what the engine counts itself is read
//! when somebody asks ([`snapshot`]).

pub(crate) mod clock;
mod feed;
mod maintenance;
mod mobile;
mod redis;
mod replicas;
mod requests;
mod resources;
mod security;
pub mod snapshot;
mod storage;
mod traffic;

use prometheus::Registry;
use prometheus::core::Collector;

pub use replicas::ReplicaFigures;
pub use requests::{NodeMetrics, RequestTimer, Rpc};
pub(crate) use resources::ListenerMetrics;
pub(crate) use security::SecurityMetrics;
pub(crate) use storage::StorageFigures;
pub use traffic::{Metered, MeteredResponse};

/// From a row-cache hit (tens of microseconds with the transport) to the longest a client waits; a factor of about 2.5
/// between buckets tells a cache from a device and a device from a queue.
const BUCKETS: [f64; 14] =
    [0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0];

/// What a metric does over time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only grows, from the start of the process.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts by bucket.
    Histogram,
}

/// One metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Definition {
    /// Its name.
    pub name: &'static str,
    /// What it says and, where that helps, when to worry.
    pub help: &'static str,
    /// What it does over time.
    pub kind: Kind,
    /// Its labels.
    pub labels: &'static [&'static str],
}

fn registered<C: Collector + Clone + 'static>(registry: &Registry, collector: C) -> prometheus::Result<C> {
    registry.register(Box::new(collector.clone())).map(|()| collector)
}

macro_rules! definitions {
    ($($constant:ident = $kind:ident $name:literal [$($label:literal),*] $help:literal;)+) => {
        $(
            #[doc = $help]
            pub const $constant: Definition = Definition {
                name: $name,
                help: $help,
                kind: Kind::$kind,
                labels: &[$($label),*],
            };
        )+
        /// Every metric of the node, in the order of the documentation.
        pub const ALL: &[Definition] = &[$($constant),+];
    };
}

// After the macro, which it uses.
pub mod authority;
pub mod edge;

definitions! {
    BUILD = Gauge "thermocline_build_info" ["version"] "Always 1. The label is the version of the node.";
    UPTIME = Gauge "thermocline_uptime_seconds" [] "Time since the node started serving.";
    HEALTH = Gauge "thermocline_health" ["state"] "1 for the node's current state (serving, read_only, not_serving or draining), 0 for the others. Alert on not_serving.";
    UNFIT = Gauge "thermocline_node_unfit" ["cause"] "1 while the node gives leadership to healthier replicas for this cause: disk_failed, disk_full, clock, damaged or tier_full.";

    REQUESTS = Counter "thermocline_requests_total" ["rpc", "code"] "Completed data plane requests, by RPC and gRPC status code.";
    REQUEST_DURATION = Histogram "thermocline_request_duration_seconds" ["rpc"] "Latency of data plane requests, including the time in the admission queue.";
    REQUESTS_IN_FLIGHT = Gauge "thermocline_requests_in_flight" [] "Data plane requests in flight.";
    MOBILE_REQUESTS = Counter "thermocline_mobile_requests_total" ["operation"] "Calls of mobile stores, by operation: pull (a read of the change feed), push (a batch of queued writes), conflict, fetch (an evicted value) or marker.";
    RECEIVED_BYTES = Counter "thermocline_received_bytes_total" [] "Bytes of data plane request messages. A forwarded request counts on both nodes.";
    SENT_BYTES = Counter "thermocline_sent_bytes_total" [] "Bytes of data plane response messages. A forwarded request counts on both nodes.";
    CLIENT_WRITES = Counter "thermocline_client_writes_total" [] "Keys that clients wrote or deleted. Only the shard's leader counts them, also when a condition fails.";
    ADMISSION_RUNNING = Gauge "thermocline_admission_running" ["pool"] "Admitted requests that are running in the engine, by admission pool (requests or scans).";
    ADMISSION_WAITING = Gauge "thermocline_admission_waiting" ["pool"] "Requests in the admission queue. A persistently long queue indicates overload.";
    ADMISSION_REFUSED = Counter "thermocline_admission_refused_total" ["pool"] "Requests refused because the admission queue was full.";

    READS = Counter "thermocline_reads_total" [] "Keys read, from the row cache or a tier.";
    WRITES = Counter "thermocline_writes_total" [] "Keys written to the engine. Every data replica counts them.";
    DELETES = Counter "thermocline_deletes_total" [] "Keys deleted in the engine. Every data replica counts them.";
    SCANS = Counter "thermocline_scans_total" [] "Scans started.";
    REFUSED = Counter "thermocline_writes_refused_total" [] "Writes refused because a device or all tiers are full.";
    READ_DURATION = Histogram "thermocline_read_duration_seconds" [] "Latency of engine reads that missed the row cache.";
    WRITE_DURATION = Histogram "thermocline_write_duration_seconds" [] "Latency of engine writes.";
    STALL = Counter "thermocline_stall_seconds_total" [] "Time that writes spent in RocksDB write stalls. It should stay at 0.";
    STALL_EVENTS = Counter "thermocline_stalls_total" [] "Times that a tier entered a RocksDB write stall condition (delayed or stopped).";
    WAL_BYTES = Counter "thermocline_wal_written_bytes_total" [] "Bytes written to the write-ahead log.";
    CORRUPT_COMPACTIONS = Counter "thermocline_corrupt_compactions_total" [] "Compactions that found corrupt blocks. Any increase is a reason to replace the device.";

    ROW_CACHE_HITS = Counter "thermocline_row_cache_hits_total" [] "Reads served from the row cache.";
    ROW_CACHE_MISSES = Counter "thermocline_row_cache_misses_total" [] "Reads that missed the row cache.";
    ROW_CACHE_BYTES = Gauge "thermocline_row_cache_bytes" [] "Bytes in the row cache.";
    ROW_CACHE_CAPACITY = Gauge "thermocline_row_cache_capacity_bytes" [] "Capacity of the row cache.";
    BLOCK_CACHE_HITS = Counter "thermocline_block_cache_hits_total" [] "Blocks found in the block cache.";
    BLOCK_CACHE_MISSES = Counter "thermocline_block_cache_misses_total" [] "Blocks that missed the block cache and were read from a device.";
    BLOCK_CACHE_BYTES = Gauge "thermocline_block_cache_bytes" [] "Bytes in the block cache.";
    BLOCK_CACHE_CAPACITY = Gauge "thermocline_block_cache_capacity_bytes" [] "Capacity of the block cache.";
    FILTER_HITS = Counter "thermocline_filter_hits_total" [] "File lookups that a Bloom or Ribbon filter avoided (true negatives).";
    FILTER_MISSES = Counter "thermocline_filter_misses_total" [] "File lookups that passed a Bloom or Ribbon filter but found no key (false positives).";
    PREFETCHED = Counter "thermocline_prefetched_bytes_total" [] "Bytes prefetched.";
    PREFETCH_USED = Counter "thermocline_prefetch_used_bytes_total" [] "Prefetched bytes that were later read.";
    PREFETCH_ENABLED = Gauge "thermocline_prefetch_enabled" [] "1 while prefetching is enabled. The engine disables it when under 60 % of the prefetched bytes are read.";
    HEAT_BYTES = Gauge "thermocline_heat_tracker_bytes" [] "Memory used by heat tracking, including the read counts that decide placement.";

    TIER_SIZE = Gauge "thermocline_tier_size_bytes" ["tier"] "Size of the tier's live SST files and memtables.";
    TIER_CAPACITY = Gauge "thermocline_tier_capacity_bytes" ["tier"] "Capacity of the tier: the smaller of its configured size and the space that its file system has for it.";
    TIER_LOGICAL = Gauge "thermocline_tier_logical_bytes" ["tier"] "Estimated size of the tier's keys and values before compression.";
    TIER_KEYS = Gauge "thermocline_tier_keys" ["tier"] "Estimated number of keys in the tier, without deleted ones. At least 1 while the tier has any record.";
    TIER_READS = Counter "thermocline_tier_reads_total" ["tier"] "Reads served by the tier.";
    TIER_READ_DURATION = Histogram "thermocline_tier_read_duration_seconds" ["tier"] "Latency of the reads served by the tier.";
    TIER_QUEUE_RUNNING = Gauge "thermocline_tier_queue_running" ["tier"] "Reads that are running on the tier's device. The fastest tier also counts the requests that read no particular tier.";
    TIER_QUEUE_WAITING = Gauge "thermocline_tier_queue_waiting" ["tier"] "Requests in the tier's admission queue. A persistently long queue means that its device is the bottleneck.";
    TIER_COMPRESSION = Gauge "thermocline_tier_compression_ratio" ["tier"] "Uncompressed size of the tier's SST files divided by their size on disk. 0 while the tier has no files.";
    TIER_DAMAGED = Gauge "thermocline_tier_damaged" ["tier"] "1 while the tier's compactions fail on unreadable files. Alert on it, because the tier then fills up.";
    TIER_SST_FILES = Gauge "thermocline_tier_sst_files" ["tier"] "Live SST files of the tier, in all levels.";
    TIER_FLUSHES = Counter "thermocline_tier_flushes_total" ["tier"] "Completed memtable flushes of the tier.";
    TIER_COMPACTIONS = Counter "thermocline_tier_compactions_total" ["tier"] "Completed compactions of the tier, automatic and manual, without trivial moves.";
    TIER_COMPACTION_TIME = Counter "thermocline_tier_compaction_seconds_total" ["tier"] "Total duration of the tier's completed compactions.";
    TIER_COMPACTION_READ = Counter "thermocline_tier_compaction_read_bytes_total" ["tier"] "Size of the input files of the tier's completed compactions.";
    TIER_COMPACTION_WRITTEN = Counter "thermocline_tier_compaction_written_bytes_total" ["tier"] "Size of the output files of the tier's completed compactions.";
    TIER_LEVEL0_FILES = Gauge "thermocline_tier_level_zero_files" ["tier"] "SST files in level 0 of the tier. Tier moves into the tier pause while there are too many.";
    TIER_PENDING_COMPACTION = Gauge "thermocline_tier_pending_compaction_bytes" ["tier"] "Pending compaction bytes of the tier, as estimated by RocksDB.";
    TIER_WAITING_BUFFERS = Gauge "thermocline_tier_waiting_write_buffers" ["tier"] "Immutable memtables of the tier that are waiting for a flush.";
    TIER_DELAYED_WRITES = Gauge "thermocline_tier_delayed_write_rate_bytes" ["tier"] "RocksDB's delayed write rate in bytes per second, as reported by the tier. 0 while writes are not delayed.";
    TIER_UNDER_RESERVE = Gauge "thermocline_tier_under_reserve" ["tier"] "1 while the free space on the tier's device is under its reserve.";
    TIER_DISK_USAGE = Gauge "thermocline_disk_usage_ratio" ["tier"] "Used fraction of the tier's file system, including files that do not belong to the tier.";

    MOVES = Counter "thermocline_moves_total" ["from", "to", "reason"] "Tier moves, by source tier, target tier and reason (promote, demote, watermark, prefetch, manual or drain).";
    MOVED_RECORDS = Counter "thermocline_moved_records_total" ["from", "to", "reason"] "Records moved between tiers.";
    MOVED_BYTES = Counter "thermocline_moved_bytes_total" ["from", "to", "reason"] "Bytes moved between tiers.";
    MOVES_RUNNING = Gauge "thermocline_moves_running" [] "Tier moves in progress.";
    THROTTLED = Counter "thermocline_move_throttled_seconds_total" [] "Time that tier moves spent waiting for their rate limit or for the target tier's backlog.";
    POLICY_GENERATION = Gauge "thermocline_policy_generation" [] "Generation of the tiering policy that the node has applied.";

    REPLICAS = Gauge "thermocline_replicas" ["role"] "Running replicas on the node, by current role (leader, follower, learner or witness).";
    REPLICAS_FAILED = Gauge "thermocline_replicas_failed" [] "Failed replicas on the node. The node periodically tries to reopen each one.";
    REPLICAS_LEADERLESS = Gauge "thermocline_replicas_leaderless" [] "Replicas on the node that have no known leader, or only a witness as leader. Alert if it stays above 0, because their shards accept no writes.";
    SHARDS_SINGLE_COPY = Gauge "thermocline_shards_single_copy" [] "Replicated shards that this node leads and whose other data replicas are all unreachable, slow, on a failed or full disk, or need a snapshot.";
    REPLICA_LAG = Gauge "thermocline_replica_lag_entries" [] "Largest replication lag of any member, in Raft log entries, over the shards that this node leads.";
    REPLICAS_UNHEARD = Gauge "thermocline_replicas_unheard" [] "Members that have not yet responded to their leader, over the shards that this node leads.";
    TRANSACTION_LOCKS = Gauge "thermocline_transaction_locks" [] "Keys that batches across shards have locked, over the data replicas of this node.";
    REPLICA_JOBS = Gauge "thermocline_replica_jobs_running" [] "Membership changes and merges in progress, over the shards that this node leads.";
    REPLICA_COPY_LEFT = Gauge "thermocline_replica_copy_left_bytes" [] "Snapshot bytes still to be sent to new replicas, over the shards that this node leads.";

    WATCH_STREAMS = Gauge "thermocline_watch_streams" [] "Open Watch streams.";
    WATCH_EVENTS = Counter "thermocline_watch_events_total" [] "Events sent on Watch streams, including the records of snapshot pages.";
    WATCH_RESYNCS = Counter "thermocline_watch_resyncs_total" [] "Key ranges in which a watch was further behind than the change feed reaches.";
    FEED_BUFFER = Gauge "thermocline_feed_buffer_bytes" [] "Memory used by the recent changes that the node keeps for the change feed.";
    BACKUP_SPOOL = Gauge "thermocline_backup_spool_bytes" [] "Size of the changes that the node keeps on disk for running and continuous backups.";
    ARCHIVE_LAG = Gauge "thermocline_archive_lag_seconds" [] "Longest time since the archive was known to have all changes of a shard, over the shards that this node leads.";
    ARCHIVE_SPOOL = Gauge "thermocline_archive_spool_bytes" [] "Size of the changes that the node keeps on disk until the archive confirms them.";
    ARCHIVE_SPOOL_LIMIT = Gauge "thermocline_archive_spool_limit_bytes" [] "Size past which the spool drops its oldest changes. 0 without a spool.";
    ARCHIVE_SHIPPED = Counter "thermocline_archive_shipped_changes_total" [] "Changes and snapshot records that the archive has confirmed to this node.";
    ARCHIVE_RESYNCS = Counter "thermocline_archive_resyncs_total" [] "Key ranges that were shipped as a snapshot because their changes were lost. The archive lacks their intermediate versions.";
    ARCHIVE_ERRORS = Counter "thermocline_archive_errors_total" [] "Failed calls to the archive, and failures of the spool.";
    ARCHIVE_VALUES = Counter "thermocline_archive_values_total" ["action"] "Values that this node archived (replaced with a stub), fetched (read from the archive) or recalled (stored again).";

    REDIS_DURATION = Histogram "thermocline_redis_command_duration_seconds" ["kind"] "Latency of Redis commands, by kind (read, write or other). Commands that run together each count the whole time.";
    REDIS_ERRORS = Counter "thermocline_redis_errors_total" ["code"] "Error replies to Redis clients, by code. TRYAGAIN means an unavailable or overloaded shard, and OOM full tiers or client buffers.";
    REDIS_SERVER_ERRORS = Counter "thermocline_redis_server_errors_total" [] "Error replies to valid Redis commands: TRYAGAIN, OOM, and ERR for a dropped reply or a call that the storage failed or refused.";
    REDIS_RECEIVED_BYTES = Counter "thermocline_redis_received_bytes_total" [] "Bytes received from Redis clients.";
    REDIS_SENT_BYTES = Counter "thermocline_redis_sent_bytes_total" [] "Bytes sent to Redis clients.";
    REDIS_CONFLICTS = Counter "thermocline_redis_conflicts_total" [] "Attempts of cross-shard Redis commands that a concurrent write invalidated.";
    REDIS_SLOW_CLIENTS = Counter "thermocline_redis_slow_clients_total" [] "Redis connections that were closed because the client stalled or fell behind its subscriptions.";
    REDIS_BUFFER = Gauge "thermocline_redis_buffer_bytes" [] "Memory of the large commands, replies, transactions and messages of Redis connections.";
    REDIS_BUFFER_LIMIT = Gauge "thermocline_redis_buffer_limit_bytes" [] "Limit on the buffers of all Redis connections. 0 without a Redis listener.";

    CPU_USAGE = Gauge "thermocline_cpu_usage_ratio" [] "CPU usage of the node, as a fraction of its CPU limit.";
    MEMORY = Gauge "thermocline_memory_bytes" [] "Resident memory of the node.";
    MEMORY_LIMIT = Gauge "thermocline_memory_limit_bytes" [] "Memory limit of the node.";
    MEMORY_BUDGET = Gauge "thermocline_memory_budget_bytes" ["part"] "Bytes of the memory limit that are budgeted for each part of the node.";
    SPILLED_READS = Counter "thermocline_spilled_reads_total" [] "Records that other replicas read for this node's leaders.";
    READ_CONFIRMATIONS = Counter "thermocline_read_confirmations_total" ["by"] "Reads that this node's leaders confirmed, by `lease` or by `quorum`. A batch counts once for each shard.";
    FEATURE_ENABLED = Gauge "thermocline_feature_enabled" ["feature"] "1 if the cluster has enabled this feature of the node's build, and 0 while it waits for other nodes.";
    IO_USAGE = Gauge "thermocline_io_usage_ratio" [] "I/O utilization of the busiest device: the fraction of time that it was busy.";
    IO_SATURATION = Gauge "thermocline_io_saturation_ratio" [] "I/O saturation of the most saturated device: its utilization multiplied by the share of request latency that is queueing.";

    CONNECTIONS = Gauge "thermocline_connections" ["listener"] "Open connections, by listener (kv, redis, admin, peer or http).";
    CONNECTIONS_LIMIT = Gauge "thermocline_connections_limit" ["listener"] "Connections that the listener allows, derived from the open file limit and the memory limit.";
    CONNECTIONS_DROPPED = Counter "thermocline_connections_dropped_total" ["listener", "reason"] "Connections that the node closed, by reason: refused (at the limit, none idle), evicted (idle at the limit) or handshake_timeout.";
    ACCEPT_ERRORS = Counter "thermocline_accept_errors_total" ["listener"] "Failed accept calls, usually because the process or the host ran out of file descriptors.";
    CERTIFICATE_EXPIRY = Gauge "thermocline_certificate_expiry_timestamp_seconds" [] "Unix time at which the node's certificate or a CA of its chain expires, or 0 if it has none.";
    CA_EXPIRY = Gauge "thermocline_ca_expiry_timestamp_seconds" ["ca"] "Unix time at which a CA above the node's certificate expires, by ca (intermediate or root), or 0 if there is none.";
    CLOCK_STATE = Gauge "thermocline_clock_state" ["state"] "1 for the state of the node's wall clock (trusted, outlier or in_doubt), 0 for the others. An outlier uses the time of its peers and transfers leadership.";
    CLOCK_OFFSET = Gauge "thermocline_clock_offset_seconds" [] "How far the node's wall clock is ahead of the time that the node uses. Negative if it is behind, and 0 within the tolerance of 2 seconds.";
    REPLICAS_CLOCK_AHEAD = Gauge "thermocline_replicas_clock_ahead" [] "Data replicas on the node whose shard's clock is in the future. Nothing expires in these shards until they are reset.";
    SWEEP_SCANNED = Counter "thermocline_sweep_scanned_records_total" [] "Records that the expiry sweeper has read in the shards that this node leads.";
    SWEEP_EXPIRED = Counter "thermocline_sweep_expired_records_total" [] "Expired records whose deletion the sweeper has committed. A record that was rewritten in the meantime counts too, but stays.";
    SWEEP_EXPIRED_FIELDS = Counter "thermocline_sweep_expired_fields_total" [] "Expired hash fields whose deletion the sweeper has committed.";
    SWEEP_ORPHANED = Counter "thermocline_sweep_orphaned_elements_total" [] "Elements of deleted or expired Redis collections whose deletion the sweeper has committed.";
    SWEEP_FAILURES = Counter "thermocline_sweep_failures_total" [] "Expiry sweeps that could not read or delete their records. They are retried after 10 seconds.";
    EVICTED_KEYS = Counter "thermocline_evicted_keys_total" [] "Keys that this node has deleted to make room, under spec.eviction. Records that move to a slower tier do not count.";
    SCRUB_BYTES = Counter "thermocline_scrub_read_bytes_total" [] "Bytes of SST files that the scrub has read.";
    SCRUB_LAST_PASS = Gauge "thermocline_scrub_last_pass_timestamp_seconds" [] "Unix time at which the scrub last completed a pass over all SST files, or 0.";
    CORRUPT_FILES = Counter "thermocline_corrupt_files_total" [] "SST files in which the scrub has found bad blocks, repaired or not.";
    DAMAGED_FILES = Gauge "thermocline_files_damaged" [] "SST files that the node could not verify, or whose bad blocks it could not remove.";
    DAMAGED_REPLICAS = Gauge "thermocline_replicas_damaged" [] "Data replicas that have lost records to a corrupt block, or cannot apply their log because of one.";
    REPLICA_REBUILDS = Counter "thermocline_replica_rebuilds_total" [] "Damaged replicas on this node that were rebuilt from their leader.";
    CUT_PAUSE = Histogram "thermocline_cut_pause_seconds" [] "Pauses of this node's writes for the consistent cuts of backups and exports.";
    LAST_BACKUP = Gauge "thermocline_backup_last_success_timestamp_seconds" [] "Start time of the cluster's last complete backup that this node knows of, or 0.";
    AUTHENTICATION_FAILURES = Counter "thermocline_authentication_failures_total" ["reason"] "Refused connections and requests, by reason (handshake, certificate, plaintext, anonymous, password or throttled).";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_rules_and_are_given_once() {
        for (index, definition) in ALL.iter().enumerate() {
            let name = definition.name;
            assert!(name.starts_with("thermocline_"), "{name}");
            assert!(ALL.iter().skip(index + 1).all(|other| other.name != name), "{name}");
            assert_eq!(name.ends_with("_total"), definition.kind == Kind::Counter, "{name}");
            assert!(definition.help.ends_with('.'), "{name}");
            assert!(!definition.labels.iter().any(|label| ["key", "shard"].contains(label)), "{name}");
        }
    }

    fn reference_row(definition: &Definition) -> String {
        let Definition { name, help, kind, labels } = definition;
        let kind = format!("{kind:?}").to_lowercase();
        let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
        format!("| `{name}` | {kind} | {} | {help} |", labels.join(", "))
    }

    /// The operator's test of the same name owns the other table of the page.
    #[test]
    fn the_metrics_reference_is_up_to_date() {
        let rows: Vec<String> = ALL.iter().chain(edge::ALL).chain(authority::ALL).map(reference_row).collect();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (start, end) = ("<!-- BEGIN GENERATED: node -->", "<!-- END GENERATED: node -->");
        let (before, rest) = page.split_once(start).unwrap();
        let (_, after) = rest.split_once(end).unwrap();
        let header = "| Metric | Type | Labels | Help |\n|---|---|---|---|";
        let generated = format!("{before}{start}\n\n{header}\n{}\n\n{end}{after}", rows.join("\n"));
        if std::env::var_os("THERMOCLINE_UPDATE_GENERATED").is_some() {
            std::fs::write(path, generated).unwrap();
        } else {
            assert!(
                page == generated,
                "docs/reference/metrics.md is outdated: rerun with THERMOCLINE_UPDATE_GENERATED=1"
            );
        }
    }
}
