//! Trims, removals and renames of large collections, on nodes with 512 MiB of memory and eight shards.
//!
//! `COLLECTION_ELEMENTS` sets the size of the long tests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use redis::{Connection, FromRedisValue, ToRedisArgs};
use thermocline_harness::{Cluster, NODES, Valkey, setting, until};

use super::{EIGHT_SHARDS, MEMORY_KIB, start};

const LOCKS: &str = "thermocline_transaction_locks";
const SWEPT: &str = "thermocline_sweep_orphaned_elements_total";
/// Runs its arguments as a command, and counts its runs in a key of another shard.
const SCRIPT: &str = "redis.call('INCR', 'a:runs') return redis.call(unpack(ARGV))";

/// An element of 150 bytes. They sort by their numbers.
fn element(number: usize) -> String {
    format!("{number:09}{:x<141}", "")
}

struct Client(Connection);

impl Client {
    fn connect(cluster: &Cluster, node: &str) -> Result<Self> {
        let connection = cluster.connect(node)?;
        connection.set_read_timeout(Some(Duration::from_secs(900)))?;
        Ok(Self(connection))
    }

    fn query<T: FromRedisValue>(&mut self, words: impl ToRedisArgs) -> Result<T> {
        let (mut command, started) = (redis::Cmd::new(), Instant::now());
        let reply = command.arg(&words).query(&mut self.0);
        let name =
            String::from_utf8_lossy(&words.to_redis_args().join(&b' ')).replace("xx", "").replace(SCRIPT, "SCRIPT");
        if started.elapsed() > Duration::from_millis(500) {
            println!("{name:.60}: {:.1?}", started.elapsed());
        }
        reply.with_context(|| format!("{name:.60}"))
    }

    fn count(&mut self, words: impl ToRedisArgs) -> Result<usize> {
        self.query(words)
    }

    fn run(&mut self, words: impl ToRedisArgs) -> Result<()> {
        self.query(words)
    }

    /// Sends `command` with the arguments of each number below `len`, in batches.
    fn fill<T: ToRedisArgs>(&mut self, command: [&str; 2], len: usize, arguments: impl Fn(usize) -> T) -> Result<()> {
        (0..len).step_by(2000).try_for_each(|start| {
            let batch: Vec<_> = (start..len.min(start + 2000)).map(&arguments).collect();
            Ok(redis::Cmd::new().arg(&command).arg(batch).exec(&mut self.0)?)
        })
    }

    /// Adds the entries with the ids from 1 to `len`.
    fn fill_stream(&mut self, key: &str, len: usize) -> Result<()> {
        (1..=len).step_by(2000).try_for_each(|start| {
            let mut pipeline = redis::pipe();
            (start..=len.min(start + 1999)).for_each(|id| _ = pipeline.cmd("XADD").arg((key, id, "f", element(id))));
            Ok(pipeline.exec(&mut self.0)?)
        })
    }

    /// The id of a stream's first entry.
    fn first_id(&mut self, key: &str) -> Result<String> {
        let entries: Vec<(String, Vec<String>)> = self.query(("XRANGE", key, "-", "+", "COUNT", 1))?;
        Ok(entries.into_iter().next().context("the stream is empty")?.0)
    }
}

/// Runs `work` with a client on each node and the number of elements, while another client uses a key of the same shard.
fn at_full_size(work: impl FnOnce(&Cluster, &mut [Client; 3], usize) -> Result<()>) -> Result<()> {
    let (cluster, is_done) = (start(&EIGHT_SHARDS)?, AtomicBool::new(false));
    let [first, second, third] = NODES.map(|node| Client::connect(&cluster, node));
    let (mut clients, mut neighbour) = ([first?, second?, third?], Client::connect(&cluster, NODES[0])?);
    let processes = cluster.processes()?;
    std::thread::scope(|scope| {
        let served = scope.spawn(|| -> Result<usize> {
            let mut count = 0;
            while !is_done.load(Ordering::Relaxed) {
                count += 1;
                ensure!(neighbour.count(("INCR", "k:neighbour"))? == count);
                std::thread::sleep(Duration::from_millis(50));
            }
            Ok(count)
        });
        let run = || work(&cluster, &mut clients, setting("COLLECTION_ELEMENTS", 2_000_000));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run));
        is_done.store(true, Ordering::Relaxed);
        println!("the neighbour was served {} times", served.join().unwrap()?);
        result.unwrap()
    })?;
    assert_eq!(cluster.processes()?, processes, "a node has restarted");
    for (node, pid) in processes {
        // Only Linux reports it.
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
        let peak: u64 = peak.unwrap_or("0").parse()?;
        println!("{node} used at most {} MiB", peak >> 10);
        assert!(peak < MEMORY_KIB, "{node}");
    }
    cluster.finish()
}

#[suite::long]
#[test]
fn a_list_is_renamed_edited_and_trimmed() -> Result<()> {
    at_full_size(|_, [a, b, c], len| {
        a.fill(["RPUSH", "k"], len, |number| element(if number % 10 == 5 { 5 } else { number }))?;
        a.run(("RENAME", "k", "k2"))?;
        assert_eq!(b.count(("EVAL", SCRIPT, 0, "LINSERT", "k2", "BEFORE", element(len / 2), "new"))?, len + 1);
        assert_eq!(c.query::<String>(("LINDEX", "k2", len / 2))?, "new");
        assert_eq!(c.count(("LREM", "k2", 0, element(5)))?, len / 10);
        assert_eq!(a.count(("LREM", "k2", 0, "missing"))?, 0);
        b.run(("EVAL", SCRIPT, 0, "LTRIM", "k2", len / 20 * 9, -1))?;
        c.run(("LTRIM", "k2", 0, 1 + len / 4))?;
        assert_eq!(a.query::<[String; 2]>(("LRANGE", "k2", 0, 1))?, ["new".to_owned(), element(len / 2)]);
        assert_eq!([a.count(("LLEN", "k2"))?, a.count(("GET", "a:runs"))?], [2 + len / 4, 2]);
        Ok(())
    })
}

#[suite::long]
#[test]
fn a_sorted_set_is_renamed_and_loses_ranges() -> Result<()> {
    at_full_size(|_, [a, b, c], len| {
        a.fill(["ZADD", "k"], len, |number| (number, element(number)))?;
        assert_eq!(a.count(("RENAMENX", "k", "k2"))?, 1);
        assert_eq!(b.count(("EVAL", SCRIPT, 0, "ZREMRANGEBYSCORE", "k2", "-inf", len / 2 - 1))?, len / 2);
        assert_eq!(c.count(("ZREMRANGEBYRANK", "k2", 1, len / 4))?, len / 4);
        let from = format!("[{}", element(len / 8 * 7));
        let mut block = redis::pipe();
        block.atomic().zrembylex("k2", from, "+").incr("z:runs", 1).zcard("k2");
        assert_eq!(block.query::<[usize; 3]>(&mut a.0)?, [len / 8, 1, len / 8]);
        assert_eq!(b.query::<[String; 2]>(("ZRANGE", "k2", 0, 1))?, [len / 2, len / 4 * 3 + 1].map(element));
        assert_eq!(
            b.query::<[Option<usize>; 2]>(("ZMSCORE", "k2", element(0), element(len / 2)))?,
            [None, Some(len / 2)]
        );
        let popped: Vec<(String, usize)> = c.query(("ZPOPMAX", "k2", len / 10))?;
        assert!(popped.into_iter().eq((0..len / 8 * 7).rev().take(len / 10).map(|number| (element(number), number))));
        assert_eq!(a.count(("ZCARD", "k2"))?, len / 40);
        Ok(())
    })
}

#[suite::long]
#[test]
fn a_stream_is_renamed_trimmed_and_loses_its_groups() -> Result<()> {
    at_full_size(|_, [a, b, c], len| {
        a.fill_stream("k", len)?;
        a.run(("XGROUP", "CREATE", "k", "g", 0))?;
        for consumer in ["first", "second"].iter().cycle().take(len / 5000) {
            a.run(("XREADGROUP", "GROUP", "g", consumer, "COUNT", 2500, "STREAMS", "k", ">"))?;
        }
        b.run(("EVAL", SCRIPT, 0, "RENAME", "k", "k2"))?;
        assert_eq!(c.count(("XTRIM", "k2", "MINID", len / 2 + 1))?, len / 2);
        a.run(("EVAL", SCRIPT, 0, "XADD", "k2", "MAXLEN", len / 4 + 1, "*", "f", "new"))?;
        assert_eq!(b.first_id("k2")?, format!("{}-0", len / 4 * 3 + 1));
        assert_eq!(b.count(("XGROUP", "DELCONSUMER", "k2", "g", "first"))?, len / 4);
        assert_eq!(c.count(("XGROUP", "DESTROY", "k2", "g"))?, 1);
        assert_eq!(a.count(("XLEN", "k2"))?, len / 4 + 1);
        Ok(())
    })
}

#[suite::long]
#[test]
fn a_hash_and_a_set_are_renamed_across_shards() -> Result<()> {
    at_full_size(|_, [a, b, c], len| {
        a.fill(["HSET", "k"], len, |number| (number, element(number)))?;
        a.run(("EXPIRE", "k", 100_000))?;
        b.run(("RENAME", "k", "x"))?;
        assert_eq!(c.query::<String>(("HGET", "x", len - 1))?, element(len - 1));
        assert_eq!([c.count(("HLEN", "x"))?, c.count(("PERSIST", "x"))?, c.count(("DEL", "x"))?], [len, 1, 1]);
        a.fill(["SADD", "k"], len, element)?;
        b.run(("EVAL", SCRIPT, 0, "RENAME", "k", "c"))?;
        let members: Vec<_> = (0..5000).map(element).collect();
        assert_eq!(c.count(("EVAL", SCRIPT, 0, "SREM", "c", members))?, 5000);
        assert_eq!([a.count(("SCARD", "c"))?, a.count(("EXISTS", "k"))?], [len - 5000, 0]);
        let popped: Vec<String> = a.query(("EVAL", SCRIPT, 0, "SPOP", "c", len / 20))?;
        assert_eq!([b.count(("SCARD", "c"))?, b.count(("SISMEMBER", "c", &popped[0]))?], [len / 20 * 19 - 5000, 0]);
        Ok(())
    })
}

#[suite::slow]
#[test]
fn a_rename_is_atomic_when_its_leader_is_killed() -> Result<()> {
    const LEN: usize = 30_000;
    let cluster = start(&[])?;
    let value = |number| element(number).repeat(10);
    Client::connect(&cluster, NODES[0])?.fill(["RPUSH", "k0"], LEN, value)?;
    // The client's node coordinates. First it survives, and then it is the leader.
    for (from, to) in [("k0", "k1"), ("k1", "k2")] {
        let shard = cluster.shard_of(from)?;
        let mut client = Client::connect(&cluster, if from == "k0" { shard.witness()? } else { &shard.leader })?;
        let renaming = std::thread::spawn(move || client.run(("RENAME", from, to)));
        while cluster.metric(&shard.leader, LOCKS)? == 0.0 {
            ensure!(!renaming.is_finished(), "the rename has ended before the kill");
        }
        // Some batches are staged meanwhile.
        std::thread::sleep(Duration::from_millis(100));
        cluster.kill(&shard.leader)?;
        let renamed = renaming.join().unwrap();
        assert!(renamed.is_ok() || from == "k1", "{renamed:?}");
        let mut client = Client::connect(&cluster, shard.witness()?)?;
        until("the locks are gone", || {
            client.run(("LSET", to, 0, value(0))).or_else(|_| client.run(("LSET", from, 0, value(0))))
        })?;
        let key = if client.count(("EXISTS", to))? == 1 { to } else { from };
        assert_eq!(client.count(("EXISTS", from, to))?, 1);
        assert!(key == to || renamed.is_err());
        assert!(client.query::<Vec<String>>(("LRANGE", key, 0, -1))?.into_iter().eq((0..LEN).map(value)));
    }
    cluster.finish()
}

#[suite::long]
#[test]
fn trims_removals_bits_and_restores_are_atomic_when_their_leader_is_killed() -> Result<()> {
    const LEN: usize = 100_000;
    /// Each run trims a list and a stream by their bounds, rewrites a sorted set, and writes to another shard.
    const WORK: &str = "local run = redis.call('INCR', 'a:runs')
        redis.call('LTRIM', 'klist', ARGV[1], -1)
        redis.call('XTRIM', 'kstream', 'MINID', run * ARGV[1] + 1)
        redis.call('SETBIT', 'kbits', 4000000000 + run, 1)
        redis.call('ZREMRANGEBYRANK', 'kzset', 0, ARGV[1] - 1)";
    let cluster = start(&EIGHT_SHARDS)?;
    let mut client = Client::connect(&cluster, NODES[0])?;
    client.fill(["RPUSH", "klist"], LEN, element)?;
    client.fill(["ZADD", "kzset"], LEN, |number| (number, element(number)))?;
    client.fill_stream("kstream", LEN)?;
    let (payload, mut runs) = (client.query::<Vec<u8>>(("DUMP", "klist"))?, 0);
    for (round, delay_ms) in [0, 600, 300].into_iter().enumerate() {
        let (shard, copy) = (cluster.shard_of("k")?, format!("kcopy{round}"));
        // The last round also kills the node that coordinates.
        let mut client = Client::connect(&cluster, if round < 2 { shard.witness()? } else { &shard.leader })?;
        let mut block = redis::pipe();
        block.atomic().cmd("EVAL").arg((WORK, 0, LEN / 4)).cmd("RESTORE").arg((&copy, 0, &payload));
        let working = std::thread::spawn(move || block.exec(&mut client.0));
        while cluster.metric(&shard.leader, LOCKS)? == 0.0 {
            ensure!(!working.is_finished(), "the block has ended before the kill: {:?}", working.join());
        }
        std::thread::sleep(Duration::from_millis(delay_ms));
        let pid = cluster.pid(&shard.leader)?;
        cluster.kill(&shard.leader)?;
        let outcome = working.join().unwrap();
        assert!(outcome.is_ok() || round == 2, "{outcome:?}");
        until("the node has restarted", || cluster.pid(&shard.leader).is_ok_and(|now| now != pid));
        until("the locks are gone", || cluster.total(LOCKS).is_ok_and(|locks| locks == 0.0));
        cluster.settled_shards()?;

        let mut client = Client::connect(&cluster, shard.witness()?)?;
        let restored = client.count(("LLEN", &copy))?;
        assert!(restored == LEN || (restored == 0 && outcome.is_err()), "{restored}");
        runs += restored / LEN;
        assert_eq!([client.count(("GET", "a:runs"))?, client.count(("BITCOUNT", "kbits"))?], [runs; 2]);
        let kept = runs * LEN / 4..LEN;
        for read in [("LRANGE", "klist", 0, -1), ("ZRANGE", "kzset", 0, -1)] {
            assert!(client.query::<Vec<String>>(read)?.into_iter().eq(kept.clone().map(element)), "{read:?}");
        }
        assert_eq!(client.count(("XLEN", "kstream"))?, kept.len());
        assert_eq!(client.first_id("kstream")?, format!("{}-0", kept.start + 1));
    }
    cluster.finish()
}

#[suite::slow]
#[test]
fn trimmed_collections_are_swept_and_survive_a_backup_and_an_export() -> Result<()> {
    let cluster = start(&[])?;
    let mut client = Client::connect(&cluster, NODES[0])?;
    client.fill(["RPUSH", "list"], 18_000, |number| number)?;
    client.fill_stream("stream", 18_000)?;
    client.run(("LTRIM", "list", 9000, 9999))?;
    assert_eq!(client.count(("XTRIM", "stream", "MAXLEN", 1000))?, 17_000);
    let (url, file) = (cluster.repository(), cluster.directory().join("export.jsonl").display().to_string());
    cluster.run(&["export", &file])?;
    cluster.run(&["backup", &url])?;
    until("the trimmed elements are swept", || cluster.total(SWEPT).is_ok_and(|swept| swept >= 34_000.0));
    for load in [None, Some(["import", &file]), Some(["restore", &url])] {
        if let Some(load) = load {
            client.run("FLUSHALL")?;
            cluster.run(&load)?;
        }
        assert!(client.query::<Vec<usize>>(("LRANGE", "list", 0, -1))?.into_iter().eq(9000..10_000), "{load:?}");
        assert_eq!((client.count(("XLEN", "stream"))?, client.first_id("stream")?), (1000, "17001-0".to_owned()));
    }
    cluster.finish()
}

#[suite::long]
#[test]
fn payloads_of_up_to_64_mib_are_restored() -> Result<()> {
    at_full_size(|_, clients, len| {
        let (valkey, len) = (Valkey::start()?, len / 5);
        let mut source = Client(redis::Client::open(format!("redis://{}", valkey.address))?.get_connection()?);
        source.run(("CONFIG", "SET", "rdbcompression", "no"))?;
        source.fill(["RPUSH", "klist"], len, element)?;
        source.fill(["HSET", "khash"], len, |number| (number, element(number)))?;
        source.fill(["SADD", "kset"], len, element)?;
        source.fill(["ZADD", "kzset"], len, |number| (number, element(number)))?;
        source.fill_stream("kstream", len)?;
        let keys = [("klist", "LLEN"), ("khash", "HLEN"), ("kset", "SCARD"), ("kzset", "ZCARD"), ("kstream", "XLEN")];
        for (number, (key, length)) in keys.into_iter().enumerate() {
            let (payload, client) = (source.query::<Vec<u8>>(("DUMP", key))?, &mut clients[number % 3]);
            let started = Instant::now();
            redis::cmd("RESTORE").arg((key, 0, &payload)).exec(&mut client.0)?;
            println!("{key}, {} MiB: {:.1?}", payload.len() >> 20, started.elapsed());
            assert_eq!(client.count((length, key))?, len);
        }
        let (client, last) = (&mut clients[0], element(len - 1));
        assert_eq!(client.query::<String>(("LINDEX", "klist", -1))?, last);
        assert_eq!(client.query::<String>(("HGET", "khash", len - 1))?, last);
        assert_eq!(
            [client.count(("SISMEMBER", "kset", &last))?, client.count(("ZSCORE", "kzset", &last))?],
            [1, len - 1]
        );
        assert_eq!(client.first_id("kstream")?, "1-0");
        Ok(())
    })
}
