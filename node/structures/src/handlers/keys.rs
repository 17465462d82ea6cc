//! Commands on keys of any type.

use bytes::Bytes;

use crate::args::Args;
use crate::collection::Collection;
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, ensure};
use crate::keys::DATABASES;
use crate::string::{StringValue, is_string};
use crate::transaction::Transaction;
use crate::{Entry, Reply, type_name};

const REWRITES: &str = "Rewrites every element of a collection.";
const SAME_KEY: Error = Error::new("ERR source and destination objects are the same");

pub(super) const COMMANDS: &[Command] = &[
    adds("copy", -3, copy).keys_to(2).across_databases(copy_destination).differs(REWRITES),
    frees("del", -2, del).keys_to(-1),
    read("exists", -2, exists).keys_to(-1),
    adds("rename", 3, |tx, args| rename(tx, args, true).map(|_| Reply::OK)).keys_to(2).differs(REWRITES),
    adds("renamenx", 3, |tx, args| rename(tx, args, false).map(Reply::count)).keys_to(2).differs(REWRITES),
    read("touch", -2, exists).keys_to(-1),
    read("type", 2, type_of),
    frees("unlink", -2, del).keys_to(-1),
];

pub(super) const V2_COMMANDS: &[Command] =
    &[adds("move", 3, move_key).across_databases(move_destination).differs(REWRITES)];

fn del(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    let mut deleted = 0;
    for key in args.rest {
        if let Some(entry) = tx.metadata(key)? {
            remove(tx, key, &entry)?;
            deleted += 1;
        }
    }
    Ok(Reply::Integer(deleted))
}

fn remove(tx: &mut Transaction<'_>, key: &Bytes, entry: &Entry) -> Result<()> {
    // A blocked XREADGROUP fails once its stream is gone.
    if type_name(entry.kind, &entry.value) == "stream" {
        tx.wake(key);
    }
    tx.delete(key)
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
    Ok(from != to && relocate(tx, from, entry, Destination { database: tx.database, name: to, replace })?)
}

fn move_key(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (name, database) = (args.bytes()?, args.database(tx.databases())?);
    ensure(database != tx.database, SAME_KEY)?;
    let Some(entry) = tx.get(name)? else { return Ok(Reply::Integer(0)) };
    relocate(tx, name, entry, Destination { database, name, replace: false }).map(Reply::count)
}

fn move_destination(words: &[Bytes]) -> Option<(u8, &Bytes)> {
    Some((Args::new("move", words.get(2..)?).database(DATABASES).ok()?, words.get(1)?))
}

fn copy(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (from, name) = (args.bytes()?, args.bytes()?);
    let (database, replace) = copy_options(args, tx.databases())?;
    let database = database.unwrap_or(tx.database);
    ensure((tx.database, from) != (database, name), SAME_KEY)?;
    let Some(entry) = tx.get(from)? else { return Ok(Reply::Integer(0)) };
    duplicate(tx, from, entry, Destination { database, name, replace }).map(Reply::count)
}

/// `DB` and `REPLACE`.
fn copy_options(mut args: Args<'_>, databases: u8) -> Result<(Option<u8>, bool)> {
    let (mut database, mut replace) = (None, false);
    while args.more() {
        if args.flag("db") {
            database = Some(args.database(databases)?);
        } else {
            replace = args.choice(&[("replace", true)])?;
        }
    }
    Ok((database, replace))
}

fn copy_destination(words: &[Bytes]) -> Option<(u8, &Bytes)> {
    let (database, _) = copy_options(Args::new("copy", words.get(3..)?), DATABASES).ok()?;
    database.zip(words.get(2))
}

struct Destination<'a> {
    database: u8,
    name: &'a Bytes,
    replace: bool,
}

/// As [`duplicate`], and then deletes the source.
fn relocate(tx: &mut Transaction<'_>, from: &Bytes, entry: Entry, to: Destination<'_>) -> Result<bool> {
    let copied = duplicate(tx, from, entry.clone(), to)?;
    if copied {
        remove(tx, from, &entry)?;
    }
    Ok(copied)
}

/// Copies a value with its expiry. Returns `false` if the destination exists and may not be replaced.
fn duplicate(tx: &mut Transaction<'_>, from: &Bytes, entry: Entry, to: Destination<'_>) -> Result<bool> {
    if !to.replace && tx.in_database(to.database, |tx| tx.metadata(to.name))?.is_some() {
        return Ok(false);
    }
    if is_string(&entry) {
        let source = StringValue::decode(tx, from, entry)?;
        tx.in_database(to.database, |tx| source.copy_to(tx, to.name))?;
    } else {
        let source = Collection::decode(tx, from, entry)?;
        tx.in_database(to.database, |tx| source.copy_to(tx, to.name))?;
    }
    Ok(true)
}
