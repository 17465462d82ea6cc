//! Hash commands.

use bytes::Bytes;

use super::shared::{self, DECIMAL_ARITHMETIC, NOT_FINITE, SAMPLING};
use crate::Reply;
use crate::args::Args;
use crate::collection::{Collection, Item};
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type::Hash;
use crate::number::{add_decimals, parse_double, parse_integer};
use crate::portable::Element;
use crate::transaction::Transaction;

pub(super) const COMMANDS: &[Command] = &[
    frees("hdel", -3, |tx, args| shared::remove(tx, args, Hash)),
    read("hexists", 3, |tx, args| Ok(Reply::count(shared::member(tx, args, Hash)?.is_some()))),
    read("hget", 3, |tx, args| shared::get(tx, args, Hash)),
    read("hgetall", 2, hgetall),
    adds("hincrby", 4, hincrby),
    adds("hincrbyfloat", 4, hincrbyfloat).differs(DECIMAL_ARITHMETIC),
    read("hkeys", 2, |tx, args| Ok(Reply::bulks(items(tx, args)?.map(|(field, _)| field)))),
    read("hlen", 2, |tx, args| shared::len(tx, args, Hash)),
    read("hmget", -3, |tx, args| shared::get_many(tx, args, Hash)),
    adds("hmset", -4, |tx, args| hset(tx, args).map(|_| Reply::OK)),
    read("hrandfield", -2, |tx, args| shared::random(tx, args, Hash)).differs(SAMPLING),
    read("hscan", -3, |tx, args| shared::scan(tx, args, Hash)),
    adds("hset", -4, hset),
    adds("hsetnx", 4, hsetnx),
    read("hstrlen", 3, |tx, args| Ok(Reply::count(shared::member(tx, args, Hash)?.unwrap_or_default().len()))),
    read("hvals", 2, |tx, args| Ok(Reply::bulks(items(tx, args)?.map(|(_, value)| value)))),
];

const ZERO: Bytes = Bytes::from_static(b"0");

fn items(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<std::vec::IntoIter<Item>> {
    Ok(Collection::open(tx, args.bytes()?, Hash)?.items(tx)?.into_iter())
}

fn hgetall(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(Reply::Map(items(tx, args)?.map(|(field, value)| (Reply::Bulk(field), Reply::Bulk(value))).collect()))
}

fn hset(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, pairs) = (args.bytes()?, args.pairs()?);
    let mut hash = Collection::open(tx, key, Hash)?;
    hash.prefetch(tx, pairs.iter().map(|[field, _]| field))?;
    let mut added = 0;
    for [field, value] in pairs {
        added += i64::from(hash.insert(tx, field, value.clone())?);
    }
    hash.save(tx)?;
    Ok(Reply::Integer(added))
}

fn hsetnx(tx: &mut Transaction<'_>, args: Args<'_>) -> Result<Reply> {
    if shared::member(tx, args, Hash)?.is_some() { Ok(Reply::Integer(0)) } else { hset(tx, args) }
}

/// A field that an increment changes. It keeps its deadline.
fn counter(tx: &mut Transaction<'_>, hash: &Collection, name: &Bytes) -> Result<Element> {
    Ok(hash.field(tx, name)?.unwrap_or_else(|| Element::field(name.clone(), ZERO, 0)))
}

fn hincrby(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    const NOT_INTEGER: Error = Error::new("ERR hash value is not an integer");
    let (key, field, delta) = (args.bytes()?, args.bytes()?, args.integer()?);
    let mut hash = Collection::open(tx, key, Hash)?;
    let current = counter(tx, &hash, field)?;
    let sum = parse_integer(&current.value).ok_or(NOT_INTEGER)?.checked_add(delta).ok_or(Error::OVERFLOW)?;
    hash.insert_field(tx, Element { value: sum.to_string().into(), ..current })?;
    hash.save(tx)?;
    Ok(Reply::Integer(sum))
}

fn hincrbyfloat(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, field, delta) = (args.bytes()?, args.bytes()?, args.bytes()?);
    ensure(parse_double(delta).ok_or(Error::NOT_FLOAT)?.is_finite(), Error::new("ERR value is NaN or Infinity"))?;
    let mut hash = Collection::open(tx, key, Hash)?;
    let current = counter(tx, &hash, field)?;
    ensure(parse_double(&current.value).is_some(), Error::new("ERR hash value is not a float"))?;
    let sum = Bytes::from(add_decimals(&current.value, delta).ok_or(NOT_FINITE)?);
    hash.insert_field(tx, Element { value: sum.clone(), ..current })?;
    hash.save(tx)?;
    Ok(Reply::Bulk(sum))
}
