//! Runs a read on cached records. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_structures::{Command, Entry, Kind, Options, Output, Program, Records, keys, run};

use super::Cached;
use crate::Checkpoint;
use crate::table::{Action, Call};

/// Bounds the time for which a read occupies an async worker.
const MAX_READ_BYTES: usize = 512 << 10;
/// A command can repeat an element for each of its arguments, so this bounds the size of its reply.
const MAX_HEAD_BYTES: usize = 16 << 10;

/// The stored keys of a read that the cache may serve in this state.
pub(super) fn cacheable_keys(call: &Call, state: &Checkpoint) -> Option<Vec<Bytes>> {
    let names = matches!(call.spec.action, Action::Data(command) if is_cacheable(command)).then(|| call.keys())?;
    let is_readable = |name: &Bytes| state.readable.iter().any(|prefix| name.starts_with(prefix));
    (!names.is_empty() && names.iter().all(is_readable))
        .then(|| names.iter().map(|name| keys::stored(state.database, name)).collect())
}

fn is_cacheable(command: &Command) -> bool {
    match (command.group, command.name) {
        // The size of their records does not bound their work.
        (_, "lcs" | "hrandfield" | "srandmember" | "zrandmember") => false,
        ("string" | "bitmap" | "hash" | "list" | "set" | "sorted-set", _) => command.is_read_only(),
        (_, name) => matches!(name, "exists" | "type" | "ttl" | "pttl" | "expiretime" | "pexpiretime"),
    }
}

/// The encoded reply. `None` if it needs further records, such as the elements of a large collection.
pub(super) fn evaluate(call: &Call, state: &Checkpoint, records: Vec<(Bytes, Cached)>) -> Option<Bytes> {
    let entries = || records.iter().filter_map(|(_, cached)| Some((cached.entry.as_ref()?, cached.ttl_ms)));
    if entries().map(|(entry, _)| entry.value.len()).sum::<usize>() > MAX_READ_BYTES
        || entries().any(|(entry, _)| entry.kind != Kind::Plain && entry.value.len() > MAX_HEAD_BYTES)
    {
        return None;
    }
    // Expiries are times of the shards' clocks, which the edge knows only from the TTLs.
    let expiring = entries().filter(|(_, ttl_ms)| *ttl_ms > 0);
    let now_ms = expiring.map(|(entry, ttl_ms)| entry.expires_at_ms.saturating_sub(ttl_ms)).min().unwrap_or(0);
    let options = Options { database: state.database, scale: 1, is_v3: true, ..Options::default() };
    let mut program = Program::with_options(state.protocol, 0, 0, &options);
    program.push(&call.words);
    let effects = run(&program.encode(), now_ms, &mut Known(records.into_iter().collect())).ok()?;
    Some(Output::decode(effects.reply).replies).filter(|reply| !reply.is_empty())
}

struct Known(BTreeMap<Bytes, Cached>);

struct NotCached;

impl Records for Known {
    type Error = NotCached;

    fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, NotCached> {
        self.0.get(key).map(|cached| cached.entry.clone()).ok_or(NotCached)
    }

    fn scan(&mut self, _: &[u8], _: &[u8], _: bool, _: usize) -> Result<Vec<(Bytes, Entry)>, NotCached> {
        Err(NotCached)
    }

    /// The edge does not know by which time a hash's fields expire.
    fn field_clock(&mut self, _: &[u8]) -> Result<Option<u64>, NotCached> {
        Err(NotCached)
    }

    fn owns(&self, _: &[u8]) -> bool {
        true
    }
}
