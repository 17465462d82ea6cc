//! `DUMP` and `RESTORE`.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::args::Args;
use crate::collection::{Collection, Item, Score};
use crate::command::{Command, adds, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type;
use crate::limits::{COPY_DISCOUNT, MAX_VALUE_BYTES};
use crate::portable::Element;
use crate::rdb::{self, LargeStringReader, LargeStringWriter, Value};
use crate::string::{MAX_READ_BYTES, StringValue, Writer, is_string};
use crate::transaction::Transaction;
use crate::{Entry, Kind, Reply, parse_integer};

const BAD_FORMAT: Error = Error::new("ERR Bad data format");
const TOO_MUCH_STATE: Error = Error::limit(
    "ERR the consumers or the field names of the payload need over 64 MiB of memory; use thermoctl import",
);
/// A collection beyond either size is stored while its payload is read.
const MAX_HELD_BYTES: usize = 4 << 20;
const MAX_HELD_ITEMS: usize = 100_000;

pub(super) const COMMANDS: &[Command] = &[
    read("dump", 2, dump).differs(
        "The payload has the oldest RDB version that holds the value. Only a sparse string over 8 MiB is compressed.",
    ),
    adds("restore", -4, restore)
        .differs("Ignores `IDLETIME` and `FREQ`. Refuses module types and arrays, and drops the ids of `XADD IDMP`."),
];

/// The value in a payload.
enum Restored<'a> {
    String(Bytes),
    LargeString(LargeStringReader<'a>),
    Collection(Type, Vec<Element>),
    /// Only its start has been read.
    LargeCollection(Type),
}

#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    absolute_ttl: bool,
}

impl RestoreOptions {
    fn parse(mut args: Args<'_>) -> Result<Self> {
        let (mut options, mut has_idle_time, mut has_frequency) = (Self::default(), false, false);
        while args.more() {
            if args.flag("replace") {
                options.replace = true;
            } else if args.flag("absttl") {
                options.absolute_ttl = true;
            } else if !has_frequency && args.option("idletime", 1) {
                ensure(args.integer()? >= 0, Error::new("ERR Invalid IDLETIME value, must be >= 0"))?;
                has_idle_time = true;
            } else if !has_idle_time && args.option("freq", 1) {
                let is_valid = u8::try_from(args.integer()?).is_ok();
                ensure(is_valid, Error::new("ERR Invalid FREQ value, must be >= 0 and <= 255"))?;
                has_frequency = true;
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(options)
    }
}

fn dump(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.bytes()?;
    let Some(entry) = tx.get(key)? else { return Ok(Reply::Null) };
    let payload = if is_string(&entry) {
        let string = StringValue::decode(tx, key, entry)?;
        if string.is_large() { dump_large_string(tx, string)? } else { rdb::dump_string(&string.read_all(tx)?) }
    } else {
        let collection = Collection::decode(tx, key, entry)?;
        let elements = elements(tx, &collection)?;
        // The last field of a hash has just expired.
        if elements.is_empty() && collection.has_deadlines() {
            return Ok(Reply::Null);
        }
        rdb::dump_collection(collection.of(), elements).map_err(|_| Error::CORRUPT)?
    };
    Ok(Reply::Bulk(payload))
}

fn elements(tx: &mut Transaction<'_>, collection: &Collection) -> Result<Vec<Element>> {
    if collection.of() == Type::Hash {
        return collection.fields(tx);
    }
    let element = |(name, value): Item| match collection.of() {
        Type::SortedSet => Ok(Element { name, score: Score::decode(&value)?.value(), ..Element::default() }),
        _ => Ok(Element { name, value, ..Element::default() }),
    };
    collection.items(tx)?.into_iter().map(element).collect()
}

fn dump_large_string(tx: &mut Transaction<'_>, mut string: StringValue) -> Result<Bytes> {
    let mut payload = LargeStringWriter::new(string.len(), string.value_bytes());
    let bytes = payload.expected_bytes(string.value_bytes());
    ensure(bytes <= MAX_READ_BYTES, Error::REPLY_TOO_LARGE)?;
    tx.hold(0, bytes)?;
    tx.charge(0, bytes)?;
    tx.before_long_work()?;
    string.visit(tx, 0..usize::MAX, |_, extent| {
        payload.push(extent);
        Ok(true)
    })?;
    Ok(payload.finish())
}

fn restore(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, ttl, payload) = (args.bytes()?, args.bytes()?, args.bytes()?);
    let (options, exists) = (RestoreOptions::parse(args)?, tx.metadata(key)?.is_some());
    ensure(options.replace || !exists, Error::new("BUSYKEY Target key name already exists."))?;
    let expires_at_ms = match parse_integer(ttl).ok_or(Error::NOT_INTEGER)? {
        ..0 => return Err(Error::new("ERR Invalid TTL value, must be >= 0")),
        at_ms if at_ms == 0 || options.absolute_ttl => at_ms,
        ttl_ms => tx.now_ms.saturating_add(ttl_ms),
    };
    let (has_expired, expires_at_ms) = ((1..=tx.now_ms).contains(&expires_at_ms), expires_at_ms.unsigned_abs());
    match parse(tx, key, payload)? {
        _ if has_expired && exists => tx.delete(key)?,
        _ if has_expired => {}
        Restored::String(value) => tx.put(key, Entry::new(Kind::Plain, value, expires_at_ms))?,
        Restored::LargeString(reader) => restore_large_string(tx, key, reader, expires_at_ms)?,
        Restored::Collection(Type::Hash, fields) => drop(Collection::store_fields(tx, key, fields, expires_at_ms)?),
        Restored::Collection(of, elements) => drop(Collection::store(tx, key, of, items(of, elements), expires_at_ms)?),
        Restored::LargeCollection(of) => restore_large_collection(tx, key, of, payload, expires_at_ms)?,
    }
    Ok(Reply::OK)
}

fn restore_large_string(
    tx: &mut Transaction<'_>,
    key: &Bytes,
    mut from: LargeStringReader<'_>,
    expires_at_ms: u64,
) -> Result<()> {
    tx.charge(0, from.len() / COPY_DISCOUNT)?;
    let (mut string, stored) = (Writer::new(tx, key, from.len())?, tx.stored(key));
    let head = tx.bulk(&stored, |tx| {
        loop {
            string.push(tx, from.next_extent().ok_or(BAD_FORMAT)?)?;
            if from.is_done() {
                return string.finish(tx);
            }
        }
    })?;
    tx.put(key, head.entry(expires_at_ms))
}

fn parse<'a>(tx: &mut Transaction<'_>, key: &Bytes, payload: &'a [u8]) -> Result<Restored<'a>> {
    tx.charge(0, payload.len())?;
    if tx.is_v3()
        && let Some(reader) = LargeStringReader::open(payload)
    {
        return Ok(Restored::LargeString(reader));
    }
    let (mut elements, mut bytes, mut large, can_load) = (Vec::new(), 0, None, Collection::can_load(tx, key));
    let value = read_payload(tx, payload, &mut |tx, of, element| {
        tx.hold(1, element.name.len() + element.value.len())?;
        bytes += element.name.len() + element.value.len();
        elements.push(element);
        large = (can_load && (bytes > MAX_HELD_BYTES || elements.len() > MAX_HELD_ITEMS)).then_some(of);
        ensure(large.is_none(), Error::TOO_MUCH_MEMORY)
    });
    match large {
        Some(of) => Ok(Restored::LargeCollection(of)),
        None => match value? {
            Restored::Collection(of, _) => collection(of, elements),
            other => Ok(other),
        },
    }
}

fn restore_large_collection(
    tx: &mut Transaction<'_>,
    key: &Bytes,
    of: Type,
    payload: &[u8],
    expires_at_ms: u64,
) -> Result<()> {
    let are_distinct = Collection::load(tx, key, of, expires_at_ms, &|tx, sink| {
        read_payload(tx, payload, &mut |tx, _, element| sink(tx, element)).map(drop)
    })?;
    ensure(are_distinct, BAD_FORMAT)
}

/// Passes the elements of a collection to `sink`, and returns it without them.
fn read_payload(
    tx: &mut Transaction<'_>,
    payload: &[u8],
    sink: &mut dyn FnMut(&mut Transaction<'_>, Type, Element) -> Result<()>,
) -> Result<Restored<'static>> {
    let (is_v3, mut sunk) = (tx.is_v3(), Ok(()));
    // Version 3 keeps the expired fields until it stores the hash, so that one without any other is no error.
    let now_ms = if is_v3 { 0 } else { tx.now_ms.unsigned_abs() };
    let parsed = rdb::parse_value(payload, now_ms, is_v3, &mut |of, element| {
        let allowed = tx.context.rules.as_ref().map_or(Ok(()), |rules| rules.check(element.expires_at_ms));
        let charged = allowed.and_then(|()| tx.charge(1, element.name.len() + element.value.len()));
        sunk = charged.and_then(|()| sink(tx, of, element));
        if sunk.is_ok() { Ok(()) } else { Err(rdb::Error::TooLarge) }
    });
    sunk?;
    match parsed {
        Ok(Value::String(value)) if value.len() > MAX_VALUE_BYTES => Err(Error::VALUE_TOO_LARGE),
        Ok(Value::String(value)) => Ok(Restored::String(value)),
        Ok(Value::Collection { of }) => Ok(Restored::Collection(of, Vec::new())),
        Err(rdb::Error::TooLarge) if is_v3 => Err(TOO_MUCH_STATE),
        Ok(Value::Unsupported(rdb::Unsupported::Oversized)) | Err(rdb::Error::TooLarge) => Err(Error::VALUE_TOO_LARGE),
        Ok(Value::Unsupported(reason)) => Err(format!("ERR cannot restore the key: {reason}").into()),
        Err(rdb::Error::Checksum) => Err(Error::new("ERR DUMP payload version or checksum are wrong")),
        Err(error @ rdb::Error::NeedsUpgrade(_)) => Err(format!("ERR cannot restore the key: {error}").into()),
        Err(error @ (rdb::Error::UnknownType(_) | rdb::Error::PreRelease(_))) => {
            Err(format!("ERR Bad data format: {error}; copy the value with ordinary commands").into())
        }
        Err(_) => Err(BAD_FORMAT),
    }
}

fn collection(of: Type, mut elements: Vec<Element>) -> Result<Restored<'static>> {
    let mut names = BTreeSet::new();
    let is_valid = of == Type::List || elements.iter().all(|element| names.insert(element.name.as_ref()));
    ensure(is_valid && !elements.is_empty(), BAD_FORMAT)?;
    if of == Type::Stream {
        elements.sort_by(|a, b| a.name.cmp(&b.name));
    }
    Ok(Restored::Collection(of, elements))
}

fn items(of: Type, elements: Vec<Element>) -> Vec<Item> {
    let item = |Element { name, value, score, .. }| {
        (name, if of == Type::SortedSet { Score::new(score).encode() } else { value })
    };
    elements.into_iter().map(item).collect()
}
