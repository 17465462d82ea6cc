//! Commands on keys of any type.

use bytes::Bytes;

use crate::args::Args;
use crate::collection::Collection;
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, ensure};
use crate::transaction::Transaction;
use crate::{Entry, Kind, Reply, type_name};

const REWRITES: &str = "Rewrites every element of a collection, so it fails beyond 32 MiB of changes.";

pub(super) const COMMANDS: &[Command] = &[
    adds("copy", -3, copy).keys_to(2).differs("`DB` must be 0. Fails beyond 32 MiB of changes."),
    frees("del", -2, del).keys_to(-1),
    read("exists", -2, exists).keys_to(-1),
    adds("rename", 3, |tx, args| rename(tx, args, true).map(|_| Reply::OK)).keys_to(2).differs(REWRITES),
    adds("renamenx", 3, |tx, args| rename(tx, args, false).map(Reply::count)).keys_to(2).differs(REWRITES),
    read("touch", -2, exists).keys_to(-1),
    read("type", 2, type_of),
    frees("unlink", -2, del).keys_to(-1),
];

fn del(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    let mut deleted = 0;
    for key in args.rest {
        if tx.metadata(key)?.is_some() {
            tx.delete(key)?;
            deleted += 1;
        }
    }
    Ok(Reply::Integer(deleted))
}

fn exists(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    args.rest.iter().map(|key| Ok(i64::from(tx.metadata(key)?.is_some()))).sum::<Result<_>>().map(Reply::Integer)
}

fn type_of(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(Reply::Status(tx.metadata(args.bytes()?)?.map_or("none", |entry| type_name(entry.kind, &entry.value))))
}

fn rename(tx: &mut Transaction<'_>, mut args: Args<'_>, replace: bool) -> Result<bool> {
    let (from, to) = (args.bytes()?, args.bytes()?);
    let entry = tx.get(from)?.ok_or(Error::NO_SUCH_KEY)?;
    let moved = from != to && duplicate(tx, from, entry, to, replace)?;
    if moved {
        tx.delete(from)?;
    }
    Ok(moved)
}

fn copy(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (from, to, mut replace) = (args.bytes()?, args.bytes()?, false);
    while args.more() {
        if args.flag("db") {
            ensure(args.integer()? == 0, Error::new("ERR DB index is out of range"))?;
        } else {
            replace = args.choice(&[("replace", true)])?;
        }
    }
    ensure(from != to, Error::new("ERR source and destination objects are the same"))?;
    let Some(entry) = tx.get(from)? else { return Ok(Reply::Integer(0)) };
    duplicate(tx, from, entry, to, replace).map(Reply::count)
}

/// Copies a value with its expiry. Returns `false` if `to` exists and may not be replaced.
fn duplicate(tx: &mut Transaction<'_>, from: &Bytes, entry: Entry, to: &Bytes, replace: bool) -> Result<bool> {
    if !replace && tx.metadata(to)?.is_some() {
        return Ok(false);
    }
    if entry.kind == Kind::Plain {
        tx.put(to, entry)?;
    } else {
        let expires_at_ms = entry.expires_at_ms;
        let source = Collection::decode(tx, from, entry)?;
        let items = source.items(tx)?;
        Collection::store(tx, to, source.of(), items, expires_at_ms)?;
    }
    Ok(true)
}
