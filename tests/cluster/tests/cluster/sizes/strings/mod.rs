//! Sparse bitmaps and strings over 8 MiB, on nodes with 512 MiB of memory.
//!
//! `STRING_MIB` sets the size of the values in the long tests, from 9 to 64.

mod readers;
mod transfer;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use thermocline_harness::requests::noise;
use thermocline_harness::{Cluster, NODES, setting, until};
use thermocline_structures::rdb;

use super::{EIGHT_SHARDS, MEMORY_KIB, start};
use crate::structures::connection::{Connection, Frame, command};

const MIB: usize = 1 << 20;

fn connect(cluster: &Cluster, node: &str) -> Result<Connection> {
    Connection::open(cluster.redis(node)?)
}

/// Incompressible bytes whose period divides no chunk.
fn value(seed: u64, len: usize) -> Bytes {
    let period = noise(seed, 100_003);
    Bytes::from(period.repeat(len / period.len() + 1)).slice(..len)
}

fn large_bytes() -> usize {
    setting("STRING_MIB", 64_usize) * MIB
}

/// Sends a command with one more argument.
fn send(redis: &mut Connection, line: &str, last: &Bytes) -> Result<Frame> {
    redis.pipeline(&[[command(line), vec![last.clone()]].concat()])?.pop().context("no reply")
}

/// The text of a reply that is not an error.
fn text(reply: Result<Frame>) -> Result<Bytes> {
    let reply = reply?;
    ensure!(reply.tag != '-', "{}", String::from_utf8_lossy(&reply.text));
    Ok(reply.text.into())
}

/// A number in a file of `/proc` for each node.
fn of_processes(cluster: &Cluster, file: &str, field: &str) -> Result<Vec<u64>> {
    let read = |node: &&str| {
        let content = std::fs::read_to_string(format!("/proc/{}/{file}", cluster.pid(node)?))?;
        let number = content.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
        Ok(number.context("no such field")?.parse()?)
    };
    NODES.iter().map(read).collect()
}

fn check_memory(cluster: &Cluster) -> Result<()> {
    let peaks = of_processes(cluster, "status", "VmHWM:")?;
    println!("peak memory in KiB: {peaks:?}");
    ensure!(peaks.iter().all(|peak| *peak < MEMORY_KIB), "a node exceeded its memory limit: {peaks:?}");
    Ok(())
}

#[suite::long]
#[test]
fn a_far_bit_costs_at_most_five_times_a_near_one() -> Result<()> {
    const WRITES: u64 = 300;
    let cluster = start(&EIGHT_SHARDS)?;
    let mut redis = connect(&cluster, NODES[0])?;
    let mut bytes_per_write = |key: &str, last_bit: u64| {
        text(redis.call(&format!("SETBIT {key} {last_bit} 1")))?;
        let (before, started) = (of_processes(&cluster, "io", "wchar:")?, Instant::now());
        for number in 0..WRITES {
            ensure!(text(redis.call(&format!("SETBIT {key} {} 1", last_bit / WRITES * number)))? == "0");
        }
        let written = of_processes(&cluster, "io", "wchar:")?.iter().sum::<u64>() - before.iter().sum::<u64>();
        println!("up to bit {last_bit}: {} bytes and {:.1?} each", written / WRITES, started.elapsed() / WRITES as u32);
        ensure!(text(redis.call(&format!("BITCOUNT {key}")))? == (WRITES + 1).to_string());
        Ok(written / WRITES)
    };
    let small = bytes_per_write("k:small", 4000)?;
    for last_bit in [1_000_000, 50_000_000, 100_000_000, 4_000_000_000] {
        ensure!(bytes_per_write(&format!("k:{last_bit}"), last_bit)? <= 5 * small, "bit {last_bit} costs too much");
    }
    cluster.finish()
}

#[suite::long]
#[test]
fn strings_of_64_mib_work_through_every_node() -> Result<()> {
    let (cluster, len) = (start(&EIGHT_SHARDS)?, large_bytes());
    let values = [0, 1, 2].map(|seed| value(seed, len));
    let round_trip = |number: usize| {
        let (mut redis, started) = (connect(&cluster, NODES[number])?, Instant::now());
        text(send(&mut redis, &format!("SET k:{number}"), &values[number]))?;
        let written = started.elapsed();
        ensure!(text(redis.call(&format!("GET k:{number}")))? == values[number]);
        println!("through {}: written after {written:.1?}, read after {:.1?}", NODES[number], started.elapsed());
        Ok(())
    };
    // At once, and into one shard.
    std::thread::scope(|scope| {
        [0, 1, 2]
            .map(|number| scope.spawn(move || round_trip(number)))
            .into_iter()
            .try_for_each(|one| one.join().unwrap())
    })?;

    let mut redis = connect(&cluster, cluster.shard_of("k")?.witness()?)?;
    let payload = text(redis.call("DUMP k:0"))?;
    text(redis.call("MULTI"))?;
    text(send(&mut redis, "RESTORE a:restored 0", &payload))?;
    text(redis.call("DEL k:0"))?;
    ensure!(redis.call("EXEC")?.items.iter().map(|reply| &reply.text[..]).eq([&b"OK"[..], b"1"]));
    text(redis.call("RENAME a:restored z:renamed"))?;
    ensure!(text(redis.call("GETRANGE z:renamed 0 -1"))? == values[0]);

    let refusal = text(send(&mut redis, "SET k:1", &Bytes::from(vec![0_u8; 64 * MIB + 1]))).unwrap_err();
    ensure!(refusal.to_string() == "ERR an argument exceeds the limit of 64 MiB", "{refusal}");
    ensure!(text(redis.call("STRLEN k:1"))? == len.to_string());
    check_memory(&cluster)?;
    cluster.finish()
}

#[suite::long]
#[test]
fn a_large_string_that_is_overwritten_without_pause_is_swept() -> Result<()> {
    const CHUNKS: usize = 2500;
    const MAX_WRITES: usize = 100;
    let (cluster, value) = (start(&[])?, value(0, CHUNKS << 12));
    let overwrite = |node| {
        let mut redis = connect(&cluster, node)?;
        for _ in 0..MAX_WRITES {
            // It may time out behind the other writer's lock.
            send(&mut redis, "SET k", &value)?;
            if cluster.total("thermocline_sweep_orphaned_elements_total")? >= (20 * CHUNKS) as f64 {
                return text(redis.call("GET k"));
            }
        }
        bail!("the former values still take their space")
    };
    std::thread::scope(|scope| {
        let other = scope.spawn(|| overwrite(NODES[1]));
        ensure!(overwrite(NODES[0])? == value && other.join().unwrap()? == value);
        Ok(())
    })?;
    cluster.finish()
}

#[suite::long]
#[test]
fn a_hash_with_a_payload_of_64_mib_is_restored() -> Result<()> {
    const FIELD_BYTES: usize = 113;
    let (cluster, field_value) = (start(&EIGHT_SHARDS)?, noise(1, 100));
    let fields = (large_bytes() - 16) / FIELD_BYTES;
    let mut body = [&[4, 0x80][..], &(fields as u32).to_be_bytes()].concat();
    for field in 0..fields {
        body.extend_from_slice(format!("\x0a{field:010}\x40\x64").as_bytes());
        body.extend_from_slice(&field_value);
    }
    let mut redis = connect(&cluster, cluster.shard_of("k")?.witness()?)?;
    text(send(&mut redis, "RESTORE k:hash 0", &rdb::seal(body, 9)))?;
    ensure!(text(redis.call("HLEN k:hash"))? == fields.to_string());
    ensure!(text(redis.call(&format!("HGET k:hash {:010}", fields - 1)))? == field_value);
    check_memory(&cluster)?;
    cluster.finish()
}

#[suite::long]
#[test]
fn a_large_write_is_atomic_when_its_leader_is_killed() -> Result<()> {
    let (cluster, len) = (start(&EIGHT_SHARDS)?, large_bytes());
    let (mut stored, started) = (value(0, len), Instant::now());
    text(send(&mut connect(&cluster, NODES[0])?, "SET k", &stored))?;
    let duration = started.elapsed();
    // The last round also kills the node that has the client.
    for (round, share) in [(1, 0.4), (2, 0.8), (3, 0.6)] {
        let (shard, next) = (cluster.shard_of("k")?, value(round, len));
        let mut redis = connect(&cluster, if round == 3 { &shard.leader } else { shard.witness()? })?;
        let pid = cluster.pid(&shard.leader)?;
        let outcome = std::thread::scope(|scope| {
            let writing = scope.spawn(|| text(send(&mut redis, "SET k", &next)));
            std::thread::sleep(duration.mul_f64(share).max(Duration::from_millis(50)));
            cluster.kill(&shard.leader).map(|()| writing.join().unwrap())
        })?;
        until("the node has restarted", || cluster.pid(&shard.leader).is_ok_and(|now| now != pid));
        cluster.settled_shards()?;
        let found = until("the string is readable", || text(connect(&cluster, shard.follower()?)?.call("GET k")))?;
        println!("round {round}: {outcome:?}, and the new value is {}stored", if found == next { "" } else { "not " });
        ensure!(found == next || (found == stored && outcome.is_err()), "round {round} left a wrong value");
        stored = found;
    }
    cluster.on_both_replicas(|| {
        ensure!(text(connect(&cluster, NODES[0])?.call("GET k"))? == stored);
        Ok(())
    })?;
    cluster.finish()
}
