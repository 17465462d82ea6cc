//! Pipelines of commands on many members, pipelines that are written whole, and scripts that build many strings.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use thermocline_harness::{Cluster, Edge, NODES, Spec, setting};

use crate::redis_port::{connect, plaintext};
use crate::structures::connection::{Command, Connection, command};

/// The first byte of a key selects one of eight shards.
const SHARDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const MEMBERS_PER_COMMAND: usize = 90;

fn start(shards: usize, memory: &str) -> Result<Cluster> {
    let cluster =
        Cluster::start(Spec::default().redis().paused().pool(json!({"resources": {"limits": {"memory": memory}}})))?;
    SHARDS[1..shards].iter().try_for_each(|at| cluster.split(at))?;
    cluster.transfer_leadership(SHARDS[1], cluster.shard_of(SHARDS[0])?.follower()?)?;
    Ok(cluster)
}

/// `item` for each number below `count`, which replaces its `#`.
fn numbered(item: &str, count: usize) -> String {
    Vec::from_iter((0..count).map(|number| item.replace('#', &number.to_string()))).join(" ")
}

#[suite::slow]
#[test]
fn reads_of_large_collections_across_shards_see_one_moment() -> Result<()> {
    let (cluster, is_done) = (start(2, "256Mi")?, AtomicBool::new(false));
    let write = |round: usize| {
        let fields = numbered(&format!("f# {round}"), if round == 0 { 600 } else { MEMBERS_PER_COMMAND });
        format!("MULTI; HSET a {fields}; HSET b {fields}; SET b-round {round}; EXEC")
    };
    let mut writer = plaintext(&cluster, NODES[0])?;
    writer.pipeline(&write(0))?;
    let fields = numbered("f#", MEMBERS_PER_COMMAND);
    let rounds =
        |replies: &[String]| Vec::from_iter(replies.join(" ").split(' ').map(|round| round.parse::<usize>().unwrap()));
    let read = |node| {
        let mut reader = plaintext(&cluster, node)?;
        let reads = format!("HMGET b {fields}; GET b-round; HMGET a {fields}; ");
        while !is_done.load(Ordering::Relaxed) {
            let block = rounds(&reader.pipeline(&format!("MULTI; {reads}EXEC"))?[4..]);
            ensure!(block == [block[0]; 2 * MEMBERS_PER_COMMAND + 1], "a block saw the rounds {block:?}");
            let pipeline = rounds(&reader.pipeline(&format!("HMGET b {fields}; HMGET a {fields}; ").repeat(3))?);
            ensure!(pipeline.len() == 6 * MEMBERS_PER_COMMAND && pipeline.is_sorted(), "a pipeline saw {pipeline:?}");
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let readers = NODES.map(|node| scope.spawn(move || read(node)));
        let written = (1..=20).try_for_each(|round| {
            ensure!(writer.pipeline(&write(round))?[4] == "0 0 OK", "round {round} was not written");
            std::thread::sleep(Duration::from_millis(20));
            Ok(())
        });
        is_done.store(true, Ordering::Relaxed);
        readers.into_iter().try_for_each(|reader| reader.join().unwrap()).and(written)
    })?;
    cluster.finish()
}

/// The CPU time that the threads of all nodes have used.
fn cpu_time(pids: &[u32]) -> Result<Duration> {
    let mut nanos = 0;
    for pid in pids {
        for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
            // A thread may end meanwhile.
            let Ok(statistics) = std::fs::read_to_string(thread?.path().join("schedstat")) else { continue };
            nanos += statistics.split(' ').next().context("no run time")?.parse::<u64>()?;
        }
    }
    Ok(Duration::from_nanos(nanos))
}

/// The median CPU time of each pipeline. They take turns, so that a change in the machine's speed affects all.
fn costs_of(pids: &[u32], client: &mut Connection, pipelines: &[Vec<Command>]) -> Result<Vec<Duration>> {
    const ROUNDS: usize = 5;
    let mut samples: Vec<Vec<Duration>> = vec![Vec::new(); pipelines.len()];
    for _ in 0..ROUNDS {
        for (commands, samples) in pipelines.iter().zip(&mut samples) {
            let before = cpu_time(pids)?;
            let replies = client.pipeline(commands)?;
            samples.extend(cpu_time(pids)?.checked_sub(before));
            let mut replies = replies.iter().flat_map(|reply| std::iter::once(reply).chain(&reply.items));
            ensure!(replies.all(|reply| reply.tag != '-' && !reply.is_null), "a command has failed");
        }
    }
    let median = |mut samples: Vec<Duration>| {
        samples.sort();
        samples.get(samples.len() / 2).copied().context("threads ended during every run")
    };
    samples.into_iter().map(median).collect()
}

#[suite::timed]
#[test]
fn one_more_member_costs_at_most_three_times_as_much() -> Result<()> {
    const KEYS: usize = 16;
    let (cluster, count) = (start(SHARDS.len(), "512Mi")?, setting("SIZES_PIPELINE_COMMANDS", 500));
    let pids = NODES.iter().map(|node| cluster.pid(node)).collect::<Result<Vec<_>>>()?;
    let mut client = Connection::open(cluster.redis(cluster.shard_of(SHARDS[0])?.witness()?)?)?;
    let (members, mut worst) = (numbered("m#", MEMBERS_PER_COMMAND), 0.0_f64);
    for (add, item, read, len) in [
        ("HSET", "m# value#", "HMGET", 128),
        ("HSET", "m# value#", "HMGET", 512),
        ("SADD", "m#", "SMISMEMBER", 128),
        ("ZADD", "# m#", "ZMSCORE", 128),
    ] {
        for (shards, in_blocks) in [(1, false), (SHARDS.len(), false), (SHARDS.len(), true)] {
            let mut pipelines: Vec<Vec<Command>> = Vec::new();
            for len in [len, len + 1] {
                let key = |number: usize| format!("{}/{add}/{len}/{}", SHARDS[number % shards], number % KEYS);
                let fill = |number| command(&format!("{add} {} {}", key(number), numbered(item, len)));
                if !in_blocks {
                    client.pipeline(&Vec::from_iter((0..KEYS).map(fill)))?;
                }
                let mut reads =
                    Vec::from_iter((0..count).map(|number| command(&format!("{read} {} {members}", key(number)))));
                if in_blocks {
                    let block = |reads: &[Command]| [&[command("MULTI")], reads, &[command("EXEC")]].concat();
                    reads = reads.chunks(50).flat_map(block).collect();
                }
                pipelines.push(reads);
            }
            let costs = costs_of(&pids, &mut client, &pipelines)?;
            let ratio = costs[1].div_duration_f64(costs[0]);
            println!(
                "{read} after {len} members, {shards} shards, in blocks: {in_blocks}: {costs:.0?}, {ratio:.2} times"
            );
            worst = worst.max(ratio);
        }
    }
    assert!(worst <= 3.0, "{worst:.2} times");
    cluster.finish()
}

/// Writes `count` copies of some commands before it reads anything, and checks the replies. Returns the number that ran.
fn write_whole(address: SocketAddr, commands: &[(&str, &str)], count: usize) -> Result<usize> {
    let mut client = connect(address)?;
    client.0.set_write_timeout(Some(Duration::from_secs(60)))?;
    let encoded: Vec<u8> =
        commands.iter().flat_map(|(line, _)| crate::transfer::command(line).get_packed_command()).collect();
    (0..count).try_for_each(|_| client.0.write_all(&encoded)).context("writing the pipeline")?;
    let (mut ran, mut is_refused) = (0, false);
    for (_, expected) in commands.iter().cycle().take(count * commands.len()) {
        let reply = client.receive()?;
        is_refused |= reply != *expected;
        ensure!(!is_refused || reply.starts_with("ERR the pipeline"), "reply {ran} or a later one is {reply:.100}");
        ran += usize::from(!is_refused);
    }
    Ok(ran)
}

/// The client buffers of the nodes have `buffers_mib`.
fn long_pipelines(cluster: Cluster, buffers_mib: usize) -> Result<()> {
    let edge = Edge::start(&cluster, &[cluster.kv(NODES[0])?], "1Mi")?;
    // Sixteen large values fill a MiB.
    let (large, medium) = ("l".repeat(64 << 10), "m".repeat(8 << 10));
    let (echo_large, echo_medium, probe) =
        (format!("ECHO {large}"), format!("ECHO {medium}"), format!("HEXISTS absent {large}"));
    let check = &|address: SocketAddr| -> Result<()> {
        // Twice the buffers, with replies of a quarter of them.
        let count = 32 * buffers_mib;
        assert_eq!(write_whole(address, &[(&probe, "0"), (&echo_medium, &medium)], count)?, 2 * count);
        // Nearly half of the buffers, with replies as large.
        let count = 7 * buffers_mib;
        assert_eq!(write_whole(address, &[(&echo_large, &large)], count)?, count);
        // Both are twice the buffers.
        let ran = write_whole(address, &[(&echo_large, &large)], 32 * buffers_mib)?;
        assert!((4 * buffers_mib..32 * buffers_mib).contains(&ran), "{ran}");
        Ok(())
    };
    // A refusal takes 30 s, so both clients wait at once, on different nodes.
    let addresses = [cluster.redis(NODES[1])?, edge.redis];
    std::thread::scope(|scope| {
        let threads = addresses.map(|address| scope.spawn(move || check(address)));
        threads.into_iter().try_for_each(|thread| thread.join().unwrap())
    })?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_pipeline_that_is_written_whole_works_or_gets_errors_also_through_an_edge() -> Result<()> {
    long_pipelines(Cluster::start(Spec::default().redis())?, 32)
}

#[suite::long]
#[test]
fn a_long_pipeline_of_small_writes_works_on_eight_shards() -> Result<()> {
    let (cluster, count) = (start(SHARDS.len(), "512Mi")?, setting("SIZES_PIPELINE_WRITES", 2_000_000) / SHARDS.len());
    let writes = SHARDS.map(|key| format!("SET {key} {}", "v".repeat(64)));
    let ran = write_whole(cluster.redis(NODES[0])?, &writes.each_ref().map(|write| (write.as_str(), "OK")), count)?;
    assert_eq!(ran, count * SHARDS.len());
    long_pipelines(cluster, 64)
}

#[suite::timed]
#[test]
fn a_script_builds_similar_strings_as_fast_as_dissimilar_ones() -> Result<()> {
    const BUILD: &str = "local strings, padding = {}, string.rep('x', 250)
        for i = 100001, 120000 do
            local varied = string.rep(ARGV[1] == 'similar' and 100000 or i, 40)
            strings[i] = padding .. i .. '......' .. varied
        end
        return 1";
    let cluster = Cluster::start(
        Spec::default().single_node().redis().pool(json!({"resources": {"limits": {"memory": "512Mi"}}})),
    )?;
    let (pids, mut client) = ([cluster.pid(NODES[0])?], Connection::open(cluster.redis(NODES[0])?)?);
    let script = |kind: &'static str| vec![["EVAL", BUILD, "0", kind].map(bytes::Bytes::from).to_vec()];
    let costs = costs_of(&pids, &mut client, &[script("similar"), script("dissimilar")])?;
    let (similar, dissimilar) = (costs[0], costs[1]);
    println!("similar strings: {similar:.0?}, dissimilar ones: {dissimilar:.0?}");
    assert!(similar <= dissimilar.mul_f64(1.5));
    cluster.finish()
}
