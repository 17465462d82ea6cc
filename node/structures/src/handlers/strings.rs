//! String commands.

use bytes::Bytes;

use super::expiry::{Time, put_until};
use super::shared::{DECIMAL_ARITHMETIC, NOT_FINITE};
use crate::args::Args;
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, VALUE_EXCEEDED, ensure};
use crate::field_expiry::key_expiry;
use crate::number::{add_decimals, index_range, parse_double, parse_integer};
use crate::string::{StringValue, entry_for, is_string};
use crate::transaction::Transaction;
use crate::{Entry, Kind, Reply};

pub(super) const COMMANDS: &[Command] = &[
    adds("append", 3, append),
    adds("decr", 2, |tx, mut args| increment(tx, args.bytes()?, -1)),
    adds("decrby", 3, decrby),
    read("get", 2, |tx, mut args| load(tx, args.bytes()?).map(value_reply)),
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
    read("strlen", 2, |tx, mut args| Ok(Reply::count(StringValue::open(tx, args.bytes()?)?.len()))),
    read("substr", 4, getrange),
];

/// Redis fails beyond this size too, so the error must not discard a script or `MULTI` block.
const REDIS_MAX_STRING_BYTES: usize = 512 << 20;

/// The whole value of a string's record.
pub(super) fn value_of(tx: &mut Transaction<'_>, key: &Bytes, entry: Entry) -> Result<Bytes> {
    StringValue::decode(tx, key, entry)?.read_all(tx)
}

/// The value of a key. `None` also if it is of another type.
pub(super) fn value_if_string(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Option<Bytes>> {
    tx.get(key)?.filter(is_string).map(|entry| value_of(tx, key, entry)).transpose()
}

/// A string of any form as a plain record.
fn load(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Option<Entry>> {
    load_unless_large(tx, key, None)
}

/// As [`load`]. With an `error`, it fails instead of reading a large string.
pub(super) fn load_unless_large(tx: &mut Transaction<'_>, key: &Bytes, error: Option<Error>) -> Result<Option<Entry>> {
    match tx.get(key)? {
        Some(entry) if entry.kind != Kind::Plain => {
            let (expires_at_ms, string) = (entry.expires_at_ms, StringValue::decode(tx, key, entry)?);
            error.filter(|_| string.is_large()).map_or(Ok(()), Err)?;
            Ok(Some(Entry::new(Kind::Plain, string.read_all(tx)?, expires_at_ms)))
        }
        entry => Ok(entry),
    }
}

fn load_number(tx: &mut Transaction<'_>, key: &Bytes, invalid: Error) -> Result<Entry> {
    Ok(load_unless_large(tx, key, Some(invalid))?.unwrap_or_else(|| Entry::new(Kind::Plain, "0".into(), 0)))
}

/// Replaces the value of a key, and removes its expiry.
fn store(tx: &mut Transaction<'_>, key: &Bytes, value: &Bytes) -> Result<()> {
    let entry = entry_for(tx, key, value)?;
    tx.put(key, entry)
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
    let (key, value) = (args.bytes()?, args.bytes()?);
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
    let mut entry = entry_for(tx, key, value)?;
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
    let entry = entry_for(tx, key, args.bytes()?)?;
    put_until(tx, key, entry, deadline)?;
    Ok(Reply::OK)
}

fn getex(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, mut expiry) = (args.bytes()?, ExpiryOption::default());
    while args.more() {
        expiry.parse_one(&mut args, "persist")?;
    }
    let deadline = expiry.deadline(tx.now_ms, args.command)?;
    let Some(entry) = tx.get(key)? else { return Ok(Reply::Null) };
    let value = value_of(tx, key, entry.clone())?;
    match deadline {
        Some(deadline) => put_until(tx, key, entry, deadline)?,
        None if expiry.flag && entry.expires_at_ms != 0 => tx.put(key, Entry { expires_at_ms: 0, ..entry })?,
        None => {}
    }
    Ok(Reply::Bulk(value))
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
    store(tx, key, args.bytes()?)?;
    Ok(value_reply(previous))
}

fn mget(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    let values = args.rest.iter().map(|key| value_if_string(tx, key).map(Reply::optional));
    values.collect::<Result<_>>().map(Reply::Array)
}

fn mset(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    args.pairs()?.iter().try_for_each(|[key, value]| store(tx, key, value))?;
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
    let string = StringValue::open(tx, args.bytes()?)?;
    overwrite(tx, string.len(), args.bytes()?, string)
}

fn setrange(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, offset, patch) = (args.bytes()?, args.integer()?, args.bytes()?);
    let offset = usize::try_from(offset).map_err(|_| Error::new("ERR offset is out of range"))?;
    let string = StringValue::open(tx, key)?;
    if patch.is_empty() { Ok(Reply::count(string.len())) } else { overwrite(tx, offset, patch, string) }
}

/// Writes `patch` at `offset`, padding with zero bytes, and replies with the new length.
fn overwrite(tx: &mut Transaction<'_>, offset: usize, patch: &[u8], string: StringValue) -> Result<Reply> {
    const BEYOND_REDIS_LIMIT: &str = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    let len = offset.saturating_add(patch.len()).max(string.len());
    let limit = REDIS_MAX_STRING_BYTES.max(string.len());
    ensure(len <= limit, Error::new(if tx.is_v2() { BEYOND_REDIS_LIMIT } else { VALUE_EXCEEDED }))?;
    string.write(tx, len, &[(offset, patch)])?;
    Ok(Reply::count(len))
}

fn getrange(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, start, stop) = (args.bytes()?, args.integer()?, args.integer()?);
    let string = StringValue::open(tx, key)?;
    if stop < start && start < 0 {
        return Ok(Reply::bulk(""));
    }
    // Unlike in LRANGE, an end before the first byte means the first byte.
    let range = index_range(start, stop.max(-(string.len() as i64)), string.len());
    string.read(tx, range).map(Reply::Bulk)
}

fn decrby(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    const OVERFLOW: Error = Error::new("ERR decrement would overflow");
    increment(tx, args.bytes()?, args.integer()?.checked_neg().ok_or(OVERFLOW)?)
}

fn increment(tx: &mut Transaction<'_>, key: &Bytes, delta: i64) -> Result<Reply> {
    let entry = load_number(tx, key, Error::NOT_INTEGER)?;
    let sum = parse_integer(&entry.value).ok_or(Error::NOT_INTEGER)?.checked_add(delta).ok_or(Error::OVERFLOW)?;
    tx.put(key, Entry { value: sum.to_string().into(), ..entry })?;
    Ok(Reply::Integer(sum))
}

fn incrbyfloat(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, delta) = (args.bytes()?, args.bytes()?);
    let entry = load_number(tx, key, Error::NOT_FLOAT)?;
    ensure(parse_double(&entry.value).is_some() && parse_double(delta).is_some(), Error::NOT_FLOAT)?;
    let sum = Bytes::from(add_decimals(&entry.value, delta).ok_or(NOT_FINITE)?);
    tx.put(key, Entry { value: sum.clone(), ..entry })?;
    Ok(Reply::Bulk(sum))
}
