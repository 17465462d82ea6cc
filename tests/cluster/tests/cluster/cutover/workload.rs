//! Data of all types, writers that change it, and a comparison of all of it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::structures::compare::Pair;
use crate::structures::connection::{Command, Connection, command};

/// Each is a shard.
pub const PREFIXES: [&str; 3] = ["a", "m", "z"];
pub const LIBRARY: &str =
    "#!lua name=lib\nredis.register_function('bump', function(keys) return redis.call('incr', keys[1]) end)";
const DATABASES: [u8; 3] = [0, 1, 15];
/// The writers use this many keys of each type, prefix and database.
const HOT_KEYS: usize = 4;
/// No TTL of a writer is between this and an hour.
const SHORT_TTL: Duration = Duration::from_millis(300);

/// `XINFO GROUPS`. It omits the lag of a group that a trim has overtaken, because Valkey's then counts entries that are gone.
const GROUP_STATE: &str = "local group = redis.call('xinfo', 'groups', KEYS[1])[1] or {}
    local stream = redis.call('xinfo', 'stream', KEYS[1])
    local read, trimmed = group[10], stream[12] - stream[2]
    if read and read < trimmed then group[12] = 'overtaken' end
    return group";

/// Takes random bytes, the size of a value, and rows that each describe one key of every type.
const FILL: &str = "local call = redis.call
    local function value()
        local at = math.random(#ARGV[1] - ARGV[2])
        return ARGV[1]:sub(at, at + ARGV[2] - 1)
    end
    for row = 3, #ARGV do
        local database, prefix, number, length = ARGV[row]:match('(.+) (.+) (.+) (.+)')
        local function key(of) return prefix .. ':' .. of .. ':' .. number end
        call('select', database)
        for element = 0, length - 1 do
            call('set', key'string' .. '-' .. element, value())
            call('hset', key'hash', 'g' .. element, value())
            call('rpush', key'list', value())
            call('sadd', key'members', value())
            call('zadd', key'zset', element + 0.25, value())
            call('xadd', key'stream', '*', 'f', value())
        end
        call('xgroup', 'create', key'stream', 'g', 0)
        call('xgroup', 'createconsumer', key'stream', 'g', 'bob')
        call('xreadgroup', 'group', 'g', 'ada', 'count', 2, 'streams', key'stream', '>')
        call('expire', key'string' .. '-0', 90000)
        call('hexpire', key'hash', 90000, 'fields', 1, 'g0')
        call('expire', key'members', 90000)
    end";

/// `@` is a prefix, `#` selects a hot key, `%` is a digit, and `|` separates commands.
const WRITES: &[&str] = &[
    "INCR @:counter:#",
    "INCRBYFLOAT @:float:# 0.%",
    "APPEND @:text:# %",
    "SET @:string:# % EX 9000%",
    "SET @:string:# % NX GET",
    "SET @:string:# % IFEQ %",
    "MSET @:string:# % @:string:# %",
    "MSETEX 2 @:string:# % @:string:# % EX 90000",
    "GETDEL @:string:#",
    "COPY @:string:# @:string:# DB 1 REPLACE",
    "SET @:brief:# % PX 2%0",
    "INCR @:brief:#",
    "PERSIST @:brief:#",
    "EXPIRE @:brief:# 90000 GT",
    "RENAME @:brief:# @:brief:#",
    "MOVE @:brief:# 15",
    "SETBIT @:bits:# %%% 1",
    "BITOP XOR @:bits:# @:bits:# @:bits:#",
    "PFADD @:hll:# %%",
    "PFCOUNT @:hll:#",
    "HINCRBY @:hash:# f% %",
    "HSET @:hash:# f% % f% %",
    "HDEL @:hash:# f%",
    "HSETEX @:hash:# PX 2%0 FIELDS 2 f% % f% %",
    "HSETEX @:hash:# KEEPTTL FIELDS 1 f% %",
    "HEXPIRE @:hash:# 9000% NX FIELDS 3 f0 f1 f2",
    "HEXPIRE @:hash:# 9000% GT FIELDS 3 f1 f2 f3",
    "HEXPIRE @:hash:# 9000% LT FIELDS 3 f2 f3 f4",
    "HEXPIRE @:hash:# 9000% XX LT FIELDS 3 f4 f5 f6",
    "HPERSIST @:hash:# FIELDS 1 f%",
    "HGETDEL @:hash:# FIELDS 1 f%",
    "COPY @:hash:# @:hash:# REPLACE",
    "EVAL redis.call('restore',KEYS[2],0,redis.call('dump',KEYS[1]),'replace') 2 @:hash:# @:hash:#",
    "RPUSH @:list:# %% %%",
    "LMOVE @:list:# @:list:# LEFT RIGHT",
    "LPOP @:list:#",
    "SORT @:set:# BY @:counter:* STORE @:sorted:#",
    "SADD @:set:# % %%",
    "SPOP @:set:#",
    "SUNIONSTORE @:union:# @:set:# @:set:#",
    "ZINCRBY @:zset:# 1.5 m%",
    "ZPOPMIN @:zset:#",
    "GEOADD @:geo:# %.5 %.5 m%",
    "XADD @:stream:# MAXLEN ~ 5 LIMIT 200 * f %",
    "XREADGROUP GROUP g ada COUNT 2 STREAMS @:stream:# >",
    "XAUTOCLAIM @:stream:# g bob 0 0 COUNT 1",
    "EVAL redis.call('xack',KEYS[1],'g',redis.call('xpending',KEYS[1],'g')[2]or'0') 1 @:stream:#",
    "EVAL redis.call('incr',KEYS[1]);redis.call('rpush',KEYS[2],redis.call('time')[2]) 2 @:counter:# @:list:#",
    "FCALL bump 1 @:counter:#",
    "MULTI|DECR @:counter:#|INCR @:counter:#|RPUSH @:list:# %|EXEC",
];

pub fn run(source: &mut Connection, lines: &[&str]) -> Result<()> {
    write(source, &lines.iter().copied().map(command).collect::<Vec<_>>())
}

fn write(source: &mut Connection, commands: &[Command]) -> Result<()> {
    let error = source.pipeline(commands)?.into_iter().find(|reply| reply.tag == '-');
    ensure!(error.is_none(), "{error:?}");
    Ok(())
}

pub fn load_library(source: &mut Connection) -> Result<()> {
    write(source, &[vec!["FUNCTION".into(), "LOAD".into(), LIBRARY.into()]])
}

/// Writes about `mebibytes` of values that do not compress. A few collections of each type are large.
pub fn fill(source: &mut Connection, mebibytes: usize, seed: u64) -> Result<()> {
    const VALUE_BYTES: usize = 500;
    const TYPES: usize = 6;
    let (mut random, mut values, mut index) = (ChaCha8Rng::seed_from_u64(seed), 0, 0);
    load_library(source)?;
    let noise: Vec<u8> = (0..1 << 17).flat_map(|_| random.random::<u64>().to_le_bytes()).collect();
    let script = ["EVAL".into(), FILL.into(), "0".into(), noise.into(), VALUE_BYTES.to_string().into()];
    let mut rows: Vec<Bytes> = Vec::new();
    while values * VALUE_BYTES < mebibytes << 20 || index < HOT_KEYS * PREFIXES.len() * DATABASES.len() {
        let length = if index % 1000 == 0 { 2500 } else { 4 };
        rows.push(format!("{} {} {} {length}", DATABASES[index / 3 % 3], PREFIXES[index % 3], index / 9).into());
        (values, index) = (values + TYPES * length, index + 1);
    }
    rows.chunks(1000).try_for_each(|rows| write(source, &[[&script[..], rows].concat()]))
}

/// A thread that writes at a pace that an unoptimised cluster can follow.
pub struct Writer {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<Result<usize>>,
}

impl Writer {
    pub fn random(source: SocketAddr, seed: u64) -> Result<Self> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        Self::start(source, Duration::from_millis(4), move || {
            let select = format!("SELECT {}|", DATABASES[random.random_range(0..DATABASES.len())]);
            let template = WRITES[random.random_range(0..WRITES.len())];
            let expand = |symbol| match symbol {
                '@' => PREFIXES[random.random_range(0..PREFIXES.len())].to_owned(),
                '#' => random.random_range(0..HOT_KEYS).to_string(),
                '%' => random.random_range(0..10).to_string(),
                other => other.to_string(),
            };
            (select + &template.chars().map(expand).collect::<String>()).split('|').map(command).collect()
        })
    }

    pub fn start(
        source: SocketAddr,
        pause: Duration,
        mut next: impl FnMut() -> Vec<Command> + Send + 'static,
    ) -> Result<Self> {
        let (mut connection, is_stopped) = (Connection::open(source)?, Arc::new(AtomicBool::new(false)));
        let stop = Arc::clone(&is_stopped);
        let thread = thread::spawn(move || {
            let mut accepted = 0;
            while !stop.load(Ordering::Relaxed) {
                accepted += usize::from(connection.pipeline(&next())?.iter().all(|reply| reply.tag != '-'));
                thread::sleep(pause);
            }
            Ok(accepted)
        });
        Ok(Self { is_stopped, thread })
    }

    /// Returns the number of requests without an error, once the short TTLs have passed.
    pub fn stop(self) -> Result<usize> {
        self.is_stopped.store(true, Ordering::Relaxed);
        let accepted = self.thread.join().unwrap();
        thread::sleep(SHORT_TTL);
        accepted
    }
}

pub fn keys(server: &mut Connection) -> Result<BTreeSet<Bytes>> {
    let (mut keys, mut cursor) = (BTreeSet::new(), "0".to_owned());
    loop {
        let mut page = server.call(&format!("SCAN {cursor} COUNT 1000"))?;
        ensure!(page.items.len() == 2, "{page:?}");
        keys.extend(page.items.remove(1).items.into_iter().map(|key| Bytes::from(key.text)));
        cursor = String::from_utf8(page.items.remove(0).text)?;
        if cursor == "0" {
            return Ok(keys);
        }
    }
}

/// Compares the keys, values, deadlines and libraries of two servers, and returns the number of keys.
pub fn assert_equal(source: SocketAddr, copy: SocketAddr) -> Result<usize> {
    thread::scope(|scope| {
        // Each thread gets one of `DATABASES`.
        let threads = [0..1, 1..15, 15..16].map(|databases| scope.spawn(move || compare(source, copy, databases)));
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    })
}

fn compare(source: SocketAddr, copy: SocketAddr, databases: Range<u8>) -> Result<usize> {
    let (mut pair, mut total) = (Pair { valkey: Connection::open(source)?, ours: Connection::open(copy)? }, 0);
    pair.compare(&[command("FUNCTION LIST WITHCODE")])?;
    for database in databases {
        pair.compare(&[command(&format!("SELECT {database}"))])?;
        let (expected, actual) = (keys(&mut pair.valkey)?, keys(&mut pair.ours)?);
        let different: Vec<_> = expected.symmetric_difference(&actual).take(10).collect();
        ensure!(different.is_empty(), "in database {database}, only one server has {different:?}");
        total += expected.len();
        for keys in Vec::from_iter(expected).chunks(100) {
            let types: Vec<_> = keys.iter().map(|key| vec!["TYPE".into(), key.clone()]).collect();
            let types = pair.valkey.pipeline(&types)?;
            pair.compare(&keys.iter().zip(types).flat_map(|(key, of)| reads(key, &of.text)).collect::<Vec<_>>())?;
        }
    }
    Ok(total)
}

fn reads(key: &Bytes, of: &[u8]) -> Vec<Command> {
    let lines: &[&str] = match of {
        // The bytes include a cache.
        b"string" if key.windows(5).any(|part| part == b":hll:") => &["PFCOUNT @"],
        b"string" => &["GET @"],
        b"hash" => &["HGETALL @", "HPEXPIRETIME @ FIELDS 11 g0 f0 f1 f2 f3 f4 f5 f6 f7 f8 f9"],
        b"list" => &["LRANGE @ 0 -1"],
        b"set" => &["SMEMBERS @"],
        b"zset" => &["ZRANGE @ 0 -1 WITHSCORES"],
        _ => &["XRANGE @ - +", "EVAL_RO GROUP_STATE 1 @", "XPENDING @ g"],
    };
    let expand = |word: &'static str| match word {
        "@" => key.clone(),
        "GROUP_STATE" => GROUP_STATE.into(),
        _ => word.into(),
    };
    let with_key = |line: &&'static str| line.split(' ').map(expand).collect();
    lines.iter().chain(&["PEXPIRETIME @"]).map(with_key).collect()
}
