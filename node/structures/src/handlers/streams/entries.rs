//! Commands that add, list and remove entries.

use super::ids::{self, Requested};
use super::{count_or_all, entries_reply, now_ms};
use crate::Reply;
use crate::args::Args;
use crate::collection::Collection;
use crate::error::{Error, Result, ensure};
use crate::layout::Type;
use crate::stream::{Stream, Threshold, Trim};
use crate::transaction::Transaction;

/// The options that `XADD` and `XTRIM` share.
#[derive(Default)]
struct TrimOptions {
    threshold: Option<Threshold>,
    approximate: bool,
    limit: Option<i64>,
}

impl TrimOptions {
    /// Consumes one option, and returns whether there was one.
    fn take(&mut self, args: &mut Args<'_>) -> Result<bool> {
        const BOTH: &str = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible";
        if args.option("limit", 1) {
            self.limit = Some(args.integer()?);
            return ensure(self.limit >= Some(0), Error::new("ERR The LIMIT argument must be >= 0.")).map(|()| true);
        }
        let by_length = args.option("maxlen", 1);
        if !(by_length || args.option("minid", 1)) {
            return Ok(false);
        }
        ensure(self.threshold.is_none(), Error::new(BOTH))?;
        self.approximate = !args.option("=", 1) && args.option("~", 1);
        self.threshold = Some(if by_length {
            let len = usize::try_from(args.integer()?);
            Threshold::MaxLen(len.map_err(|_| Error::new("ERR The MAXLEN argument must be >= 0."))?)
        } else {
            Threshold::MinId(ids::parse(args.bytes()?)?)
        });
        Ok(true)
    }

    fn finish(self, required: bool) -> Result<Option<Trim>> {
        const ONLY_LIMIT: &str = "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy";
        const MISSING: &str = "ERR syntax error, XTRIM must be called with a trimming strategy";
        const EXACT: &str = "ERR syntax error, LIMIT cannot be used without the special ~ option";
        let Self { threshold, approximate, limit } = self;
        ensure(threshold.is_some() || limit.unwrap_or(0) == 0, Error::new(ONLY_LIMIT))?;
        ensure(threshold.is_some() || !required, Error::new(MISSING))?;
        ensure(approximate || limit.is_none(), Error::new(EXACT))?;
        Ok(threshold.map(|threshold| Trim { threshold, approximate, limit: limit.map(count_or_all) }))
    }
}

pub(super) fn xadd(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, mut options, mut create) = (args.bytes()?, TrimOptions::default(), true);
    loop {
        if args.flag("nomkstream") {
            create = false;
        } else if !options.take(&mut args)? {
            break;
        }
    }
    let requested = if args.more() { Requested::parse(args.bytes()?)? } else { Requested::Automatic };
    let trim = options.finish(false)?;
    if args.pairs()?.is_empty() {
        return Err(Error::arity(args.command));
    }
    ensure(requested != Requested::Exact(0), Error::new("ERR The ID specified in XADD must be greater than 0-0"))?;
    let mut stream = Stream::open(tx, key)?;
    if !(create || stream.exists()) {
        return Ok(Reply::Null);
    }
    let id = requested.resolve(stream.metadata.last_id, now_ms(tx))?;
    stream.append(tx, id, args.rest)?;
    if let Some(trim) = trim
        && stream.trim(tx, trim)? > 0
    {
        tx.notify(key, "xtrim");
    }
    stream.save(tx)?;
    tx.wake(key);
    Ok(ids::reply(id))
}

pub(super) fn xtrim(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, mut options) = (args.bytes()?, TrimOptions::default());
    while args.more() {
        ensure(options.take(&mut args)?, Error::SYNTAX)?;
    }
    let trim = options.finish(true)?.ok_or(Error::SYNTAX)?;
    let mut stream = Stream::open(tx, key)?;
    let removed = stream.trim(tx, trim)?;
    stream.save(tx)?;
    Ok(Reply::count(removed))
}

pub(super) fn xdel(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let mut stream = Stream::open(tx, args.bytes()?)?;
    if !stream.exists() {
        return Ok(Reply::Integer(0));
    }
    let deleted = stream.delete(tx, &ids::parse_all(args.rest)?)?;
    stream.save(tx)?;
    Ok(Reply::count(deleted))
}

pub(super) fn xrange(tx: &mut Transaction<'_>, mut args: Args<'_>, reverse: bool) -> Result<Reply> {
    let (key, first, second) = (args.bytes()?, args.bytes()?, args.bytes()?);
    let (start, end) = if reverse { (second, first) } else { (first, second) };
    let (range, mut count) = (ids::parse_start(start)?..=ids::parse_end(end)?, usize::MAX);
    while args.flag("count") {
        count = usize::try_from(args.integer()?).unwrap_or(0);
    }
    args.end()?;
    let stream = Stream::open(tx, key)?;
    if count == 0 && stream.exists() {
        return Ok(Reply::NullArray);
    }
    stream.range(tx, range, reverse, count).map(entries_reply)
}

pub(super) fn xsetid(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let smaller =
        |argument, bound| Error::from(format!("ERR The {argument} specified in XSETID is smaller than {bound}"));
    let (key, id) = (args.bytes()?, ids::parse(args.bytes()?)?);
    let (mut added, mut max_deleted_id) = (None, 0);
    while args.more() {
        if args.flag("entriesadded") {
            added = Some(u64::try_from(args.integer()?).map_err(|_| Error::new("ERR entries_added must be positive"))?);
        } else {
            ensure(args.flag("maxdeletedid"), Error::SYNTAX)?;
            max_deleted_id = ids::parse(args.bytes()?)?;
            ensure(id >= max_deleted_id, smaller("ID", "the provided max_deleted_entry_id"))?;
        }
    }
    let mut stream = Stream::open(tx, key)?;
    ensure(stream.exists(), Error::NO_SUCH_KEY)?;
    ensure(id >= stream.metadata.max_deleted_id, smaller("ID", "current max_deleted_entry_id"))?;
    ensure(Some(id) >= stream.nth_id(tx, 0, true)?, smaller("ID", "the target stream top item"))?;
    let metadata = &mut stream.metadata;
    metadata.last_id = id;
    if let Some(added) = added {
        ensure(added >= metadata.length, smaller("entries_added", "the target stream length"))?;
        metadata.entries_added = added;
    }
    if max_deleted_id != 0 {
        metadata.max_deleted_id = max_deleted_id;
    }
    stream.save(tx)?;
    Ok(Reply::OK)
}

/// `XLOAD key name value ...` sets the stored items of an exported stream, and counts the new ones.
pub(super) fn xload(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, pairs) = (args.bytes()?, args.pairs()?);
    let mut items = Collection::open(tx, key, Type::Stream)?;
    let before = items.len();
    for [name, value] in pairs {
        let existed = items.item(tx, name)?.is_some();
        items.set_item(tx, name, Some(value.clone()), existed)?;
    }
    let added = items.len() - before;
    items.save(tx)?;
    Ok(Reply::count(added))
}
