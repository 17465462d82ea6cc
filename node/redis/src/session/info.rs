//! `INFO`. A field without an equivalent in Thermocline is left out.

use std::fmt::Display;

use bytes::Bytes;
use thermocline_structures::Reply;

use super::{REDIS_VERSION, keyword};
use crate::{Frontend, Topic, table};

type Section = (&'static str, fn(&Frontend) -> String);

const SECTIONS: [Section; 10] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", |_| fields(&[("loading", &0), ("async_loading", &0), ("aof_enabled", &1)])),
    ("Stats", stats),
    ("Replication", |_| fields(&[("role", &"master"), ("connected_slaves", &0)])),
    ("Commandstats", commands),
    ("Errorstats", errors),
    ("Cluster", |_| fields(&[("cluster_enabled", &0)])),
    ("Keyspace", |_| String::new()),
];

pub(super) fn render(frontend: &Frontend, args: &[Bytes]) -> Reply {
    let wanted: Vec<String> = args.iter().map(|section| keyword(section)).collect();
    let has = |name: &str| wanted.iter().any(|section| section.eq_ignore_ascii_case(name));
    let (all, default) = (has("all") || has("everything"), wanted.is_empty() || has("default"));
    let selected = SECTIONS.iter().filter(|(name, _)| all || has(name) || (default && *name != "Commandstats"));
    let sections: Vec<String> = selected.map(|(name, section)| format!("# {name}\r\n{}", section(frontend))).collect();
    Reply::Verbatim(sections.join("\r\n").into())
}

fn fields(fields: &[(&str, &dyn Display)]) -> String {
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
        ("blocked_clients", &0),
        ("pubsub_clients", &clients.iter().filter(|client| client.is_subscriber()).count()),
    ])
}

fn memory(frontend: &Frontend) -> String {
    let status = frontend.host.status();
    fields(&[
        ("used_memory", &status.memory_bytes),
        ("used_memory_human", &format!("{:.2}M", status.memory_bytes as f64 / f64::from(1 << 20))),
        ("used_memory_rss", &status.memory_bytes),
        ("maxmemory", &status.memory_limit_bytes),
        ("maxmemory_policy", &"noeviction"),
        ("mem_clients_normal", &frontend.pool.used()),
    ])
}

fn stats(frontend: &Frontend) -> String {
    let statistics = &frontend.statistics;
    let [channels, patterns, shard_channels] = Topic::ALL.map(|topic| frontend.subscriptions(topic, &[]).len());
    fields(&[
        ("total_connections_received", &statistics.connections.get()),
        ("total_commands_processed", &statistics.commands.iter().map(|command| command.calls.get()).sum::<u64>()),
        ("total_net_input_bytes", &statistics.received_bytes.get()),
        ("total_net_output_bytes", &statistics.sent_bytes.get()),
        ("evicted_keys", &0),
        ("evicted_clients", &statistics.slow_clients.get()),
        ("keyspace_hits", &statistics.hits.get()),
        ("keyspace_misses", &statistics.misses.get()),
        ("pubsub_channels", &channels),
        ("pubsub_patterns", &patterns),
        ("pubsubshard_channels", &shard_channels),
        ("total_error_replies", &statistics.errors().map(|(_, count)| count).sum::<u64>()),
    ])
}

fn commands(frontend: &Frontend) -> String {
    let used = table::all().iter().zip(&frontend.statistics.commands).filter(|(_, counters)| counters.calls.get() > 0);
    used.map(|(spec, counters)| {
        let (name, calls, micros) = (spec.name, counters.calls.get(), counters.micros.get());
        format!("cmdstat_{name}:calls={calls},usec={micros},usec_per_call={:.2}\r\n", micros as f64 / calls as f64)
    })
    .collect()
}

fn errors(frontend: &Frontend) -> String {
    let seen = frontend.statistics.errors().filter(|(_, count)| *count > 0);
    seen.map(|(code, count)| format!("errorstat_{code}:count={count}\r\n")).collect()
}
