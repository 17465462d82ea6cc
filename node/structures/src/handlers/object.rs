//! `OBJECT` and `MEMORY`: how a value is stored.

use bytes::Bytes;

use crate::args::Args;
use crate::collection::Collection;
use crate::command::{Command, read};
use crate::error::{Error, Result, ensure, excerpt};
use crate::transaction::Transaction;
use crate::{Kind, Reply, parse_integer};

pub(super) const OBJECT_COMMANDS: &[Command] = &[read("object", -2, object).keys_at(2, 2).differs(
    "`ENCODING` names the closest Redis encoding. Accesses are not tracked, so `IDLETIME` is 0 and `FREQ` fails.",
)];
pub(super) const MEMORY_COMMANDS: &[Command] = &[read("memory", -2, memory)
    .keys_at(2, 2)
    .differs("Only `USAGE`, which estimates the stored size before compression and ignores `SAMPLES`.")];

const MAX_EMBEDDED_BYTES: usize = 44;
const NO_FREQUENCY: Error = Error::new(
    "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between \
     policies at runtime LRU and LFU data will take some time to adjust.",
);
const OBJECT_HELP: &[&str] = &[
    "OBJECT <subcommand> [<arg> ...]. Subcommands are:",
    "ENCODING <key>",
    "    The Redis encoding that is closest to the stored form.",
    "FREQ <key>",
    "    Fails, because accesses are not tracked.",
    "IDLETIME <key>",
    "    Always 0, because accesses are not tracked.",
    "REFCOUNT <key>",
    "    Always 1, because keys share no values.",
];
const MEMORY_HELP: &[&str] = &[
    "MEMORY <subcommand> [<arg> ...]. Subcommands are:",
    "USAGE <key> [SAMPLES <count>]",
    "    The estimated bytes of the key and its value, before compression.",
];

fn object(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    match (subcommand(&mut args, &["encoding", "freq", "help", "idletime", "refcount"])?, args.rest) {
        ("encoding", [key]) => Ok(encoding(tx, key)?.map_or(Reply::Null, Reply::bulk)),
        ("freq", [key]) => ensure(tx.metadata(key)?.is_none(), NO_FREQUENCY).map(|()| Reply::Null),
        ("help", []) => Ok(help(OBJECT_HELP)),
        ("idletime", [key]) => Ok(tx.metadata(key)?.map_or(Reply::Null, |_| Reply::Integer(0))),
        ("refcount", [key]) => Ok(tx.metadata(key)?.map_or(Reply::Null, |_| Reply::Integer(1))),
        (name, _) => Err(Error::arity(&format!("object|{name}"))),
    }
}

fn memory(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    match (subcommand(&mut args, &["help", "usage"])?, args.rest) {
        ("help", []) => Ok(help(MEMORY_HELP)),
        ("usage", [_, ..]) => usage(tx, args),
        (name, _) => Err(Error::arity(&format!("memory|{name}"))),
    }
}

fn subcommand(args: &mut Args<'_>, names: &[&'static str]) -> Result<&'static str> {
    let word = args.bytes()?;
    names.iter().copied().find(|name| word.eq_ignore_ascii_case(name.as_bytes())).ok_or_else(|| {
        format!("ERR unknown subcommand '{}'. Try {} HELP.", excerpt(word), args.command.to_uppercase()).into()
    })
}

fn help(lines: &[&'static str]) -> Reply {
    Reply::Array(lines.iter().copied().map(Reply::Status).collect())
}

fn encoding(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Option<&'static str>> {
    let Some(entry) = tx.get(key)? else { return Ok(None) };
    Ok(Some(match entry.kind {
        Kind::Plain if parse_integer(&entry.value).is_some() => "int",
        Kind::Plain if entry.value.len() <= MAX_EMBEDDED_BYTES => "embstr",
        Kind::Plain => "raw",
        Kind::Collection | Kind::Element => Collection::decode(tx, key, entry)?.encoding(),
    }))
}

fn usage(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    while args.more() {
        ensure(args.flag("samples") && args.integer()? >= 0, Error::SYNTAX)?;
    }
    Ok(match tx.get(key)? {
        None => Reply::Null,
        Some(entry) if entry.kind == Kind::Plain => Reply::count(key.len() + entry.value.len()),
        Some(entry) => Reply::count(Collection::decode(tx, key, entry)?.estimated_bytes()),
    })
}
