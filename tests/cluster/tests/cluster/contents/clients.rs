//! Writes entries, and compares a cluster with its expected contents. Every call blocks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use redis::{Cmd, Connection, RedisError, RedisResult, cmd};
use thermocline_client::{Client, Record, ScanOptions};
use thermocline_harness::{Cluster, NODES, until};
use tokio::runtime::Handle;

use super::kind::MIN_SPARSE_BYTES;
use super::{Contents, Edit, Entry, Item, Type, Value, bytes, ensure_same, live, streams, summaries, text};

/// Comparisons leave out the keys with this prefix.
pub(crate) const UNMODELLED: &str = "mobile/";
/// Catches hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A gRPC client, and Redis clients that use the nodes in turn.
pub(crate) struct Clients {
    pub(crate) grpc: Client,
    runtime: Handle,
    redis: Vec<(SocketAddr, Mutex<Option<Connection>>)>,
    database: u8,
    turn: AtomicUsize,
}

impl Clients {
    pub(crate) fn connect(cluster: &Cluster, runtime: &Handle) -> Result<Self> {
        let redis = NODES.iter().map(|node| Ok((cluster.redis(node)?, Mutex::default()))).collect::<Result<_>>()?;
        let grpc = runtime.block_on(cluster.client())?;
        Ok(Self { grpc, runtime: runtime.clone(), redis, database: 0, turn: AtomicUsize::new(0) })
    }

    pub(crate) fn in_database(cluster: &Cluster, runtime: &Handle, database: u8) -> Result<Self> {
        Ok(Self { database, ..Self::connect(cluster, runtime)? })
    }

    /// Replaces whatever the key holds.
    pub(crate) fn write(&self, key: &str, entry: &Entry) -> Result<()> {
        let written = self.retried(|redis| {
            match &entry.value {
                Value::String(string) => {
                    cmd("SET").arg(key).arg(bytes(string)).exec(redis)?;
                    // Only a bitmap command makes a string sparse.
                    if string.len() > MIN_SPARSE_BYTES {
                        cmd("BITOP").arg(("OR", key, key)).exec(redis)?;
                    }
                }
                Value::Collection(of, items) => {
                    cmd("DEL").arg(key).exec(redis)?;
                    add(*of, key, items).exec(redis)?;
                }
            }
            let mut deadlines = redis::pipe();
            for (field, at_ms) in &entry.field_deadlines {
                deadlines.cmd("HPEXPIREAT").arg((key, at_ms, "FIELDS", 1, bytes(field)));
            }
            if !deadlines.is_empty() {
                deadlines.exec(redis)?;
            }
            entry.expires_at_ms.map_or(Ok(()), |expiry| cmd("PEXPIREAT").arg(key).arg(expiry).exec(redis))
        });
        written.with_context(|| format!("cannot write {key}"))
    }

    /// Replaces the value with a list or a stream that a long trim has left with bounds in its head.
    pub(crate) fn write_trimmed(&self, key: &str, of: Type, items: &[Item]) -> Result<()> {
        /// A shorter trim deletes the elements.
        const TRIMMED: usize = (1 << 14) + 1;
        let mut commands = redis::pipe();
        commands.cmd("DEL").arg(key);
        if of == Type::List {
            commands.cmd("RPUSH").arg(key).arg(vec!["trimmed"; TRIMMED]);
            commands.add_command(add(of, key, items)).cmd("LTRIM").arg((key, TRIMMED, -1));
        } else {
            for _ in 0..TRIMMED {
                commands.cmd("XADD").arg((key, "*", "trimmed", ""));
            }
            commands.cmd("XTRIM").arg((key, "MAXLEN", 0)).add_command(add(of, key, items));
        }
        self.retried(|redis| commands.exec(redis)).with_context(|| format!("cannot write {key}"))
    }

    /// Applies an edit to the cluster and to `entry`.
    pub(crate) fn edit(&self, key: &str, entry: &mut Entry, edit: &Edit) -> Result<()> {
        edit.apply(entry);
        let command = match edit {
            Edit::Append(suffix) => cmd("APPEND").arg(key).arg(bytes(suffix)).clone(),
            Edit::Add(of, items) => add(*of, key, items),
            Edit::Remove(Type::Hash, name) => cmd("HDEL").arg(key).arg(bytes(name)).clone(),
            Edit::Remove(Type::Set, name) => cmd("SREM").arg(key).arg(bytes(name)).clone(),
            Edit::Remove(Type::SortedSet, name) => cmd("ZREM").arg(key).arg(bytes(name)).clone(),
            Edit::Remove(Type::List, _) => cmd("LPOP").arg(key).clone(),
            Edit::Remove(Type::Stream, _) => streams::remove_first(key),
            Edit::Expire(Some(expiry)) => cmd("PEXPIREAT").arg(key).arg(expiry).clone(),
            Edit::Expire(None) => cmd("PERSIST").arg(key).clone(),
        };
        match self.on_next_node(|redis| command.exec(redis)) {
            // An edit is not idempotent.
            Err(error) if is_transient(&error) => self.write(key, entry),
            result => result.with_context(|| format!("cannot apply {edit:?} to {key}")),
        }
    }

    /// Deletes a key with `DEL`, which leaves the elements of a large collection to the sweeper.
    pub(crate) fn delete(&self, key: &str) -> Result<()> {
        self.retried(|redis| cmd("DEL").arg(key).exec(redis)).with_context(|| format!("cannot delete {key}"))
    }

    /// Compares all keys, types, expiries and items through the Redis port.
    pub(crate) fn check_redis(&self, contents: &Contents) -> Result<()> {
        let listed: Vec<Vec<u8>> = self.retried(|redis| cmd("KEYS").arg("*").query(redis))?;
        let listed = listed.iter().map(|key| text(key)).filter(|key| !key.starts_with(UNMODELLED));
        let keys = live(contents).map(|(key, _)| (key.clone(), "a key")).collect();
        ensure_same("KEYS", &listed.map(|key| (key, "a key")).collect(), &keys)?;

        let mut found = Contents::new();
        // Released programs lack the commands for them.
        let has_field_ttls = contents.values().any(|entry| !entry.field_deadlines.is_empty());
        for key in contents.keys() {
            let (entry, is_consistent) =
                self.retried(|redis| read(redis, key, has_field_ttls)).with_context(|| key.clone())?;
            ensure!(is_consistent, "the length or an index of {key} contradicts its items: {entry:?}");
            found.extend(entry.map(|entry| (key.clone(), entry)));
        }
        let expected = live(contents).map(|(key, entry)| (key.clone(), entry.clone())).collect();
        ensure_same("the Redis port", &found, &expected)
    }

    /// As [`Self::check_redis`], and compares all keys and strings through gRPC.
    pub(crate) fn check(&self, contents: &Contents) -> Result<()> {
        self.check_redis(contents)?;
        let strings: BTreeMap<_, _> = summaries(contents).into_iter().map(|(key, one)| (key, one.string)).collect();
        let scanned = self.scan(ScanOptions::default())?.into_iter().map(|(key, record)| {
            let is_collection = strings.get(&key).is_some_and(Option::is_none);
            (key, (!is_collection).then(|| text(&record.value)))
        });
        ensure_same("a scan", &scanned.collect(), &strings)
    }

    pub(crate) fn scan(&self, options: ScanOptions) -> Result<BTreeMap<String, Record>> {
        self.runtime.block_on(async {
            let (mut scan, mut records) = (self.grpc.scan(options), BTreeMap::new());
            while let Some(record) = scan.next().await? {
                records.insert(text(&record.key), record);
            }
            records.retain(|key: &String, _| !key.starts_with(UNMODELLED));
            Ok(records)
        })
    }

    /// Repeats idempotent commands while a shard has no leader.
    fn retried<T>(&self, mut commands: impl FnMut(&mut Connection) -> RedisResult<T>) -> Result<T> {
        let attempt = || match self.on_next_node(&mut commands) {
            Err(error) if is_transient(&error) => Err(error.into()),
            result => Ok(result),
        };
        Ok(until("the Redis port answers", attempt)??)
    }

    /// A failure closes the connection.
    fn on_next_node<T>(&self, commands: impl FnOnce(&mut Connection) -> RedisResult<T>) -> RedisResult<T> {
        let (address, idle) = &self.redis[self.turn.fetch_add(1, Ordering::Relaxed) % self.redis.len()];
        let open = || redis::Client::open(format!("redis://{address}/{}", self.database))?.get_connection();
        let mut connection = idle.lock().take().map_or_else(open, Ok)?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        let reply = commands(&mut connection)?;
        *idle.lock() = Some(connection);
        Ok(reply)
    }
}

fn is_transient(error: &RedisError) -> bool {
    let is_unknown = error.detail().is_some_and(|detail| detail.contains("the outcome of the write is unknown"));
    error.is_io_error() || error.code() == Some("TRYAGAIN") || is_unknown
}

fn add(of: Type, key: &str, items: &[Item]) -> Cmd {
    let mut command = cmd(match of {
        Type::Hash => "HSET",
        Type::Set => "SADD",
        Type::SortedSet => "ZADD",
        Type::List => "RPUSH",
        Type::Stream => return streams::add(key, items),
    });
    command.arg(key);
    for (name, value) in items {
        match of {
            Type::Hash | Type::Stream => command.arg(bytes(name)).arg(bytes(value)),
            Type::SortedSet => command.arg(value).arg(bytes(name)),
            Type::Set | Type::List => command.arg(bytes(name)),
        };
    }
    command
}

/// The entry of a key, and whether its head and its second index agree with its items.
fn read(redis: &mut Connection, key: &str, has_field_ttls: bool) -> RedisResult<(Option<Entry>, bool)> {
    let name: String = cmd("TYPE").arg(key).query(redis)?;
    let (value, is_consistent) = match Type::ALL.into_iter().find(|of| of.name() == name) {
        Some(of) => read_collection(redis, of, key)?,
        None if name == "none" => return Ok((None, true)),
        None => (Value::String(text(&cmd("GET").arg(key).query::<Vec<u8>>(redis)?)), true),
    };
    let expiry: i64 = cmd("PEXPIRETIME").arg(key).query(redis)?;
    let field_deadlines = match &value {
        Value::Collection(Type::Hash, items) if has_field_ttls => read_deadlines(redis, key, items)?,
        _ => BTreeMap::new(),
    };
    Ok((Some(Entry { value, expires_at_ms: expiry.try_into().ok(), field_deadlines }), is_consistent))
}

fn read_deadlines(redis: &mut Connection, key: &str, items: &[Item]) -> RedisResult<BTreeMap<String, u64>> {
    let fields: Vec<_> = items.iter().map(|(name, _)| bytes(name)).collect();
    let deadlines: Vec<i64> = cmd("HPEXPIRETIME").arg((key, "FIELDS", fields.len(), fields)).query(redis)?;
    Ok(items
        .iter()
        .zip(deadlines)
        .filter_map(|((name, _), at_ms)| Some((name.clone(), at_ms.try_into().ok()?)))
        .collect())
}

fn read_collection(redis: &mut Connection, of: Type, key: &str) -> RedisResult<(Value, bool)> {
    let (all, arguments, length, words_per_item): (_, &[&str], _, _) = match of {
        Type::Hash => ("HGETALL", &[], "HLEN", 2),
        Type::Set => ("SMEMBERS", &[], "SCARD", 1),
        Type::SortedSet => ("ZRANGE", &["0", "-1", "WITHSCORES"], "ZCARD", 2),
        Type::List => ("LRANGE", &["0", "-1"], "LLEN", 1),
        Type::Stream => return streams::read(redis, key),
    };
    let words: Vec<Vec<u8>> = cmd(all).arg(key).arg(arguments).query(redis)?;
    let item = |words: &[Vec<u8>]| (text(&words[0]), words.get(1).map(|word| text(word)).unwrap_or_default());
    let mut items: Vec<Item> = words.chunks(words_per_item).map(item).collect();
    if of != Type::List {
        items.sort();
    }
    let mut is_consistent = cmd(length).arg(key).query::<usize>(redis)? == items.len();
    if of == Type::SortedSet && !items.is_empty() {
        let members: Vec<_> = items.iter().map(|(member, _)| bytes(member)).collect();
        let scores: Vec<Option<String>> = cmd("ZMSCORE").arg(key).arg(members).query(redis)?;
        is_consistent &= scores.iter().map(Option::as_ref).eq(items.iter().map(|(_, score)| Some(score)));
    }
    Ok((Value::Collection(of, items), is_consistent))
}
