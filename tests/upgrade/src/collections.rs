//! Redis collections and expiring strings that grow during an upgrade. Each data replica runs a Redis command itself, so a build
//! that runs one differently makes the replicas diverge.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use thermocline_harness::{Cluster, NODES, until};

use crate::data_set::PREFIXES;

/// The items that a step adds. After seven steps, a collection no longer fits into its head.
const ITEMS_PER_STEP: usize = 20;
/// The start of the year 2999.
const EXPIRY_MS: &str = "32472144000000";
/// Catches hangs.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One collection of each type and an expiring string, in each shard.
#[derive(Debug, Default)]
pub(crate) struct Collections {
    steps: usize,
}

impl Collections {
    /// Adds items to every collection, and rewrites the strings in one batch across shards. The nodes take turns.
    pub(crate) fn grow(&mut self, cluster: &Cluster) -> Result<()> {
        let (before, items) = (self.steps * ITEMS_PER_STEP, items(self.steps..self.steps + 1));
        let pairs = items.iter().map(|item| format!("{item} {item}")).collect::<Vec<_>>().join(" ");
        self.steps += 1;
        // Every command can be repeated.
        until("the collections have grown", || {
            let mut redis = Connection::open(cluster, self.steps)?;
            redis.call(&format!("MSET {}", PREFIXES.map(|one| format!("{one}/redis/string {before}")).join(" ")))?;
            for prefix in PREFIXES {
                redis.call(&format!("PEXPIREAT {prefix}/redis/string {EXPIRY_MS}"))?;
                redis.call(&format!("HSET {prefix}/redis/hash {pairs}"))?;
                redis.call(&format!("SADD {prefix}/redis/set {}", items.join(" ")))?;
                redis.call(&format!("ZADD {prefix}/redis/zset {pairs}"))?;
                if redis.call(&format!("LLEN {prefix}/redis/list"))? == [before.to_string()] {
                    redis.call(&format!("RPUSH {prefix}/redis/list {}", items.join(" ")))?;
                }
            }
            Ok(())
        })
    }

    /// Compares everything with what was written. It does nothing before the first step.
    pub(crate) fn check(&self, cluster: &Cluster) -> Result<()> {
        let Some(last) = self.steps.checked_sub(1) else { return Ok(()) };
        let items = items(0..self.steps);
        let pairs: Vec<_> = items.iter().flat_map(|item| [item.clone(), item.clone()]).collect();
        let (string, expiry) = (vec![(last * ITEMS_PER_STEP).to_string()], vec![EXPIRY_MS.to_owned()]);
        for (turn, prefix) in PREFIXES.into_iter().enumerate() {
            for (command, expected) in [
                (format!("GET {prefix}/redis/string"), &string),
                (format!("PEXPIRETIME {prefix}/redis/string"), &expiry),
                (format!("HGETALL {prefix}/redis/hash"), &pairs),
                (format!("SMEMBERS {prefix}/redis/set"), &items),
                (format!("ZRANGE {prefix}/redis/zset 0 -1 WITHSCORES"), &pairs),
                (format!("LRANGE {prefix}/redis/list 0 -1"), &items),
            ] {
                let mut found = until("the Redis port answers", || Connection::open(cluster, turn)?.call(&command))?;
                if !command.contains("RANGE") {
                    found.sort();
                }
                ensure!(found == *expected, "{command} returns {found:?}, not {expected:?}");
            }
        }
        (0..NODES.len()).try_for_each(|turn| check_write_across_shards(cluster, turn))
    }
}

/// A write across shards must read all its keys. Only the last one exists here, so `MSETNX` writes nothing.
fn check_write_across_shards(cluster: &Cluster, turn: usize) -> Result<()> {
    let [first, .., last] = PREFIXES;
    let command = format!("MSETNX {first}/redis/missing 0 {last}/redis/string 0");
    let found = until("MSETNX across shards answers", || Connection::open(cluster, turn)?.call(&command))?;
    ensure!(found == ["0"], "{command} returns {found:?}, although its last key exists");
    Ok(())
}

/// Numbers of equal length, so that they sort as text and as scores alike.
fn items(steps: std::ops::Range<usize>) -> Vec<String> {
    (steps.start * ITEMS_PER_STEP..steps.end * ITEMS_PER_STEP).map(|number| (1000 + number).to_string()).collect()
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(cluster: &Cluster, turn: usize) -> Result<Self> {
        let stream = TcpStream::connect(cluster.redis(NODES[turn % NODES.len()])?)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends an inline command, and returns the words of its reply. No word may have a line break.
    fn call(&mut self, command: &str) -> Result<Vec<String>> {
        self.0.get_mut().write_all(format!("{command}\r\n").as_bytes())?;
        self.reply().with_context(|| command.to_owned())
    }

    fn reply(&mut self) -> Result<Vec<String>> {
        let line = self.line()?;
        match line.split_at_checked(1) {
            Some(("$", "-1")) => Ok(Vec::new()),
            Some(("$", _)) => Ok(vec![self.line()?]),
            Some(("+" | ":", word)) => Ok(vec![word.to_owned()]),
            Some(("*", count)) => {
                Ok((0..count.parse::<usize>()?).map(|_| self.reply()).collect::<Result<Vec<_>>>()?.concat())
            }
            _ => bail!("the reply is {line:?}"),
        }
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        Ok(line.trim_end().to_owned())
    }
}
