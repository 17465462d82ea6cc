//! Set commands, except those that combine sets.

use bytes::Bytes;

use super::shared::{self, SAMPLING};
use crate::Reply;
use crate::args::Args;
use crate::collection::Collection;
use crate::command::{Command, adds, frees, read};
use crate::error::Result;
use crate::layout::Type::Set;
use crate::transaction::Transaction;

pub(super) const COMMANDS: &[Command] = &[
    adds("sadd", -3, sadd),
    read("scard", 2, |tx, args| shared::len(tx, args, Set)),
    read("sismember", 3, |tx, args| shared::get(tx, args, Set)),
    read("smembers", 2, |tx, mut args| Ok(set_reply(Collection::open(tx, args.bytes()?, Set)?.names(tx)?))),
    read("smismember", -3, |tx, args| shared::get_many(tx, args, Set)),
    frees("smove", 4, smove).keys_to(2),
    frees("spop", -2, spop).differs(SAMPLING),
    read("srandmember", -2, |tx, args| shared::random(tx, args, Set)).differs(SAMPLING),
    frees("srem", -3, |tx, args| shared::remove(tx, args, Set)),
    read("sscan", -3, |tx, args| shared::scan(tx, args, Set)),
];

pub(super) fn set_reply(members: impl IntoIterator<Item = Bytes>) -> Reply {
    Reply::Set(members.into_iter().map(Reply::Bulk).collect())
}

fn sadd(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let mut set = Collection::open(tx, args.bytes()?, Set)?;
    set.prefetch(tx, args.rest)?;
    let mut added = 0;
    for member in args.rest {
        added += i64::from(set.insert(tx, member, Bytes::new())?);
    }
    set.save(tx)?;
    Ok(Reply::Integer(added))
}

fn smove(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (from, to, member) = (args.bytes()?, args.bytes()?, args.bytes()?);
    let mut source = Collection::open(tx, from, Set)?;
    if source.is_empty() || from == to {
        return Ok(Reply::count(source.get(tx, member)?.is_some()));
    }
    let mut destination = Collection::open(tx, to, Set)?;
    let moved = source.remove(tx, [member])?;
    if moved > 0 {
        destination.insert(tx, member, Bytes::new())?;
        source.save(tx)?;
        destination.save(tx)?;
    }
    Ok(Reply::count(moved))
}

fn spop(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, count) = (args.bytes()?, args.optional_count()?);
    let mut set = Collection::open(tx, key, Set)?;
    let mut popped: Vec<_> = set.sample(tx, count.unwrap_or(1))?.into_iter().map(|(member, _)| member).collect();
    set.remove_popped(tx, popped.iter())?;
    set.save(tx)?;
    Ok(if count.is_some() { set_reply(popped) } else { Reply::optional(popped.pop()) })
}
