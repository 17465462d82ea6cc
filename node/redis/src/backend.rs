//! The traits through which the front end reaches the cluster and a connection's credentials.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use thermocline_structures::keys::{Listed, listed};
use thermocline_structures::{Entry, Grant, Kind};
use tokio_util::sync::CancellationToken;

use crate::compat::CONCURRENT_READS;
use crate::{Changes, Inquiry, Member, Message, SlowLog, Stamp, Topic};

/// A failed call of [`Storage`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// Nothing was written, and another attempt may succeed.
    Unavailable(String),
    /// The call failed for good, or it is a write that may still take effect. Clients must not repeat it by themselves.
    Final(String),
    /// Nothing was written, because the storage has no room.
    Full(String),
    /// Nothing was written, because a command needs an archived value and the archive is unavailable.
    Archive(String),
    /// Nothing was written, and another attempt would fail too.
    Refused(String),
    /// Nothing was written, because the client's request is invalid or too large.
    Invalid(String),
    /// Nothing was written, because a key has a prefix that is over its quota.
    OverQuota(String),
}

/// A running call of [`Storage`].
pub type Pending<'a, T> = BoxFuture<'a, Result<T, Failure>>;

/// A request for the first `limit` records of `[start, end)`.
#[derive(Clone, Copy, Debug)]
pub struct Scan<'a> {
    /// Inclusive.
    pub start: &'a [u8],
    /// Exclusive. Empty: no upper bound.
    pub end: &'a [u8],
    /// Whether to start from the end.
    pub reverse: bool,
    /// Fewer records are returned only if the range has no more.
    pub limit: usize,
    /// Whether values may be left out. Such a scan adds no heat.
    pub keys_only: bool,
}

/// Keys with their versions. `None`: the key does not exist.
pub type Versions = Vec<(Bytes, Option<u64>)>;

/// The live records of all shards. Every call is linearizable.
pub trait Storage: Send + Sync {
    /// Reads one record.
    fn get(&self, key: Bytes) -> Pending<'_, Option<Entry>>;

    /// As [`get`](Self::get), for a read that is not a client's use of the record: it adds no heat.
    #[doc(hidden)]
    fn peek(&self, key: Bytes) -> Pending<'_, Option<Entry>> {
        self.get(key)
    }

    /// Reads as many of the first keys as one call can, in their order. That may be none.
    fn get_leading(&self, _keys: Vec<Bytes>) -> Pending<'_, Vec<Option<Entry>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// An observer for one login of one connection. An anonymous user's name is empty.
    fn read_observer(&self, _user: &[u8]) -> Option<Box<dyn ReadObserver>> {
        None
    }

    /// The versions of keys, in the same order. It needs no archived value, and adds no heat.
    fn versions(&self, keys: Vec<Bytes>) -> Pending<'_, Versions> {
        let version =
            move |key: Bytes| async move { Ok((key.clone(), self.get(key).await?.map(|entry| entry.version))) };
        Box::pin(stream::iter(keys).map(version).buffered(CONCURRENT_READS).try_collect())
    }

    /// As [`versions`](Self::versions), with the deadlines that client-side caching needs.
    #[doc(hidden)]
    fn stamps(&self, keys: Vec<Bytes>) -> Pending<'_, Vec<Option<Stamp>>> {
        let stamp = move |key: Bytes| async move { Ok(self.peek(key).await?.as_ref().map(Stamp::of)) };
        Box::pin(stream::iter(keys).map(stamp).buffered(CONCURRENT_READS).try_collect())
    }

    /// Opens the feed of all changes. While it ends or stalls, clients that cache keys are told to flush them.
    #[doc(hidden)]
    fn changes(&self) -> Changes {
        stream::empty().boxed()
    }

    /// Reads a range, elements included.
    fn scan<'a>(&'a self, scan: Scan<'a>) -> Pending<'a, Vec<(Bytes, Entry)>>;

    /// The number of clients' keys in `[start, end)`. It adds no heat.
    #[doc(hidden)]
    fn count_keys(&self, mut start: Bytes, end: Bytes) -> Pending<'_, u64> {
        const PAGE_RECORDS: usize = 1000;
        Box::pin(async move {
            let mut count = 0;
            loop {
                let scan = Scan { start: &start, end: &end, reverse: false, limit: PAGE_RECORDS + 1, keys_only: true };
                let records = self.scan(scan).await?;
                for (key, entry) in records.iter().take(PAGE_RECORDS) {
                    count += u64::from(entry.kind != Kind::Element && listed(key) != Listed::Internal);
                }
                let Some((next, _)) = records.into_iter().nth(PAGE_RECORDS) else { return Ok(count) };
                start = next;
            }
        })
    }

    /// Runs a program atomically and returns its reply. A storage may return `None`, without effect, if the keys span shards. The front
    /// end then evaluates the program itself, and calls [`commit`](Self::commit).
    fn run(&self, keys: Vec<Bytes>, code: Bytes, read_only: bool) -> Pending<'_, Option<Bytes>>;

    /// As [`run`](Self::run), for pipelined commands, which need only keep their order. After `None` they run shard by shard.
    fn run_pipelined(&self, keys: Vec<Bytes>, code: Bytes, read_only: bool) -> Pending<'_, Option<Bytes>> {
        self.run(keys, code, read_only)
    }

    /// Whether a call of the current task has been delayed since the last query: it waits for a retry or an election. Such a call yields
    /// before it goes on, and dropping it cancels it.
    #[doc(hidden)]
    fn take_delay(&self) -> bool {
        false
    }

    /// The attempts of cross-shard programs that a concurrent write has invalidated within this storage.
    fn conflicts(&self) -> u64 {
        0
    }

    /// Applies the changes atomically if the keys still have these versions, and returns whether they did.
    fn commit(&self, expected: Versions, changes: Vec<(Bytes, Option<Entry>)>) -> Pending<'_, bool>;

    /// As [`commit`](Self::commit), for the changes of commands that add no data. Full tiers do not refuse them.
    fn commit_freeing(&self, expected: Versions, changes: Vec<(Bytes, Option<Entry>)>) -> Pending<'_, bool> {
        self.commit(expected, changes)
    }

    /// Deletes all records.
    fn clear(&self) -> Pending<'_, ()>;

    /// The exclusive end of the key's shard, as far as this node knows. Empty: no upper bound.
    fn shard_end<'a>(&'a self, key: &'a [u8]) -> Pending<'a, Bytes>;

    /// Whether all nodes run version 2 programs. Once true, it stays true.
    #[doc(hidden)]
    fn runs_v2_programs(&self) -> bool {
        false
    }

    /// Whether all nodes run version 3 programs. Once true, it stays true.
    #[doc(hidden)]
    fn runs_v3_programs(&self) -> bool {
        false
    }

    /// Waits a while for [`runs_v2_programs`](Self::runs_v2_programs), and fails if it stays false.
    #[doc(hidden)]
    fn require_v2_programs(&self) -> Pending<'_, ()> {
        unsupported("this command, database or key")
    }

    /// Deletes the records of `[start, end)`.
    #[doc(hidden)]
    fn delete_range(&self, _start: Bytes, _end: Bytes) -> Pending<'_, ()> {
        unsupported("range deletes")
    }

    /// A token for each missing key, which differs after any write to the key, even if that leaves it missing. Empty if the storage
    /// has none.
    #[doc(hidden)]
    fn watch_tokens(&self, _keys: Vec<Bytes>) -> Pending<'_, Vec<Option<u64>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Whether taking many tokens may change earlier ones, although nothing is written.
    #[doc(hidden)]
    fn limits_watch_tokens(&self) -> bool {
        false
    }

    /// As [`run`](Self::run), for a program that writes. It aborts unless the keys have these tokens when it commits.
    #[doc(hidden)]
    fn run_watching(&self, keys: Vec<Bytes>, code: Bytes, _tokens: &[(Bytes, u64)]) -> Pending<'_, Option<Bytes>> {
        self.run(keys, code, false)
    }
}

fn unsupported(feature: &str) -> Pending<'static, ()> {
    Box::pin(std::future::ready(Err(Failure::Invalid(format!("the storage does not support {feature}")))))
}

/// Sees a connection's permitted reads of single keys, in their order, so that the storage can prefetch.
pub trait ReadObserver: Send + Sync {
    /// The connection starts to read a key.
    fn before_read(&mut self, key: &[u8]);

    /// That read has ended.
    fn after_read(&mut self, key: &[u8]);
}

/// The front ends of the other nodes. Unreachable ones are left out.
pub trait Peers: Send + Sync {
    /// Delivers messages in order, and returns the number of receivers of each.
    fn publish<'a>(&'a self, messages: &'a [Message]) -> BoxFuture<'a, Vec<u64>>;

    /// The results of each node's [`Frontend::subscriptions`](crate::Frontend::subscriptions), concatenated.
    fn subscriptions<'a>(&'a self, topic: Topic, names: &'a [Bytes]) -> BoxFuture<'a, Vec<(Bytes, u64)>>;

    /// The position of a `SCAN` cursor that another node has issued.
    fn resolve_cursor(&self, cursor: u64) -> BoxFuture<'_, Option<Bytes>>;

    /// The recent size of each database, from the counts that all nodes, this one included, keep of their shards. It reads no record.
    #[doc(hidden)]
    fn key_estimates(&self) -> BoxFuture<'_, BTreeMap<u8, KeyCount>> {
        Box::pin(std::future::ready(BTreeMap::new()))
    }

    /// The results of each node's [`Frontend::describe`](crate::Frontend::describe). It fails if this node seems to be cut off.
    #[doc(hidden)]
    fn members(&self, _inquiry: Inquiry) -> Pending<'_, Vec<Member>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// The size of a database.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct KeyCount {
    /// The live keys.
    pub keys: u64,
    /// The keys with a TTL.
    pub expiring: u64,
    /// The sum of their expiries, in Unix time.
    pub total_expiry_ms: u128,
    /// The keys, and the elements that have their own records.
    pub records: u64,
    /// The size of these records.
    pub bytes: u64,
}

/// The process that runs the front end.
pub trait Host: Send + Sync {
    /// Unix time in milliseconds.
    fn now_ms(&self) -> u64;

    /// The code to run for a program that the front end evaluates itself, and the time to run it at. A host that is unsure of the time
    /// rewrites the program's deadlines, or refuses it.
    fn timed(&self, code: Bytes) -> Pending<'_, (Bytes, u64)> {
        Box::pin(std::future::ready(Ok((code, self.now_ms()))))
    }

    /// The values for `INFO` and `CONFIG GET`.
    fn status(&self) -> HostStatus;

    /// Records commands that ran together. `kind` is `read`, `write` or `other`.
    fn observe(&self, kind: &'static str, commands: usize, took: Duration);

    /// The value of `maxmemory-policy`.
    #[doc(hidden)]
    fn eviction_policy(&self) -> &'static str {
        "noeviction"
    }

    /// The node's slow log, if it has one.
    #[doc(hidden)]
    fn slow_log(&self) -> Option<&dyn SlowLog> {
        None
    }

    /// The master's name for Sentinel clients.
    #[doc(hidden)]
    fn cluster_name(&self) -> Option<&str> {
        None
    }

    /// This node's listener. `None` if clients do not reach the nodes by their own addresses.
    #[doc(hidden)]
    fn member(&self) -> BoxFuture<'_, Option<Member>> {
        Box::pin(std::future::ready(None))
    }

    /// Client ids count up from here. It should differ between nodes, so that an id from another node names no connection.
    #[doc(hidden)]
    fn client_id_base(&self) -> u64 {
        0
    }

    /// The values for `INFO` that cost more to read than the [`status`](Self::status).
    #[doc(hidden)]
    fn usage(&self) -> HostUsage {
        HostUsage::default()
    }
}

/// The totals of a node since its start.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct HostUsage {
    pub user_time: Duration,
    pub system_time: Duration,
    pub peak_memory_bytes: u64,
    pub machine_memory_bytes: u64,
    /// The connections that the listener has refused at its limit.
    pub rejected_connections: u64,
}

/// The state of a node.
#[derive(Clone, Debug, Default)]
pub struct HostStatus {
    /// The node's name.
    pub name: String,
    /// The node's own version.
    pub version: &'static str,
    /// The port of the listener.
    pub port: u16,
    /// The connections that the listener allows.
    pub max_clients: u64,
    /// Resident memory.
    pub memory_bytes: u64,
    /// The memory limit.
    pub memory_limit_bytes: u64,
}

/// Something that a client needs permission for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission<'a> {
    /// Reading every key that starts with these bytes.
    Read(&'a [u8]),
    /// Reading and writing every key that starts with these bytes.
    Write(&'a [u8]),
    /// Listing and closing the connections of others.
    Admin,
}

/// The reason for a refused login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denied(pub String);

/// The access control of one connection.
pub trait Gate: Send + Sync {
    /// Logs in with a user name and a password. A failure leaves the previous login in effect.
    fn log_in<'a>(&'a mut self, user: &'a [u8], password: &'a [u8]) -> BoxFuture<'a, Result<(), Denied>>;

    /// Drops the login, and continues anonymously if the cluster allows that.
    fn log_out(&mut self) -> Result<(), Denied>;

    /// Whether the current login has a permission.
    fn allows(&self, permission: Permission<'_>) -> bool;

    /// The authenticated user, for the audit log.
    #[doc(hidden)]
    fn user(&self) -> Option<&str> {
        None
    }

    /// Whether the current login is denied `FLUSHALL` and `FLUSHDB`, regardless of its permissions.
    #[doc(hidden)]
    fn denies_flush(&self) -> bool {
        false
    }

    /// A token that is cancelled when the current login loses a permission.
    fn revoked(&self) -> Option<&CancellationToken>;

    /// The current login's permissions on keys, for a program that finds its keys by running.
    #[doc(hidden)]
    fn grants(&self) -> Vec<Grant> {
        let all = Grant { prefix: Bytes::new(), writes: self.allows(Permission::Write(b"")) };
        self.allows(Permission::Read(b"")).then_some(all).into_iter().collect()
    }
}

/// Completes an audit entry, with the error code if the command has failed.
#[doc(hidden)]
pub type AuditCompletion = Box<dyn FnOnce(Option<&str>) + Send>;

/// The listener's view of one connection.
pub trait Link: Send + Sync {
    /// `ip:port` of the client.
    fn address(&self) -> String;

    /// The host and the port that `CLUSTER` announces to this client. `None` disables that command.
    #[doc(hidden)]
    fn announced_address(&self) -> Option<(String, u16)> {
        None
    }

    /// As [`announced_address`](Self::announced_address), also while `CLUSTER` is disabled.
    #[doc(hidden)]
    fn own_address(&self) -> Option<(String, u16)> {
        self.announced_address()
    }

    /// The name that the client has asked for in its TLS handshake.
    #[doc(hidden)]
    fn server_name(&self) -> Option<&str> {
        None
    }

    /// Starts the audit entry of a command.
    #[doc(hidden)]
    fn audit(&self, _user: Option<&str>, _action: &str, _resource: String) -> Option<AuditCompletion> {
        None
    }

    /// Closes the connection between two commands when it is cancelled.
    fn shutdown(&self) -> CancellationToken;

    /// Reports that the client is logged in, and so may stay silent.
    fn admit(&mut self);

    /// Reports whether the connection has running commands or subscriptions.
    fn set_busy(&mut self, is_busy: bool);
}
