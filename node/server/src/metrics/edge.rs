//! The metrics that only an edge has.

use super::{Definition, Kind};

definitions! {
    READS = Counter "thermocline_edge_reads_total" ["result"] "Keys read at an edge, by result: hit, miss, bypass (a linearizable read) or refused (a miss that the Active layer did not serve).";
    STALENESS = Gauge "thermocline_edge_staleness_seconds" [] "Upper bound on the lag of an edge's change feed. Reads with a tighter bound miss. Absent until the feed has started.";
    CACHE_BYTES = Gauge "thermocline_edge_cache_bytes" [] "Memory of the entries in an edge's cache.";
    CACHE_CAPACITY = Gauge "thermocline_edge_cache_capacity_bytes" [] "Capacity of an edge's cache.";
    CACHE_KEYS = Gauge "thermocline_edge_cache_keys" [] "Entries in an edge's cache, including those of missing keys.";
    EVICTIONS = Counter "thermocline_edge_evictions_total" [] "Entries that an edge evicted for lack of room.";
    FEED_CHANGES = Counter "thermocline_edge_feed_changes_total" [] "Changes that an edge received from the feed.";
    RESYNCS = Counter "thermocline_edge_resyncs_total" [] "Times that an edge emptied its cache because the feed could not resume.";
    PRELOADED = Counter "thermocline_edge_preloaded_keys_total" [] "Keys that HotDataReplication loaded into an edge's cache.";
}
