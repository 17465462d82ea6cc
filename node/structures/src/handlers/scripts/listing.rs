//! Key listings in scripts and `MULTI` blocks: the front end's answer for all shards, merged with the program's own changes.

use std::ops::Range;

use bytes::Bytes;

use crate::args::Args;
use crate::command::{Command, read};
use crate::error::{Error, Result, ensure};
use crate::transaction::Transaction;
use crate::{Reply, mix, parse_integer, type_name};

/// The listings of `MULTI` blocks. They are internal, because the front end has its own commands of these names.
pub(crate) const COMMANDS: &[Command] =
    &[listing(read("dbsize", 1, dbsize)), listing(read("keys", 2, keys)), listing(read("randomkey", 1, randomkey))];

/// A cursor is the hash of the next name, so deletions do not move it. These numbers survive Lua's `%.14g`.
const CURSORS: Range<u64> = 1 << 45..1 << 46;
/// Each page passes over the whole listing, so pages are large. `unpack` can still take one.
const MIN_PAGE_NAMES: usize = 4000;
const NAMES_PER_STEP: usize = 16;

const fn listing(command: Command) -> Command {
    command.keys_at(0, 0).dynamic_if(|_| true).internal()
}

pub(super) fn keys(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    matching(tx, args.bytes()?).map(Reply::bulks)
}

pub(super) fn scan(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    const INVALID_CURSOR: Error = Error::new("ERR invalid cursor");
    let cursor = str::from_utf8(args.bytes()?).ok().and_then(|text| text.parse().ok()).ok_or(INVALID_CURSOR)?;
    let (mut pattern, mut count, mut of_type) = (Bytes::from("*"), 1, None);
    while args.more() {
        if args.flag("match") {
            pattern = args.bytes()?.clone();
        } else if args.flag("type") {
            of_type = Some(args.bytes()?);
        } else {
            ensure(args.flag("count"), Error::SYNTAX)?;
            count = usize::try_from(args.integer()?).ok().filter(|count| *count > 0).ok_or(Error::SYNTAX)?;
        }
    }
    let (next, names) = page(matching(tx, &pattern)?, cursor, count.max(MIN_PAGE_NAMES));
    let mut selected = Vec::new();
    for name in names {
        if of_type.map_or(Ok(true), |wanted| has_type(tx, &name, wanted))? {
            selected.push(name);
        }
    }
    Ok(Reply::Array(vec![Reply::bulk(next.to_string()), Reply::bulks(selected)]))
}

/// The next cursor, and about `count` names. A cursor from outside a script starts over.
fn page(mut names: Vec<Bytes>, cursor: u64, count: usize) -> (u64, Vec<Bytes>) {
    let position = |name: &Bytes| CURSORS.start + mix::hash(name) % (CURSORS.end - CURSORS.start);
    names.retain(|name| !CURSORS.contains(&cursor) || position(name) >= cursor);
    if names.len() <= count {
        return (0, names);
    }
    let next = *names.iter().map(position).collect::<Vec<_>>().select_nth_unstable(count).1;
    names.retain(|name| position(name) < next);
    (next, names)
}

fn has_type(tx: &mut Transaction<'_>, name: &[u8], wanted: &[u8]) -> Result<bool> {
    Ok(tx
        .metadata(name)?
        .is_some_and(|entry| wanted.eq_ignore_ascii_case(type_name(entry.kind, &entry.value).as_bytes())))
}

pub(super) fn dbsize(tx: &mut Transaction<'_>, _: Args<'_>) -> Result<Reply> {
    let before = tx.ask("dbsize", &[])?.first().and_then(|count| parse_integer(count)).unwrap_or(0);
    Ok(Reply::Integer(before.saturating_add(tx.key_count_change()?).max(0)))
}

pub(super) fn randomkey(tx: &mut Transaction<'_>, _: Args<'_>) -> Result<Reply> {
    let names = match tx.ask("randomkey", &[])?.first() {
        Some(name) if tx.has_changed(name) => matching(tx, &"*".into())?,
        Some(name) => vec![name.clone()],
        None => tx.written_names()?,
    };
    Ok(Reply::optional(names.get(tx.random.below(names.len())).cloned()))
}

fn matching(tx: &mut Transaction<'_>, pattern: &Bytes) -> Result<Vec<Bytes>> {
    let listed = tx.ask("keys", std::slice::from_ref(pattern))?;
    tx.charge(listed.len() / NAMES_PER_STEP, 0)?;
    let mut names: Vec<_> = listed.iter().filter(|name| !tx.has_changed(name)).cloned().collect();
    for name in tx.written_names()? {
        if tx.glob_matches(pattern, &name)? {
            names.push(name);
        }
    }
    Ok(names)
}
