//! String commands.

use bytes::Bytes;

use super::expiry::{Time, put_until};
use super::shared::{DECIMAL_ARITHMETIC, NOT_FINITE};
use crate::args::Args;
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, VALUE_EXCEEDED, ensure};
use crate::field_expiry::key_expiry;
use crate::limits::MAX_VALUE_BYTES;
use crate::number::{add_decimals, index_range, parse_double, parse_integer};
use crate::transaction::Transaction;
use crate::{Entry, Kind, Reply};

pub(super) const COMMANDS: &[Command] = &[
    adds("append", 3, append),
    adds("decr", 2, |tx, mut args| increment(tx, args.bytes()?, -1)),
    adds("decrby", 3, decrby),
    read("get", 2, |tx, mut args| Ok(value_reply(load(tx, args.bytes()?)?))),
    frees("getdel", 2, getdel),
    frees("getex", -2, getex),
    read("getrange", 4, getrange),
    adds("getset", 3, getset),
    adds("incr", 2, |tx, mut args| increment(tx, args.bytes()?, 1)),
    adds("incrby", 3, |tx, mut args| increment(tx, args.bytes()?, args.integer()?)),
    adds("incrbyfloat", 3, incrbyfloat).differs(DECIMAL_ARITHMETIC),
    read("mget", -2, mget).keys_to(-1),
    adds("mset", -3, mset).key_value_pairs(),
    adds("msetnx", -3, msetnx).key_value_pairs(),
    adds("psetex", 4, |tx, args| setex(tx, args, Time::MILLISECONDS)),
    adds("set", -3, set),
    adds("setex", 4, |tx, args| setex(tx, args, Time::SECONDS)),
    adds("setnx", 3, msetnx),
    adds("setrange", 4, setrange),
    read("strlen", 2, |tx, mut args| Ok(Reply::count(load_or(tx, args.bytes()?, "")?.value.len()))),
    read("substr", 4, getrange),
];

/// Redis fails beyond this size too, so the error must not discard a script or `MULTI` block.
const REDIS_MAX_STRING_BYTES: usize = 512 << 20;

pub(super) fn plain(value: &Bytes) -> Entry {
    Entry::new(Kind::Plain, value.clone(), 0)
}

pub(super) fn load(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Option<Entry>> {
    let entry = tx.get(key)?;
    ensure(entry.as_ref().is_none_or(|entry| entry.kind == Kind::Plain), Error::WRONG_TYPE)?;
    Ok(entry)
}

pub(super) fn load_or(tx: &mut Transaction<'_>, key: &Bytes, default: &'static str) -> Result<Entry> {
    Ok(load(tx, key)?.unwrap_or_else(|| plain(&default.into())))
}

fn value_reply(entry: Option<Entry>) -> Reply {
    Reply::optional(entry.map(|entry| entry.value))
}

/// The expiry options of `SET` and `GETEX`. An option may repeat, but excludes the others.
#[derive(Default)]
struct ExpiryOption<'a> {
    time: Option<(Time, &'a Bytes)>,
    /// `KEEPTTL` or `PERSIST`.
    flag: bool,
}

impl<'a> ExpiryOption<'a> {
    fn parse_one(&mut self, args: &mut Args<'a>, flag: &str) -> Result<()> {
        if args.flag(flag) {
            self.flag = true;
        } else {
            let time = args.choice(&Time::OPTIONS)?;
            ensure(self.time.is_none_or(|(earlier, _)| earlier == time), Error::SYNTAX)?;
            self.time = Some((time, args.bytes()?));
        }
        ensure(!(self.flag && self.time.is_some()), Error::SYNTAX)
    }

    fn deadline(&self, now_ms: i64, command: &str) -> Result<Option<i64>> {
        self.time.map(|(time, amount)| time.positive_deadline(amount, now_ms, command)).transpose()
    }
}

fn set(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, mut entry) = (args.bytes()?, plain(args.bytes()?));
    let (mut must_exist, mut get, mut expiry) = (None, false, ExpiryOption::default());
    while args.more() {
        if let Ok(exists) = args.choice(&[("nx", false), ("xx", true)]) {
            ensure(must_exist.replace(exists) != Some(!exists), Error::SYNTAX)?;
        } else if args.flag("get") {
            get = true;
        } else {
            expiry.parse_one(&mut args, "keepttl")?;
        }
    }
    let (deadline, keep_ttl) = (expiry.deadline(tx.now_ms, args.command)?, expiry.flag);
    let previous = match get {
        true => load(tx, key)?,
        false if keep_ttl || must_exist.is_some() => tx.metadata(key)?,
        false => None,
    };
    if must_exist == Some(previous.is_none()) {
        return Ok(value_reply(previous.filter(|_| get)));
    }
    if keep_ttl && let Some(previous) = &previous {
        entry.expires_at_ms = key_expiry(previous);
    }
    match deadline {
        Some(deadline) => put_until(tx, key, entry, deadline)?,
        None => tx.put(key, entry)?,
    }
    Ok(if get { value_reply(previous) } else { Reply::OK })
}

fn setex(tx: &mut Transaction<'_>, mut args: Args<'_>, time: Time) -> Result<Reply> {
    let (key, deadline) = (args.bytes()?, time.positive_deadline(args.bytes()?, tx.now_ms, args.command)?);
    put_until(tx, key, plain(args.bytes()?), deadline)?;
    Ok(Reply::OK)
}

fn getex(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, mut expiry) = (args.bytes()?, ExpiryOption::default());
    while args.more() {
        expiry.parse_one(&mut args, "persist")?;
    }
    let deadline = expiry.deadline(tx.now_ms, args.command)?;
    let Some(entry) = load(tx, key)? else { return Ok(Reply::Null) };
    match deadline {
        Some(deadline) => put_until(tx, key, entry.clone(), deadline)?,
        None if expiry.flag && entry.expires_at_ms != 0 => tx.put(key, plain(&entry.value))?,
        None => {}
    }
    Ok(Reply::Bulk(entry.value))
}

fn getdel(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    let Some(entry) = load(tx, key)? else { return Ok(Reply::Null) };
    tx.delete(key)?;
    Ok(Reply::Bulk(entry.value))
}

fn getset(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    let previous = load(tx, key)?;
    tx.put(key, plain(args.bytes()?))?;
    Ok(value_reply(previous))
}

fn mget(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    let values = args.rest.iter().map(|key| Ok(value_reply(tx.get(key)?.filter(|entry| entry.kind == Kind::Plain))));
    values.collect::<Result<_>>().map(Reply::Array)
}

fn mset(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    args.pairs()?.iter().try_for_each(|[key, value]| tx.put(key, plain(value)))?;
    Ok(Reply::OK)
}

fn msetnx(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    for [key, _] in args.pairs()? {
        if tx.metadata(key)?.is_some() {
            return Ok(Reply::Integer(0));
        }
    }
    mset(tx, args)?;
    Ok(Reply::Integer(1))
}

fn append(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    let entry = load_or(tx, key, "")?;
    overwrite(tx, key, &entry, entry.value.len(), args.bytes()?)
}

fn setrange(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, offset, patch) = (args.bytes()?, args.integer()?, args.bytes()?);
    let offset = usize::try_from(offset).map_err(|_| Error::new("ERR offset is out of range"))?;
    let entry = load_or(tx, key, "")?;
    if patch.is_empty() { Ok(Reply::count(entry.value.len())) } else { overwrite(tx, key, &entry, offset, patch) }
}

/// Writes `patch` at `offset`, padding with zero bytes, and replies with the new length.
fn overwrite(tx: &mut Transaction<'_>, key: &Bytes, entry: &Entry, offset: usize, patch: &[u8]) -> Result<Reply> {
    const BEYOND_REDIS_LIMIT: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    let end = offset.saturating_add(patch.len());
    let len = end.max(entry.value.len());
    ensure(len <= REDIS_MAX_STRING_BYTES, Error::new(if tx.is_v2() { BEYOND_REDIS_LIMIT } else { VALUE_EXCEEDED }))?;
    ensure(len <= MAX_VALUE_BYTES, Error::VALUE_TOO_LARGE)?;
    let mut value = Vec::with_capacity(len);
    value.extend_from_slice(entry.value.get(..offset).unwrap_or(&entry.value));
    value.resize(offset, 0);
    value.extend_from_slice(patch);
    value.extend_from_slice(entry.value.get(end..).unwrap_or_default());
    tx.put(key, Entry { value: value.into(), ..*entry })?;
    Ok(Reply::count(len))
}

fn getrange(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, start, stop) = (args.bytes()?, args.integer()?, args.integer()?);
    let value = load_or(tx, key, "")?.value;
    if stop < start && start < 0 {
        return Ok(Reply::bulk(""));
    }
    // Unlike in LRANGE, an end before the first byte means the first byte.
    Ok(Reply::Bulk(value.slice(index_range(start, stop.max(-(value.len() as i64)), value.len()))))
}

fn decrby(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    const OVERFLOW: Error = Error::new("ERR decrement would overflow");
    increment(tx, args.bytes()?, args.integer()?.checked_neg().ok_or(OVERFLOW)?)
}

fn increment(tx: &mut Transaction<'_>, key: &Bytes, delta: i64) -> Result<Reply> {
    let entry = load_or(tx, key, "0")?;
    let sum = parse_integer(&entry.value).ok_or(Error::NOT_INTEGER)?.checked_add(delta).ok_or(Error::OVERFLOW)?;
    tx.put(key, Entry { value: sum.to_string().into(), ..entry })?;
    Ok(Reply::Integer(sum))
}

fn incrbyfloat(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, delta) = (args.bytes()?, args.bytes()?);
    let entry = load_or(tx, key, "0")?;
    ensure(parse_double(&entry.value).is_some() && parse_double(delta).is_some(), Error::NOT_FLOAT)?;
    let sum = Bytes::from(add_decimals(&entry.value, delta).ok_or(NOT_FINITE)?);
    tx.put(key, Entry { value: sum.clone(), ..entry })?;
    Ok(Reply::Bulk(sum))
}
