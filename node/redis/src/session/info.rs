//! `INFO`. A field without an equivalent in Thermocline is left out.

use std::fmt::Display;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::{REDIS_VERSION, Session, keyword};
use crate::waiters::Interest;
use crate::{Frontend, HostUsage, KeyCount, Permission, Topic, table};

type Section = (&'static str, fn(&Frontend) -> String);

const SECTIONS: [Section; 10] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", |_| fields(&[("role", &"master"), ("connected_slaves", &0)])),
    ("CPU", cpu),
    ("Commandstats", commands),
    ("Errorstats", errors),
    ("Cluster", |_| fields(&[("cluster_enabled", &0)])),
];

impl Session {
    pub(super) async fn info(&self, args: &[Bytes]) -> Bytes {
        let wanted: Vec<String> = args.iter().map(|section| keyword(section)).collect();
        let has = |name: &str| wanted.iter().any(|section| section.eq_ignore_ascii_case(name));
        let (all, default) = (has("all") || has("everything"), wanted.is_empty() || has("default"));
        let selects = |name: &str| all || has(name) || (default && name != "Commandstats");
        let render = |(name, section): &Section| format!("# {name}\r\n{}", section(&self.frontend));
        let mut sections: Vec<String> = SECTIONS.iter().filter(|(name, _)| selects(name)).map(render).collect();
        if selects("Keyspace") {
            sections.push(format!("# Keyspace\r\n{}", self.keyspace(has("Keyspace")).await));
        }
        sections.join("\r\n").into()
    }

    async fn keyspace(&self, is_thorough: bool) -> String {
        if !self.allows(Permission::Read(b"")) {
            return String::new();
        }
        let line = |(database, counts): (u8, KeyCount)| {
            let (keys, expiring, ttl) =
                (counts.keys, counts.expiring, counts.average_ttl_ms(self.frontend.host.now_ms()));
            format!("db{database}:keys={keys},expires={expiring},avg_ttl={ttl}\r\n")
        };
        self.frontend.key_counts(is_thorough).await.into_iter().map(line).collect()
    }
}

pub(super) fn fields(fields: &[(&str, &dyn Display)]) -> String {
    fields.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect()
}

fn server(frontend: &Frontend) -> String {
    let (status, uptime) = (frontend.host.status(), frontend.started.elapsed().as_secs());
    fields(&[
        ("redis_version", &REDIS_VERSION),
        ("server_name", &"thermocline"),
        ("thermocline_version", &status.version),
        ("thermocline_node", &status.name),
        ("redis_mode", &"standalone"),
        ("os", &std::env::consts::OS),
        ("arch_bits", &usize::BITS),
        ("process_id", &std::process::id()),
        ("run_id", &format!("{:040x}", frontend.run_id)),
        ("tcp_port", &status.port),
        ("server_time_usec", &(frontend.host.now_ms() * 1000)),
        ("uptime_in_seconds", &uptime),
        ("uptime_in_days", &(uptime / 86_400)),
    ])
}

fn clients(frontend: &Frontend) -> String {
    let clients = frontend.clients.all();
    fields(&[
        ("connected_clients", &clients.len()),
        ("maxclients", &frontend.host.status().max_clients),
        ("blocked_clients", &frontend.waiters.clients()),
        ("tracking_clients", &clients.iter().filter(|client| client.details.lock().is_tracking).count()),
        ("pubsub_clients", &clients.iter().filter(|client| client.is_subscriber()).count()),
        ("total_blocking_keys", &frontend.waiters.count_keys(|_| true)),
        (
            "total_blocking_keys_on_nokey",
            &frontend.waiters.count_keys(|interest| matches!(interest, Interest::Group(_))),
        ),
    ])
}

fn memory(frontend: &Frontend) -> String {
    let (status, usage) = (frontend.host.status(), frontend.host.usage());
    fields(&[
        ("used_memory", &status.memory_bytes),
        ("used_memory_human", &format!("{:.2}M", status.memory_bytes as f64 / f64::from(1 << 20))),
        ("used_memory_rss", &status.memory_bytes),
        ("used_memory_peak", &usage.peak_memory_bytes.max(status.memory_bytes)),
        ("total_system_memory", &usage.machine_memory_bytes),
        ("maxmemory", &status.memory_limit_bytes),
        ("maxmemory_policy", &frontend.host.eviction_policy()),
        // The ratio of `used_memory_rss` to `used_memory`, which are the same here.
        ("mem_fragmentation_ratio", &"1.00"),
        ("mem_clients_normal", &frontend.pool.used()),
        ("number_of_cached_scripts", &frontend.registry.count()),
    ])
}

fn persistence(_: &Frontend) -> String {
    fields(&[
        ("loading", &0),
        ("async_loading", &0),
        ("rdb_bgsave_in_progress", &0),
        ("aof_enabled", &1),
        ("aof_rewrite_in_progress", &0),
    ])
}

fn stats(frontend: &Frontend) -> String {
    let statistics = &frontend.statistics;
    let (tracked_keys, tracked_prefixes) = frontend.tracking.table.lock().size();
    let rejected_before = statistics.rejected_before_reset.load(Ordering::Relaxed);
    let [channels, patterns, shard_channels] = Topic::ALL.map(|topic| frontend.subscriptions(topic, &[]).len());
    fields(&[
        ("total_connections_received", &statistics.connections.since_reset()),
        (
            "total_commands_processed",
            &statistics.commands.iter().map(|command| command.calls.since_reset()).sum::<u64>(),
        ),
        ("total_net_input_bytes", &statistics.received_bytes.since_reset()),
        ("total_net_output_bytes", &statistics.sent_bytes.since_reset()),
        ("rejected_connections", &frontend.host.usage().rejected_connections.saturating_sub(rejected_before)),
        ("expired_keys", &statistics.expired_keys.since_reset()),
        ("evicted_keys", &statistics.evicted_keys.since_reset()),
        ("evicted_clients", &statistics.slow_clients.since_reset()),
        ("keyspace_hits", &statistics.hits.since_reset()),
        ("keyspace_misses", &statistics.misses.since_reset()),
        ("pubsub_channels", &channels),
        ("pubsub_patterns", &patterns),
        ("pubsubshard_channels", &shard_channels),
        ("tracking_total_keys", &tracked_keys),
        ("tracking_total_prefixes", &tracked_prefixes),
        ("total_error_replies", &statistics.errors_since_reset().values().sum::<u64>()),
    ])
}

fn cpu(frontend: &Frontend) -> String {
    let HostUsage { user_time, system_time, .. } = frontend.host.usage();
    let [system, user] = [system_time, user_time].map(|time| format!("{:.6}", time.as_secs_f64()));
    fields(&[("used_cpu_sys", &system), ("used_cpu_user", &user)])
}

fn commands(frontend: &Frontend) -> String {
    let used = table::all().iter().zip(&frontend.statistics.commands).filter(|(_, counters)| {
        [&counters.calls, &counters.rejected, &counters.failed].iter().any(|count| count.since_reset() > 0)
    });
    used.map(|(spec, counters)| {
        let (name, calls, micros) = (spec.name, counters.calls.since_reset(), counters.micros.since_reset());
        let (rejected, failed) = (counters.rejected.since_reset(), counters.failed.since_reset());
        let time = format!("usec={micros},usec_per_call={:.2}", micros as f64 / calls.max(1) as f64);
        format!("cmdstat_{name}:calls={calls},{time},rejected_calls={rejected},failed_calls={failed}\r\n")
    })
    .collect()
}

fn errors(frontend: &Frontend) -> String {
    let seen = frontend.statistics.errors_since_reset().into_iter();
    seen.map(|(code, count)| format!("errorstat_{code}:count={count}\r\n")).collect()
}
