//! Non-blocking list commands.

use std::ops::Range;

use bytes::Bytes;

use self::End::{Left, Right};
use super::shared::{self, MultiPop};
use crate::Reply;
use crate::args::Args;
use crate::collection::{Collection, Window};
use crate::command::MovableKeys::CountedAt;
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type::List;
use crate::number::index_range;
use crate::transaction::Transaction;

const SHIFTS: &str = "Rewrites the elements up to the nearer end of the list, or all if those are many.";

pub(super) const COMMANDS: &[Command] = &[
    read("lindex", 3, lindex),
    adds("linsert", 5, linsert).differs(SHIFTS),
    read("llen", 2, |tx, args| shared::len(tx, args, List)),
    adds("lmove", 5, lmove).keys_to(2),
    frees("lmpop", -4, |tx, args| pop_many(tx, MultiPop::parse(args, &ENDS)?)).movable(CountedAt(1)),
    frees("lpop", -2, |tx, args| pop_command(tx, args, Left)),
    read("lpos", -3, lpos),
    adds("lpush", -3, |tx, args| push_command(tx, args, Left, true)),
    adds("lpushx", -3, |tx, args| push_command(tx, args, Left, false)),
    read("lrange", 4, lrange),
    frees("lrem", 4, lrem).differs(SHIFTS),
    adds("lset", 4, lset),
    frees("ltrim", 4, ltrim),
    frees("rpop", -2, |tx, args| pop_command(tx, args, Right)),
    adds("rpoplpush", 3, |tx, mut args| transfer(tx, args.bytes()?, args.bytes()?, Right, Left)).keys_to(2),
    adds("rpush", -3, |tx, args| push_command(tx, args, Right, true)),
    adds("rpushx", -3, |tx, args| push_command(tx, args, Right, false)),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Left,
    Right,
}

pub(super) const ENDS: [(&str, End); 2] = [("left", Left), ("right", Right)];

impl End {
    /// The indexes of up to `count` elements at this end.
    fn range(self, list: &Collection, count: usize) -> Range<usize> {
        match self {
            Self::Left => 0..count.min(list.len()),
            Self::Right => list.len().saturating_sub(count)..list.len(),
        }
    }
}

fn push(tx: &mut Transaction<'_>, list: &mut Collection, end: End, mut elements: Vec<Bytes>) -> Result<()> {
    if end == Left {
        elements.reverse();
    }
    list.splice(tx, end.range(list, 0), elements)
}

fn pop(tx: &mut Transaction<'_>, list: &mut Collection, end: End, count: usize) -> Result<Vec<Bytes>> {
    let range = end.range(list, count);
    let mut popped = list.slice(tx, range.clone())?;
    list.splice(tx, range, Vec::new())?;
    if end == Right {
        popped.reverse();
    }
    Ok(popped)
}

fn save_with_len(tx: &mut Transaction<'_>, list: Collection) -> Result<Reply> {
    let len = list.len();
    list.save(tx)?;
    Ok(Reply::count(len))
}

fn push_command(tx: &mut Transaction<'_>, mut args: Args<'_>, end: End, create: bool) -> Result<Reply> {
    let mut list = Collection::open(tx, args.bytes()?, List)?;
    if create || !list.is_empty() {
        push(tx, &mut list, end, args.rest.to_vec())?;
    }
    save_with_len(tx, list)
}

fn pop_command(tx: &mut Transaction<'_>, mut args: Args<'_>, end: End) -> Result<Reply> {
    if args.rest.len() > 2 {
        return Err(Error::arity(args.command));
    }
    let (key, count) = (args.bytes()?, args.optional_count()?);
    let mut list = Collection::open(tx, key, List)?;
    if list.is_empty() && count.is_some() {
        return Ok(Reply::NullArray);
    }
    let mut popped = pop(tx, &mut list, end, count.unwrap_or(1))?;
    list.save(tx)?;
    Ok(if count.is_some() { Reply::bulks(popped) } else { Reply::optional(popped.pop()) })
}

pub(super) fn pop_one(tx: &mut Transaction<'_>, keys: &[Bytes], end: End) -> Result<Reply> {
    shared::pop_first(tx, keys, List, |tx, list| Ok(pop(tx, list, end, 1)?.pop().map(Reply::Bulk)))
}

pub(super) fn pop_many(tx: &mut Transaction<'_>, MultiPop { keys, end, count }: MultiPop<'_, End>) -> Result<Reply> {
    shared::pop_first(tx, keys, List, |tx, list| Ok([Reply::bulks(pop(tx, list, end, count)?)]))
}

fn lmove(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    transfer(tx, args.bytes()?, args.bytes()?, args.choice(&ENDS)?, args.choice(&ENDS)?)
}

pub(super) fn transfer(
    tx: &mut Transaction<'_>,
    source: &Bytes,
    destination: &Bytes,
    from: End,
    to: End,
) -> Result<Reply> {
    let mut list = Collection::open(tx, source, List)?;
    let Some(element) = pop(tx, &mut list, from, 1)?.pop() else { return Ok(Reply::Null) };
    if source != destination {
        list.save(tx)?;
        list = Collection::open(tx, destination, List)?;
    }
    push(tx, &mut list, to, vec![element.clone()])?;
    list.save(tx)?;
    Ok(Reply::Bulk(element))
}

fn lindex(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let list = Collection::open(tx, args.bytes()?, List)?;
    if list.is_empty() {
        return Ok(Reply::Null);
    }
    let index = args.integer()?;
    Ok(Reply::optional(list.slice(tx, index_range(index, index, list.len()))?.pop()))
}

fn lset(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let mut list = Collection::open(tx, args.bytes()?, List)?;
    ensure(!list.is_empty(), Error::NO_SUCH_KEY)?;
    let index = args.integer()?;
    let range = index_range(index, index, list.len());
    ensure(!range.is_empty(), Error::new("ERR index out of range"))?;
    list.splice(tx, range, args.rest.to_vec())?;
    list.save(tx)?;
    Ok(Reply::OK)
}

fn lrange(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, start, stop) = (args.bytes()?, args.integer()?, args.integer()?);
    let list = Collection::open(tx, key, List)?;
    list.slice(tx, index_range(start, stop, list.len())).map(Reply::bulks)
}

fn ltrim(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, start, stop) = (args.bytes()?, args.integer()?, args.integer()?);
    let mut list = Collection::open(tx, key, List)?;
    list.trim(tx, index_range(start, stop, list.len()))?;
    list.save(tx)?;
    Ok(Reply::OK)
}

fn linsert(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, offset, pivot) = (args.bytes()?, args.choice(&[("before", 0), ("after", 1)])?, args.bytes()?);
    let mut list = Collection::open(tx, key, List)?;
    let is_inserted = list.bulk(tx, |list, tx| {
        let Some(index) = list.find(tx, pivot, usize::MAX, Window { take: 1, ..Window::ALL })?.pop() else {
            return Ok(false);
        };
        list.splice(tx, index + offset..index + offset, args.rest.to_vec()).map(|()| true)
    })?;
    if !is_inserted {
        return Ok(Reply::Integer(if list.is_empty() { 0 } else { -1 }));
    }
    save_with_len(tx, list)
}

fn unlimited_if_zero(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

fn lrem(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, count, element) = (args.bytes()?, args.symmetric_integer()?, args.bytes()?);
    let mut list = Collection::open(tx, key, List)?;
    let window = Window { reverse: count < 0, skip: 0, take: unlimited_if_zero(count.unsigned_abs() as usize) };
    let removed = list.remove_matches(tx, element, window)?;
    list.save(tx)?;
    Ok(Reply::count(removed))
}

fn lpos(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    const ZERO_RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... \
                             or use negative to start from the end of the list";
    let (key, element) = (args.bytes()?, args.bytes()?);
    let (mut rank, mut count, mut depth) = (1, None, 0);
    while args.more() {
        if args.flag("rank") {
            rank = args.symmetric_integer()?;
            ensure(rank != 0, Error::new(ZERO_RANK))?;
        } else if args.flag("count") {
            count = Some(args.at_least(0, Error::new("ERR COUNT can't be negative"))?);
        } else {
            ensure(args.flag("maxlen"), Error::SYNTAX)?;
            depth = args.at_least(0, Error::new("ERR MAXLEN can't be negative"))?;
        }
    }
    let window =
        Window { reverse: rank < 0, skip: rank.unsigned_abs() as usize - 1, take: count.map_or(1, unlimited_if_zero) };
    let found = Collection::open(tx, key, List)?.find(tx, element, unlimited_if_zero(depth), window)?;
    let mut indexes = found.into_iter().map(Reply::count);
    Ok(if count.is_some() { Reply::Array(indexes.collect()) } else { indexes.next().unwrap_or(Reply::Null) })
}
