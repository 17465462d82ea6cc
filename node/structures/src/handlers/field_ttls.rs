//! Commands on the deadlines of a hash's fields. A deadline that has passed deletes its field at once.

use bytes::Bytes;

use super::expiry::{Condition, Time};
use crate::Reply;
use crate::args::Args;
use crate::collection::Collection;
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type::Hash;
use crate::portable::Element;
use crate::transaction::Transaction;

pub(super) const COMMANDS: &[Command] = &[
    frees("hexpire", -6, |tx, args| expire(tx, args, Time::SECONDS)),
    frees("hexpireat", -6, |tx, args| expire(tx, args, Time::UNIX_SECONDS)),
    read("hexpiretime", -5, |tx, args| ttl(tx, args, Time::UNIX_SECONDS)),
    frees("hgetdel", -5, hgetdel),
    frees("hgetex", -5, hgetex),
    adds("hload", -2, hload).internal(),
    frees("hpersist", -5, hpersist),
    frees("hpexpire", -6, |tx, args| expire(tx, args, Time::MILLISECONDS)),
    frees("hpexpireat", -6, |tx, args| expire(tx, args, Time::UNIX_MILLISECONDS)),
    read("hpexpiretime", -5, |tx, args| ttl(tx, args, Time::UNIX_MILLISECONDS)),
    read("hpttl", -5, |tx, args| ttl(tx, args, Time::MILLISECONDS)),
    frees("hreclaim", 2, hreclaim).internal(),
    adds("hsetex", -6, hsetex),
    frees("hshift", 5, hshift).internal(),
    read("httl", -5, |tx, args| ttl(tx, args, Time::SECONDS)),
];

const WRONG_COUNT: Error = Error::new("ERR numfields should be greater than 0 and match the provided number of fields");
const NO_FIELD: i64 = -2;
const NO_DEADLINE: i64 = -1;

/// Consumes the options before the word `FIELDS`.
fn options<'a>(args: &mut Args<'a>) -> Result<Args<'a>> {
    let count = args.rest.iter().position(|word| word.eq_ignore_ascii_case(b"fields"));
    let count = count.filter(|count| count + 1 < args.rest.len()).ok_or(WRONG_COUNT)?;
    Ok(Args::new(args.command, args.several(count)?))
}

/// The words after `FIELDS count`, of which each field has `width`. As in Valkey, any word may stand for `FIELDS` here.
fn fields(mut args: Args<'_>, width: usize, mismatch: Error) -> Result<&[Bytes]> {
    let (_, count) = (args.bytes()?, args.integer()?);
    let words = usize::try_from(count).ok().and_then(|count| count.checked_mul(width));
    ensure(args.more() && words == Some(args.rest.len()), mismatch)?;
    Ok(args.rest)
}

/// The options of `HSETEX` and `HGETEX`. Each may repeat, but excludes its opposite.
#[derive(Default)]
struct Options<'a> {
    time: Option<(Time, &'a Bytes)>,
    /// `KEEPTTL` or `PERSIST`.
    has_keyword: bool,
    key_exists: Option<bool>,
    fields_exist: Option<bool>,
}

impl<'a> Options<'a> {
    fn parse(mut args: Args<'a>, keyword: &str) -> Result<Self> {
        let mut options = Self::default();
        let agree =
            |condition: &mut Option<bool>, exists| ensure(condition.replace(exists) != Some(!exists), Error::SYNTAX);
        while args.more() {
            if args.flag(keyword) {
                options.has_keyword = true;
            } else if let Ok(exists) = args.choice(&[("nx", false), ("xx", true)]) {
                agree(&mut options.key_exists, exists)?;
            } else if let Ok(exists) = args.choice(&[("fnx", false), ("fxx", true)]) {
                agree(&mut options.fields_exist, exists)?;
            } else {
                let time = args.choice(&Time::OPTIONS)?;
                let earlier = options.time.replace((time, args.bytes()?));
                ensure(earlier.is_none_or(|(earlier, _)| earlier == time), Error::SYNTAX)?;
            }
        }
        ensure(!(options.has_keyword && options.time.is_some()), Error::SYNTAX)?;
        Ok(options)
    }

    fn deadline(&self, now_ms: i64, command: &str) -> Result<Option<i64>> {
        self.time.map(|(time, amount)| time.field_deadline(amount, now_ms, command)).transpose()
    }
}

/// Gives a field a deadline, or deletes it if that has passed. Returns whether it is still there.
fn set_deadline(tx: &mut Transaction<'_>, hash: &mut Collection, field: Element, deadline: i64) -> Result<bool> {
    let stays = deadline > tx.now_ms;
    if stays {
        hash.insert_field(tx, Element { expires_at_ms: deadline.unsigned_abs(), ..field })?;
    } else {
        hash.remove(tx, [&field.name])?;
    }
    tx.notify(hash.name(), if stays { "hexpire" } else { "hexpired" });
    Ok(stays)
}

/// Removes a field's deadline, and returns whether it had one.
fn persist(tx: &mut Transaction<'_>, hash: &mut Collection, field: Element) -> Result<bool> {
    let had_deadline = field.expires_at_ms != 0;
    if had_deadline {
        hash.insert_field(tx, Element { expires_at_ms: 0, ..field })?;
        tx.notify(hash.name(), "hpersist");
    }
    Ok(had_deadline)
}

/// Opens a hash of which a command may change these fields.
fn open_to_change(tx: &mut Transaction<'_>, key: &Bytes, names: &[Bytes]) -> Result<Collection> {
    let mut hash = Collection::open(tx, key, Hash)?;
    hash.unpack_for(tx, names.len())?;
    Ok(hash)
}

/// Replies with the result of `visit` for each of the named fields, or with `missing`, and saves the hash.
fn for_each(
    tx: &mut Transaction<'_>,
    mut hash: Collection,
    names: &[Bytes],
    missing: &Reply,
    visit: impl Fn(&mut Transaction<'_>, &mut Collection, Element) -> Result<Reply>,
) -> Result<Reply> {
    hash.prefetch(tx, names)?;
    let mut replies = Vec::with_capacity(names.len());
    for name in names {
        replies.push(match hash.field(tx, name)? {
            Some(field) => visit(tx, &mut hash, field)?,
            None => missing.clone(),
        });
    }
    hash.save(tx)?;
    Ok(Reply::Array(replies))
}

fn expire(tx: &mut Transaction<'_>, mut args: Args<'_>, time: Time) -> Result<Reply> {
    let (key, amount) = (args.bytes()?, args.bytes()?);
    let condition = Condition::parse(options(&mut args)?)?;
    let names = fields(args, 1, WRONG_COUNT)?;
    let deadline = time.field_deadline(amount, tx.now_ms, args.command)?;
    let hash = open_to_change(tx, key, names)?;
    for_each(tx, hash, names, &Reply::Integer(NO_FIELD), |tx, hash, field| {
        if !condition.allows(field.expires_at_ms, deadline) {
            return Ok(Reply::Integer(0));
        }
        Ok(Reply::Integer(if set_deadline(tx, hash, field, deadline)? { 1 } else { 2 }))
    })
}

fn ttl(tx: &mut Transaction<'_>, mut args: Args<'_>, time: Time) -> Result<Reply> {
    let (key, names) = (args.bytes()?, fields(args, 1, Error::SYNTAX)?);
    let hash = Collection::open(tx, key, Hash)?;
    for_each(tx, hash, names, &Reply::Integer(NO_FIELD), |tx, _, field| {
        Ok(Reply::Integer(time.of_expiry(field.expires_at_ms, tx.now_ms).unwrap_or(NO_DEADLINE)))
    })
}

fn hpersist(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, names) = (args.bytes()?, fields(args, 1, WRONG_COUNT)?);
    let hash = open_to_change(tx, key, names)?;
    for_each(tx, hash, names, &Reply::Integer(NO_FIELD), |tx, hash, field| {
        Ok(Reply::Integer(if persist(tx, hash, field)? { 1 } else { NO_DEADLINE }))
    })
}

fn hgetdel(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, names) = (args.bytes()?, fields(args, 1, WRONG_COUNT)?);
    let hash = open_to_change(tx, key, names)?;
    for_each(tx, hash, names, &Reply::Null, |tx, hash, field| {
        hash.remove(tx, [&field.name])?;
        Ok(Reply::Bulk(field.value))
    })
}

fn hgetex(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, options) = (args.bytes()?, Options::parse(options(&mut args)?, "persist")?);
    ensure(options.key_exists.or(options.fields_exist).is_none(), Error::SYNTAX)?;
    let (names, hash) = (fields(args, 1, WRONG_COUNT)?, Collection::open(tx, key, Hash)?);
    let deadline = options.deadline(tx.now_ms, args.command)?;
    for_each(tx, hash, names, &Reply::Null, |tx, hash, field| {
        let value = field.value.clone();
        if let Some(deadline) = deadline {
            set_deadline(tx, hash, field, deadline)?;
        } else if options.has_keyword {
            persist(tx, hash, field)?;
        }
        Ok(Reply::Bulk(value))
    })
}

fn hsetex(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, options) = (args.bytes()?, Options::parse(options(&mut args)?, "keepttl")?);
    let (pairs, mut hash) = (fields(args, 2, WRONG_COUNT)?.as_chunks::<2>().0, Collection::open(tx, key, Hash)?);
    if options.key_exists == Some(hash.is_empty()) {
        return Ok(Reply::Integer(0));
    }
    let deadline = options.deadline(tx.now_ms, args.command)?;
    hash.prefetch(tx, pairs.iter().map(|[name, _]| name))?;
    if let Some(exist) = options.fields_exist {
        for [name, _] in pairs {
            if tx.transient(|tx| hash.field(tx, name))?.is_some() != exist {
                return Ok(Reply::Integer(0));
            }
        }
    }
    let new_ms = deadline.map_or(0, i64::unsigned_abs);
    let has_passed = deadline.is_some_and(|deadline| deadline <= tx.now_ms);
    for [name, value] in pairs {
        if has_passed {
            hash.remove(tx, [name])?;
            continue;
        }
        let kept = if options.has_keyword { hash.field(tx, name)? } else { None };
        let at_ms = kept.map_or(new_ms, |field| field.expires_at_ms);
        hash.insert_field(tx, Element::field(name.clone(), value.clone(), at_ms))?;
    }
    let events = [Some("hset"), deadline.map(|_| "hexpire"), has_passed.then_some("hexpired")];
    events.into_iter().flatten().for_each(|event| tx.notify(key, event));
    hash.touch();
    hash.save(tx)?;
    Ok(Reply::Integer(1))
}

fn time_ms(args: &mut Args<'_>) -> Result<u64> {
    u64::try_from(args.integer()?).map_err(|_| Error::NOT_POSITIVE)
}

/// `HLOAD key [field value deadline]...` adds a part of an import, expired fields included, and replies with the growth of the stored
/// length. Without fields it ends the import.
fn hload(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let mut hash = Collection::open(tx, args.bytes()?, Hash)?;
    let before = hash.len();
    hash.set_loading(args.more());
    while args.more() {
        let field = Element::field(args.bytes()?.clone(), args.bytes()?.clone(), time_ms(&mut args)?);
        hash.insert_field(tx, field)?;
    }
    let added = hash.len().saturating_sub(before);
    hash.save(tx)?;
    Ok(Reply::count(added))
}

/// The hash at a key that maintenance has listed earlier, unless another type has replaced it.
fn listed_hash(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Option<Collection>> {
    let head = tx.metadata(key)?.filter(|head| crate::type_name(head.kind, &head.value) == "hash");
    head.map(|head| Collection::decode(tx, key, head)).transpose()
}

/// See [`reclaim_program`](crate::field_expiry::reclaim_program).
fn hreclaim(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let Some(mut hash) = listed_hash(tx, args.bytes()?)? else { return Ok(Reply::Integer(0)) };
    let reclaimed = hash.reclaim_expired(tx)?;
    hash.save(tx)?;
    Ok(Reply::count(reclaimed))
}

/// See [`shift_program`](crate::field_expiry::shift_program).
fn hshift(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (key, times, by_ms) = (args.bytes()?, time_ms(&mut args)?..=time_ms(&mut args)?, time_ms(&mut args)?);
    ensure(by_ms > 0 && *times.start() > 1, Error::NOT_POSITIVE)?;
    let Some(mut hash) = listed_hash(tx, key)? else { return Ok(Reply::Integer(0)) };
    let next_ms = hash.shift_deadlines(tx, times, by_ms)?;
    hash.save(tx)?;
    Ok(Reply::Integer(next_ms.map_or(0, u64::cast_signed)))
}
