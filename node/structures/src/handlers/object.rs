//! `OBJECT` and `MEMORY`: how a value is stored.

use bytes::Bytes;

use crate::args::Args;
use crate::collection::Collection;
use crate::command::{Command, read};
use crate::error::{Error, Result, ensure};
use crate::string::{StringValue, is_string};
use crate::subcommands::{Subcommand, run};
use crate::transaction::Transaction;
use crate::{Kind, Reply, parse_integer};

pub(super) const OBJECT_COMMANDS: &[Command] =
    &[read("object", -2, |tx, args| run(tx, args, OBJECT)).subcommands(OBJECT).differs(
        "`ENCODING` names the closest Redis encoding. Accesses are not tracked, so `IDLETIME` is 0 and `FREQ` fails.",
    )];
pub(super) const MEMORY_COMMANDS: &[Command] = &[read("memory", -2, |tx, args| run(tx, args, MEMORY))
    .subcommands(MEMORY)
    .differs("Only `USAGE`, which estimates the stored size before compression and ignores `SAMPLES`.")];

const MAX_EMBEDDED_BYTES: usize = 44;
const NO_FREQUENCY: Error = Error::new(
    "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between \
     policies at runtime LRU and LFU data will take some time to adjust.",
);
const OBJECT: &[Subcommand] = &[
    Subcommand {
        usage: "ENCODING <key>",
        arguments: 1..=1,
        handler: |tx, mut args| Ok(encoding(tx, args.bytes()?)?.map_or(Reply::Null, Reply::bulk)),
    },
    Subcommand { usage: "FREQ <key>", arguments: 1..=1, handler: |tx, args| if_present(tx, args, Err(NO_FREQUENCY)) },
    Subcommand { usage: "IDLETIME <key>", arguments: 1..=1, handler: |tx, args| if_present(tx, args, Ok(0)) },
    Subcommand { usage: "REFCOUNT <key>", arguments: 1..=1, handler: |tx, args| if_present(tx, args, Ok(1)) },
];
const MEMORY: &[Subcommand] =
    &[Subcommand { usage: "USAGE <key> [SAMPLES <count>]", arguments: 1..=usize::MAX, handler: usage }];

fn if_present(tx: &mut Transaction<'_>, mut args: Args<'_>, answer: Result<i64>) -> Result<Reply> {
    tx.metadata(args.bytes()?)?.map_or(Ok(Reply::Null), |_| answer.map(Reply::Integer))
}

fn encoding(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Option<&'static str>> {
    let Some(entry) = tx.get(key)? else { return Ok(None) };
    Ok(Some(match entry.kind {
        Kind::Plain if parse_integer(&entry.value).is_some() => "int",
        Kind::Plain if entry.value.len() <= MAX_EMBEDDED_BYTES => "embstr",
        _ if is_string(&entry) => "raw",
        _ => Collection::decode(tx, key, entry)?.encoding(),
    }))
}

fn usage(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    while args.more() {
        ensure(args.flag("samples") && args.integer()? >= 0, Error::SYNTAX)?;
    }
    Ok(match tx.get(key)? {
        None => Reply::Null,
        Some(entry) if is_string(&entry) => Reply::count(StringValue::decode(tx, key, entry)?.stored_bytes()),
        Some(entry) => Reply::count(Collection::decode(tx, key, entry)?.estimated_bytes()),
    })
}
