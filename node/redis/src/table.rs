//! All commands: those of the front end, and those that programs run.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use thermocline_structures::{Command, Reply};

use crate::Topic;
use crate::error::{Error, Result, excerpt};

/// How a command runs, which also decides what `MULTI` does with it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    /// Runs in a program.
    Data(&'static Command),
    /// Reads a whole database. In a transaction, the program merges its own changes into the result.
    Listing(Listing),
    /// Names no key. In a transaction, it runs after the commit.
    Local(Local),
    /// Is not allowed in a transaction.
    Standalone(Standalone),
    /// Runs at once, even in a transaction.
    Control(Control),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    DbSize,
    Keys,
    RandomKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Local {
    Client,
    Cluster,
    Command,
    Config,
    Echo,
    Function,
    Info,
    Ping,
    Publish,
    PubSub,
    Role,
    /// Tunes the redirections of Redis Cluster, of which there are none.
    Routing,
    Scan,
    Script,
    Select,
    Sentinel,
    SlowLog,
    SwapDb,
    Time,
    Unwatch,
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standalone {
    Auth,
    FlushAll,
    FlushDb,
    Hello,
    Subscribe(Topic),
    Unsubscribe(Topic),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    Discard,
    Exec,
    Multi,
    Quit,
    Reset,
    Watch,
}

/// The fields are as in [`Command`].
#[derive(Debug)]
pub(crate) struct Spec {
    /// The position in [`all`].
    pub(crate) index: usize,
    pub(crate) name: &'static str,
    pub(crate) arity: i32,
    pub(crate) group: &'static str,
    #[cfg_attr(not(test), expect(dead_code, reason = "a test generates the command reference from it"))]
    pub(crate) differences: &'static str,
    pub(crate) action: Action,
}

/// Name, arity, action and the differences from Redis.
type Row = (&'static str, i32, Action, &'static str);

#[rustfmt::skip]
const GROUPS: [(&str, &[Row]); 7] = [
    ("cluster", &[
        ("asking", 1, Action::Local(Local::Routing), "Has no effect."),
        ("cluster", -2, Action::Local(Local::Cluster), "Only `INFO`, `KEYSLOT`, `MYID`, `NODES`, `REPLICAS`, `SHARDS` and `SLOTS`. They describe [one primary with all slots](redis.md#clients-in-cluster-mode)."),
        ("readonly", 1, Action::Local(Local::Routing), "Has no effect."),
        ("readwrite", 1, Action::Local(Local::Routing), "Has no effect."),
    ]),
    ("connection", &[
        ("auth", -2, Action::Standalone(Standalone::Auth), "Logs in as a StorageUser. Without a name, the user is `default`. A cluster without security accepts any login."),
        ("client", -2, Action::Local(Local::Client), "Only `ID`, `GETNAME`, `SETNAME`, `SETINFO`, `INFO`, `NO-EVICT`, `REPLY`, those of [client-side caching](redis.md#client-side-caching), `UNBLOCK`, `LIST` and `KILL`. The last three need an admin and see one node. The last two filter by `ID`, `ADDR`, `USER`, `TYPE` and `SKIPME`."),
        ("echo", 2, Action::Local(Local::Echo), ""),
        ("hello", -1, Action::Standalone(Standalone::Hello), ""),
        ("ping", -1, Action::Local(Local::Ping), ""),
        ("quit", -1, Action::Control(Control::Quit), ""),
        ("reset", 1, Action::Control(Control::Reset), ""),
        ("select", 2, Action::Local(Local::Select), ""),
    ]),
    ("generic", &[
        ("keys", 2, Action::Listing(Listing::Keys), "Not a snapshot. Reads only the keys with the pattern's literal prefix."),
        ("randomkey", 1, Action::Listing(Listing::RandomKey), "Not uniform with more than 128 records."),
        ("scan", -2, Action::Local(Local::Scan), "Returns each key once, and ordinary keys in order. `COUNT` is capped at 1000. A cursor works on every node while the node that issued it runs and remembers it; then it is an error."),
        ("wait", 3, Action::Local(Local::Wait), "Returns 0 at once. A write is already synced on a quorum before its reply."),
    ]),
    ("pubsub", &[
        ("psubscribe", -2, Action::Standalone(Standalone::Subscribe(Topic::Pattern)), "The distinct patterns of a node may total 16 KiB, each counted from its first `*`."),
        ("publish", 3, Action::Local(Local::Publish), "Counts the subscribers of all reachable nodes."),
        ("pubsub", -2, Action::Local(Local::PubSub), "Covers all reachable nodes, and only the channels that the user may read."),
        ("punsubscribe", -1, Action::Standalone(Standalone::Unsubscribe(Topic::Pattern)), ""),
        ("spublish", 3, Action::Local(Local::Publish), "Goes to all nodes, like `PUBLISH`."),
        ("ssubscribe", -2, Action::Standalone(Standalone::Subscribe(Topic::ShardChannel)), ""),
        ("subscribe", -2, Action::Standalone(Standalone::Subscribe(Topic::Channel)), ""),
        ("sunsubscribe", -1, Action::Standalone(Standalone::Unsubscribe(Topic::ShardChannel)), ""),
        ("unsubscribe", -1, Action::Standalone(Standalone::Unsubscribe(Topic::Channel)), ""),
    ]),
    ("scripting", &[
        ("function", -2, Action::Local(Local::Function), "Applies to all nodes. The libraries may total 8 MiB. `KILL` always answers `NOTBUSY`, and `STATS` shows no running function."),
        ("script", -2, Action::Local(Local::Script), "Applies to all nodes, and loaded scripts survive restarts. No `DEBUG`. `KILL` always answers `NOTBUSY`."),
    ]),
    ("server", &[
        ("command", -1, Action::Local(Local::Command), "Only `COUNT`, `INFO`, `LIST` and `GETKEYS`, without ACL categories and key specifications."),
        ("config", -2, Action::Local(Local::Config), "Only `GET`, `SET` and `RESETSTAT`, for [a few parameters](redis.md#configuration)."),
        ("dbsize", 1, Action::Listing(Listing::DbSize), "The leaders scan their shards in parallel, so it is O(n) and not a snapshot."),
        ("flushall", -1, Action::Standalone(Standalone::FlushAll), "As `FLUSHDB`."),
        ("flushdb", -1, Action::Standalone(Standalone::FlushDb), "In database 0, it also deletes the keys of gRPC clients. Not atomic: it deletes range by range."),
        ("info", -1, Action::Local(Local::Info), "Describes one node, except for the [key counts](redis.md#monitoring), which can lag and are estimates for large databases. Hits and misses count only `GET` outside transactions. Command statistics leave out the calls of scripts."),
        ("role", 1, Action::Local(Local::Role), "Every node is a master without replicas."),
        ("sentinel", -2, Action::Local(Local::Sentinel), "Only `GET-MASTER-ADDR-BY-NAME`, `MASTER`, `MASTERS`, `MYID`, `REPLICAS` and `SENTINELS`. See [Sentinel clients](redis.md#sentinel-clients)."),
        ("slowlog", -2, Action::Local(Local::SlowLog), "Shows one node's [slow log](../operations/monitoring.md#slow-log), with keys and stages in place of the arguments."),
        ("swapdb", 3, Action::Local(Local::SwapDb), "Fails for two different databases."),
        ("time", 1, Action::Local(Local::Time), "Has millisecond resolution."),
    ]),
    ("transactions", &[
        ("discard", 1, Action::Control(Control::Discard), ""),
        ("exec", 1, Action::Control(Control::Exec), "Commands without keys, such as `PUBLISH` and `SCAN`, run after the others have committed. `KEYS`, `DBSIZE` and `RANDOMKEY` run in order, but are not isolated from other clients; a block may have 64 distinct ones. The commands share the size limits of one command."),
        ("multi", 1, Action::Control(Control::Multi), ""),
        ("unwatch", 1, Action::Local(Local::Unwatch), ""),
        ("watch", -2, Action::Control(Control::Watch), "A failover or a split counts as a change of a missing key. See [consistency](redis.md#consistency)."),
    ]),
];

static ALL: LazyLock<Vec<Spec>> = LazyLock::new(|| {
    let own = GROUPS.iter().flat_map(|(group, rows)| rows.iter().map(|row| (*group, *row)));
    let data = thermocline_structures::commands()
        .map(|command| (command.group, (command.name, command.arity, Action::Data(command), command.differences)));
    let mut rows: Vec<_> = own.chain(data).collect();
    rows.sort_by_key(|(_, (name, ..))| *name);
    let spec =
        |(index, (group, (name, arity, action, differences)))| Spec { index, name, arity, group, differences, action };
    rows.into_iter().enumerate().map(spec).collect()
});

static BY_NAME: LazyLock<HashMap<&[u8], &Spec>> =
    LazyLock::new(|| ALL.iter().map(|spec| (spec.name.as_bytes(), spec)).collect());

/// All commands, sorted by name.
pub(crate) fn all() -> &'static [Spec] {
    &ALL
}

pub(crate) fn lookup(name: &[u8]) -> Option<&'static Spec> {
    let mut buffer = [0; 32];
    let lower = buffer.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

/// A known command with a valid number of arguments.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) spec: &'static Spec,
    /// The name, then the arguments.
    pub(crate) words: Vec<Bytes>,
}

impl Call {
    pub(crate) fn new(words: Vec<Bytes>) -> Result<Self> {
        Self::with_spec(Self::spec_of(&words)?, words)
    }

    pub(crate) fn spec_of(words: &[Bytes]) -> Result<&'static Spec> {
        let name = words.first().ok_or(Error::SYNTAX)?;
        let unknown =
            || format!("ERR unknown command '{}'; COMMAND LIST shows those that Thermocline supports", excerpt(name));
        Ok(lookup(name).ok_or_else(unknown)?)
    }

    pub(crate) fn with_spec(spec: &'static Spec, words: Vec<Bytes>) -> Result<Self> {
        let required = spec.arity.unsigned_abs() as usize;
        if words.len() < required || (words.len() > required && spec.arity > 0) {
            return Err(Error::arity(spec.name));
        }
        if let Action::Data(command) = spec.action
            && let Some(Reply::Error(text)) = command.subcommand_error(&words)
        {
            return Err(text.into());
        }
        Ok(Self { spec, words })
    }

    pub(crate) fn args(&self) -> &[Bytes] {
        &self.words[1..]
    }

    pub(crate) fn is_script(&self) -> bool {
        matches!(self.spec.action, Action::Data(command) if command.group == "scripting")
    }

    pub(crate) fn keys(&self) -> Vec<Bytes> {
        match self.spec.action {
            Action::Data(command) => command.keys(&self.words),
            Action::Control(Control::Watch) => self.args().to_vec(),
            _ => Vec::new(),
        }
    }
}
