//! A cluster as a cache. `EVICTION_TIER_MIB` sets the size of the slowest tier in the largest test.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};
use redis::{Connection, cmd};
use serde_json::json;
use thermocline_harness::{CLUSTER, Cluster, NODES, Spec, Valkey, until};
use thermocline_proto::v1::{self, prefixes_client::PrefixesClient, transfer_client::TransferClient};
use tokio::runtime::Runtime;

use crate::transfer::command;

const EVICTED: &str = "thermocline_evicted_keys_total";
/// The bytes of a key's value, or of all its fields.
const KEY_BYTES: usize = 32 << 10;
const KEYS_PER_MIB: u64 = (1 << 20) / KEY_BYTES as u64;
/// So many fields have records of their own.
const FIELDS: usize = 16;
/// Each starts a shard in the tests that have three.
const SHARDS: [&str; 3] = ["a", "m", "z"];

fn spec(policy: &str, hot_mib: u64, cold_mib: u64) -> Spec {
    let tier = |name: &str, mib: u64| json!({"name": name, "size": format!("{mib}Mi")});
    let pool = json!({"tiers": [tier("hot", hot_mib), tier("cold", cold_mib)]});
    Spec::default().redis().pool(pool).cluster(json!({"eviction": policy}))
}

/// Consecutive numbers lie far apart, and in different shards.
fn key(group: &str, number: u64) -> String {
    let position = ChaCha8Rng::seed_from_u64(number).random::<u64>();
    format!("{}/{position:016x}/{group}", SHARDS[number as usize % SHARDS.len()])
}

/// Incompressible.
fn value(number: u64) -> Vec<u8> {
    let mut value = vec![0; KEY_BYTES];
    ChaCha8Rng::seed_from_u64(number).fill(&mut value[..]);
    value
}

/// Every fourth key is a hash.
const fn is_hash(number: u64) -> bool {
    number % 4 == 3
}

/// The keys of the group `expiring` get a TTL.
fn write(redis: &mut Connection, key: &str, number: u64) -> Result<()> {
    let (value, ttl) = (value(number), key.ends_with("/expiring").then_some(9000));
    let written = if is_hash(number) {
        let fields: Vec<_> = value.chunks(KEY_BYTES / FIELDS).enumerate().collect();
        let stored = cmd("HSET").arg(key).arg(fields).exec(redis);
        stored.and_then(|()| ttl.map_or(Ok(()), |ttl| cmd("EXPIRE").arg(key).arg(ttl).exec(redis)))
    } else {
        cmd("SET").arg(key).arg(value).arg(ttl.map(|ttl| ("EX", ttl))).exec(redis)
    };
    written.with_context(|| format!("cannot write {key}"))
}

/// Whether a key exists. Fails unless it is whole.
fn read(redis: &mut Connection, key: &str, number: u64) -> Result<bool> {
    let parts: Vec<Option<Vec<u8>>> = if is_hash(number) {
        cmd("HMGET").arg(key).arg(Vec::from_iter(0..FIELDS)).query(redis)?
    } else {
        vec![cmd("GET").arg(key).query(redis)?]
    };
    let found = parts.into_iter().flatten().collect::<Vec<_>>().concat();
    ensure!(found.is_empty() || found == value(number), "{key} has {} wrong bytes", found.len());
    Ok(!found.is_empty())
}

fn count_present(redis: &mut Connection, group: &str, numbers: Range<u64>) -> Result<u64> {
    numbers.map(|number| read(redis, &key(group, number), number).map(u64::from)).sum()
}

/// Writes as fast as the cluster allows, through two connections to each node.
fn flood(cluster: &Cluster, nodes: &[&str], group: &str, numbers: Range<u64>) -> Result<()> {
    let connections = nodes.iter().chain(nodes).map(|node| cluster.connect(node)).collect::<Result<Vec<_>>>()?;
    // Shared, so that a higher number is a newer key even if one writer is faster.
    let (next, end) = (&AtomicU64::new(numbers.start), numbers.end);
    thread::scope(|scope| {
        let spawn = |mut redis: Connection| {
            let mut own =
                std::iter::from_fn(move || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < end));
            scope.spawn(move || own.try_for_each(|number| write(&mut redis, &key(group, number), number)))
        };
        let threads: Vec<_> = connections.into_iter().map(spawn).collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap())
    })
}

/// Runs `load` while clients of all nodes keep reading the first keys of the group `read`, which must all stay.
fn while_reading(cluster: &Cluster, keys: u64, load: impl FnOnce() -> Result<()>) -> Result<()> {
    let mut connections = NODES.iter().map(|node| cluster.connect(node)).collect::<Result<Vec<_>>>()?;
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let reader = scope.spawn(|| -> Result<()> {
            for node in (0..NODES.len()).cycle() {
                let is_last = is_done.load(Ordering::Relaxed);
                let present = count_present(&mut connections[node], "read", 0..keys)?;
                ensure!(present == keys, "only {present} of the {keys} keys that are read are left");
                if is_last {
                    break;
                }
                thread::sleep(Duration::from_secs(2));
            }
            Ok(())
        });
        let loaded = load();
        is_done.store(true, Ordering::Relaxed);
        let read = reader.join().unwrap();
        loaded.and(read)
    })
}

fn info(redis: &mut Connection, section: &str, field: &str) -> Result<String> {
    let text: String = cmd("INFO").arg(section).query(redis)?;
    let found = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    Ok(found.with_context(|| format!("INFO has no {field}"))?.to_owned())
}

fn until_policy(cluster: &Cluster, nodes: &[&str], policy: &str) -> Result<()> {
    until(&format!("the nodes report {policy}"), || {
        for node in nodes {
            let redis = &mut cluster.connect(node)?;
            let (_, configured): (String, String) = command("CONFIG GET maxmemory-policy").query(redis)?;
            ensure!(configured == policy && info(redis, "memory", "maxmemory_policy")? == policy, "{configured}");
        }
        Ok(())
    })
}

/// Imports one element of a list, and leaves the list incomplete.
fn import_part(cluster: &Cluster, key: &'static str, offset: u64) -> Result<()> {
    let (r#type, elements) = (v1::ValueType::List.into(), vec![v1::CollectionElement::default()]);
    let part = v1::TypedRecord { key: key.into(), r#type, elements, offset, more: true, ..Default::default() };
    Runtime::new()?.block_on(async {
        let mut client = TransferClient::new(cluster.channel(cluster.kv(NODES[0])?)?);
        client.import(v1::ImportRequest { header: None, records: vec![part] }).await?;
        Ok(())
    })
}

/// Writes keys until one gets `OOM`, and returns how many were accepted.
fn fill_until_refused(redis: &mut Connection, group: &str) -> Result<u64> {
    for number in 0..100 * KEYS_PER_MIB {
        if let Err(error) = write(redis, &key(group, number), number) {
            ensure!(format!("{error:#}").contains("OOM"), error);
            return Ok(number);
        }
    }
    bail!("the tiers do not fill up")
}

#[suite::long]
#[test]
fn five_times_the_capacity_meets_no_oom_and_the_keys_that_are_read_stay() -> Result<()> {
    let cold_mib: u64 = std::env::var("EVICTION_TIER_MIB").map_or(Ok(24), |text| text.parse())?;
    let hot_mib = (cold_mib / 4).max(16);
    let pin = json!({"mode": "Auto", "prefixes": [{"name": "pinned", "prefix": "pinned/", "slowestTier": "cold"}]});
    let cluster = Cluster::start(spec("AllKeys", hot_mib, cold_mib).policy(pin))?;
    SHARDS[1..].iter().try_for_each(|start| cluster.split(start))?;
    until_policy(&cluster, &NODES, "allkeys-lfu")?;
    // Two copies on three nodes.
    let capacity = (hot_mib + cold_mib) * 3 / 2 * KEYS_PER_MIB;
    let (read_keys, pinned_keys, flooded) = (capacity / 10, capacity / 50, 5 * capacity);

    let redis = &mut cluster.connect(NODES[0])?;
    let script: String = command("SCRIPT LOAD return(7)").query(redis)?;
    let library = "#!lua name=kept\nredis.register_function('kept', function() return 8 end)";
    command("FUNCTION LOAD").arg(library).exec(redis)?;
    (0..pinned_keys).try_for_each(|number| write(redis, &format!("pinned/{number}"), number))?;
    flood(&cluster, &NODES, "read", 0..read_keys)?;
    let started = Instant::now();
    while_reading(&cluster, read_keys, || flood(&cluster, &NODES, "flood", 0..flooded))?;
    let took = started.elapsed();

    let (oldest, newest) = (0..capacity / 2, flooded - capacity / 10..flooded);
    assert_eq!(count_present(redis, "flood", newest)?, capacity / 10, "the newest keys stay");
    assert_eq!(count_present(redis, "flood", oldest)?, 0, "the oldest keys go");
    for number in 0..pinned_keys {
        ensure!(read(redis, &format!("pinned/{number}"), number)?, "a pinned key was evicted");
    }
    assert_eq!(cmd("EVALSHA").arg(script).arg(0).query::<u8>(redis)?, 7);
    assert_eq!(command("FCALL kept 0").query::<u8>(redis)?, 8);
    let left = until("the counters add up", || {
        let left: u64 = command("DBSIZE").query(redis)?;
        let counted =
            |node: &&str| anyhow::Ok(info(&mut cluster.connect(node)?, "stats", "evicted_keys")?.parse::<u64>()?);
        let counts = [NODES.iter().map(counted).sum::<Result<u64>>()?, cluster.total(EVICTED)? as u64];
        // A delete whose leader changes on the way has an unknown outcome, and is not counted.
        let gone = read_keys + pinned_keys + flooded - left;
        ensure!(counts[0] == counts[1] && (gone * 19 / 20..=gone).contains(&counts[0]), "{counts:?} of {gone} count");
        Ok(left)
    })?;
    println!("wrote {flooded} keys in {took:.0?}; {left} are left, and {capacity} fill the tiers");
    ensure!(left > capacity * 2 / 5, "only {left} of {capacity} keys are left");
    assert_eq!(cluster.total("thermocline_writes_refused_total")?, 0.0);
    cluster.finish()
}

/// Writes keys, and moves all of them to one follower with 40 MiB, which evicts none. Returns its name too.
fn filled_by_a_move(read_keys: u64, filled: u64) -> Result<(Cluster, String)> {
    // With these limits, a move may fill the only tier of its target.
    let one_tier = spec("AllKeys", 40, 0).pool(json!({"tiers": [{"name": "hot", "size": "40Mi"}]})).paused();
    let permissive = one_tier.object("StorageTier", "hot", json!({"watermarks": {"highPercent": 99}}));
    let cluster = Cluster::start(permissive.policy(json!({"triggers": {"diskUsagePercent": 100}})))?;
    SHARDS[1..].iter().try_for_each(|start| cluster.split(start))?;
    until_policy(&cluster, &NODES, "allkeys-lfu")?;
    // Each node gets two of the three shards.
    let first = cluster.shard_of("a")?;
    let (full, second, third) = (first.leader.as_str(), first.follower()?, first.witness()?);
    for (shard, leader) in [("m", second), ("z", full)] {
        cluster.transfer_leadership(shard, leader)?;
        cluster.move_shard(shard)?;
    }
    flood(&cluster, &NODES, "read", 0..read_keys)?;
    flood(&cluster, &NODES, "flood", 0..filled)?;
    assert_eq!(count_present(&mut cluster.connect(full)?, "read", 0..read_keys)?, read_keys);

    // One node gets the third shard too, which makes it nearly full, and then leads none.
    cluster.move_shard("m")?;
    cluster.transfer_leadership("a", second)?;
    cluster.transfer_leadership("z", third)?;
    // A replica has left the node above, which defers its eviction for a while.
    let (runtime, mut deferred_at) = (Runtime::new()?, Instant::now());
    until("the node has been free to evict for five seconds", || {
        let report = runtime.block_on(async {
            let mut client = PrefixesClient::new(cluster.channel(cluster.admin(full)?)?);
            anyhow::Ok(client.get_report(v1::GetPrefixReportRequest {}).await?.into_inner())
        })?;
        if report.eviction.is_none_or(|eviction| eviction.deferred) {
            deferred_at = Instant::now();
        }
        ensure!(deferred_at.elapsed() > Duration::from_secs(5), "{:?}", report.eviction);
        Ok(())
    })?;
    let used = cluster.metric(full, "thermocline_tier_size_bytes{tier=\"hot\"}")?;
    ensure!(used as u64 >= (read_keys + filled) * KEY_BYTES as u64, "the node has only {used} bytes");
    assert_eq!(cluster.total(EVICTED)?, 0.0);
    Ok((cluster, full.to_owned()))
}

#[suite::long]
#[test]
fn writers_do_not_free_the_space_of_a_move_beyond_their_limit() -> Result<()> {
    let (filled, added) = (37 * KEYS_PER_MIB, 3 * KEYS_PER_MIB);
    let (cluster, _) = filled_by_a_move(0, filled)?;
    for start in (0..added).step_by(8) {
        flood(&cluster, &NODES, "added", start..start + 8)?;
        // Each step rounds up to a whole key.
        let (evicted, written) = (cluster.total(EVICTED)? as u64, start + 8);
        ensure!(evicted <= written + written / 8, "{written} keys have displaced {evicted}");
    }
    ensure!(cluster.total(EVICTED)? > 0.0, "nothing was evicted");
    cluster.finish()
}

#[suite::long]
#[test]
fn a_move_evicts_nothing_and_a_full_follower_makes_its_own_room() -> Result<()> {
    let (read_keys, filled) = (4 * KEYS_PER_MIB, 30 * KEYS_PER_MIB);
    let (cluster, full) = filled_by_a_move(read_keys, filled)?;
    // Eviction needs no controller.
    cluster.kill_supervisor()?;
    while_reading(&cluster, read_keys, || flood(&cluster, &NODES, "flood", filled..3 * filled))?;
    ensure!(cluster.metric(&full, EVICTED)? >= filled as f64, "the follower has evicted too little");
    for other in NODES.into_iter().filter(|node| *node != full) {
        assert_eq!(cluster.metric(other, EVICTED)?, 0.0);
    }
    cluster.start_supervisor()?;
    cluster.finish()
}

#[suite::long]
#[test]
fn eviction_starts_once_the_pool_cannot_grow() -> Result<()> {
    let pool = json!({"autoscaling": {"maxTierSize": "20Mi"}});
    let cluster = Cluster::start(spec("AllKeys", 8, 16).single_node().pool(pool))?;
    until_policy(&cluster, &NODES[..1], "allkeys-lfu")?;
    let redis = &mut cluster.connect(NODES[0])?;
    // That nearly fills the first size, and not the second.
    let filled = 20 * KEYS_PER_MIB;
    flood(&cluster, &NODES[..1], "flood", 0..filled)?;
    until("the pool has grown", || {
        let pool = cluster.run(&["get", "storagepool", "main"])?.to_string();
        ensure!(pool.contains("MaximumReached"), "{pool}");
        Ok(())
    })?;
    assert_eq!(count_present(redis, "flood", 0..filled)?, filled);
    flood(&cluster, &NODES[..1], "flood", filled..3 * filled)?;
    ensure!(cluster.metric(NODES[0], EVICTED)? >= filled as f64, "too little was evicted");
    cluster.finish()
}

#[suite::slow]
#[test]
fn only_the_manifest_turns_eviction_on_and_with_ttl_spares_other_keys() -> Result<()> {
    let cluster = Cluster::start(spec("None", 8, 8).single_node())?;
    let (redis, mut subscriber) = (&mut cluster.connect(NODES[0])?, cluster.connect(NODES[0])?);
    let refusal = command("CONFIG SET maxmemory-policy allkeys-lfu").exec(redis).unwrap_err();
    ensure!(refusal.to_string().contains("spec.eviction"), refusal);
    command("CONFIG SET notify-keyspace-events Ee").exec(redis)?;
    let mut events = subscriber.as_pubsub();
    events.subscribe("__keyevent@0__:evicted")?;

    let kept = 4 * KEYS_PER_MIB;
    flood(&cluster, &NODES[..1], "kept", 0..kept)?;
    let expiring = fill_until_refused(redis, "expiring")?;
    assert_eq!(cluster.metric(NODES[0], EVICTED)?, 0.0);

    cluster.apply("StorageCluster", CLUSTER, json!({"eviction": "WithTtl"}))?;
    until_policy(&cluster, &NODES[..1], "volatile-lfu")?;
    until("the tiers have room", || write(redis, "probe", 0))?;
    import_part(&cluster, "started", 0)?;
    (0..2).try_for_each(|offset| import_part(&cluster, "continued", offset))?;
    // Keys without a TTL displace all others, and then fill the node.
    let added = fill_until_refused(redis, "added")?;
    ensure!(added > expiring / 2, "only {added} keys have replaced {expiring}");
    assert_eq!(command("EXISTS started continued").query::<u8>(redis)?, 2, "incomplete imports stay");
    assert_eq!(count_present(redis, "expiring", 0..expiring)?, 0);
    assert_eq!(count_present(redis, "kept", 0..kept)? + count_present(redis, "added", 0..added)?, kept + added);
    assert_eq!(info(redis, "stats", "evicted_keys")?, expiring.to_string());
    for _ in 0..expiring {
        ensure!(events.get_message()?.get_payload::<String>()?.ends_with("/expiring"));
    }

    cluster.apply("StorageCluster", CLUSTER, json!({"eviction": null}))?;
    until_policy(&cluster, &NODES[..1], "noeviction")?;
    cluster.finish()
}

#[suite::long]
#[test]
fn an_import_starts_a_collection_over_that_the_cluster_loses_between_two_pages() -> Result<()> {
    const LENGTH: u64 = 10_000;
    const DROP_IF_PARTIAL: &str = "local n = redis.call(ARGV[1], KEYS[1]) \
        return n > 0 and n < tonumber(ARGV[2]) and redis.call('DEL', KEYS[1]) or 0";
    let (valkey, cluster) = (Valkey::start()?, Cluster::start(Spec::default().redis().single_node())?);
    let url = format!("redis://{}", valkey.address);
    let (source, redis) = (&mut redis::Client::open(url.as_str())?.get_connection()?, &mut cluster.connect(NODES[0])?);
    // Each key is named after the command that returns its length.
    for (key, add) in [("SCARD", "SADD SCARD"), ("XLEN", "XADD XLEN * field")] {
        command("FLUSHALL").exec(source)?;
        (0..LENGTH).try_for_each(|number| command(add).arg(number).exec(source))?;
        thread::scope(|scope| {
            let import = scope.spawn(|| cluster.run(&["import", "--from", &url]));
            while !cmd("EVAL").arg((DROP_IF_PARTIAL, 1, key, key, LENGTH)).query::<bool>(redis)? {
                ensure!(!import.is_finished(), "{key} was never partial");
            }
            import.join().unwrap()
        })?;
        assert_eq!(cmd(key).arg(key).query::<u64>(redis)?, LENGTH, "{key}");
    }
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_cache_refuses_to_follow_a_server() -> Result<()> {
    let (valkey, cluster) = (Valkey::start()?, Cluster::start(spec("AllKeys", 16, 24).single_node())?);
    until_policy(&cluster, &NODES[..1], "allkeys-lfu")?;
    let output =
        cluster.thermoctl(&["import", "--follow", "--from", &format!("redis://{}", valkey.address)]).output()?;
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8([output.stdout, output.stderr].concat())?.contains("spec.eviction"));
    cluster.finish()
}

#[suite::long]
#[test]
fn an_open_export_does_not_stop_eviction_and_keeps_its_keys() -> Result<()> {
    // Without a second tier, no demotion spills the snapshot.
    let one_tier = spec("AllKeys", 40, 0).pool(json!({"tiers": [{"name": "hot", "size": "40Mi"}]}));
    let cluster = Cluster::start(one_tier.single_node().paused())?;
    until_policy(&cluster, &NODES[..1], "allkeys-lfu")?;
    let (runtime, filled) = (Runtime::new()?, 28 * KEYS_PER_MIB);
    flood(&cluster, &NODES[..1], "flood", 0..filled)?;
    let mut export = runtime.block_on(async {
        let mut client = TransferClient::new(cluster.channel(cluster.kv(NODES[0])?)?);
        anyhow::Ok(client.export(v1::ExportRequest::default()).await?.into_inner())
    })?;
    let mut records = runtime.block_on(export.message())?.context("the export is empty")?.records;

    flood(&cluster, &NODES[..1], "flood", filled..filled + 16 * KEYS_PER_MIB)?;
    ensure!(cluster.metric(NODES[0], EVICTED)? > 0.0, "nothing was evicted");
    while let Some(response) = runtime.block_on(export.message())? {
        records.extend(response.records);
    }
    assert_eq!(records.iter().filter(|record| !record.more).count() as u64, filled);
    cluster.finish()
}
