//! Handlers that several collection types share.

use bytes::Bytes;

use crate::Reply;
use crate::args::Args;
use crate::collection::{Collection, Score};
use crate::error::{Error, Result, ensure};
use crate::layout::Type;
use crate::number::format_double;
use crate::transaction::Transaction;

pub(super) const NOT_FINITE: Error = Error::new("ERR increment would produce NaN or Infinity");
pub(super) const DECIMAL_ARITHMETIC: &str = "Adds in decimal with 17 places (as doubles beyond 1e21), not in `long double`, so the last digits can differ. Rejects hexadecimal floats.";
pub(super) const SAMPLING: &str = "In a large collection, one call samples among members with neighbouring hashes.";
/// `COUNT` is a hint; capping it keeps a scan within the work limit.
const MAX_SCAN_COUNT: usize = 10_000;

pub(super) fn len(tx: &mut Transaction<'_>, mut args: Args<'_>, of: Type) -> Result<Reply> {
    Ok(Reply::count(Collection::open(tx, args.bytes()?, of)?.live_len(tx)?))
}

pub(super) fn remove(tx: &mut Transaction<'_>, mut args: Args<'_>, of: Type) -> Result<Reply> {
    let mut collection = Collection::open(tx, args.bytes()?, of)?;
    let removed = collection.remove(tx, args.rest)?;
    collection.save(tx)?;
    Ok(Reply::count(removed))
}

/// The value of one member, if it exists.
pub(super) fn member(tx: &mut Transaction<'_>, mut args: Args<'_>, of: Type) -> Result<Option<Bytes>> {
    Collection::open(tx, args.bytes()?, of)?.get(tx, args.bytes()?)
}

/// Replies with a field's value, a member's score, or membership in a set.
fn value_reply(of: Type, value: Option<Bytes>) -> Result<Reply> {
    Ok(match (of, value) {
        (Type::Set, value) => Reply::count(value.is_some()),
        (Type::SortedSet, Some(score)) => Reply::Double(Score::decode(&score)?.value()),
        (_, value) => Reply::optional(value),
    })
}

pub(super) fn get(tx: &mut Transaction<'_>, args: Args<'_>, of: Type) -> Result<Reply> {
    value_reply(of, member(tx, args, of)?)
}

pub(super) fn get_many(tx: &mut Transaction<'_>, mut args: Args<'_>, of: Type) -> Result<Reply> {
    let collection = Collection::open(tx, args.bytes()?, of)?;
    collection.prefetch(tx, args.rest)?;
    args.rest.iter().map(|name| value_reply(of, collection.get(tx, name)?)).collect::<Result<_>>().map(Reply::Array)
}

/// `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
pub(super) fn random(tx: &mut Transaction<'_>, mut args: Args<'_>, of: Type) -> Result<Reply> {
    let key = args.bytes()?;
    if !args.more() {
        return Ok(Reply::optional(Collection::open(tx, key, of)?.sample(tx, 1)?.pop().map(|(name, _)| name)));
    }
    ensure(of != Type::Set || args.rest.len() == 1, Error::SYNTAX)?;
    let count = args.symmetric_integer()?;
    let with_values = args.flag(if of == Type::Hash { "withvalues" } else { "withscores" });
    args.end()?;
    ensure(!with_values || count.abs() <= i64::MAX / 2, Error::new("ERR value is out of range"))?;
    let (collection, size) = (Collection::open(tx, key, of)?, count.unsigned_abs() as usize);
    let items = if count < 0 { collection.sample_with_repeats(tx, size)? } else { collection.sample(tx, size)? };
    if !with_values {
        return Ok(Reply::bulks(items.into_iter().map(|(name, _)| name)));
    }
    let pairs = items.into_iter().map(|(name, value)| Ok((Reply::Bulk(name), value_reply(of, Some(value))?)));
    pairs.collect::<Result<_>>().map(Reply::Pairs)
}

struct ScanOptions<'a> {
    pattern: Option<&'a Bytes>,
    count: usize,
    with_values: bool,
}

impl<'a> ScanOptions<'a> {
    fn parse(mut args: Args<'a>, of: Type) -> Result<Self> {
        let mut options = Self { pattern: None, count: 10, with_values: of != Type::Set };
        while args.more() {
            if args.flag("match") {
                options.pattern = Some(args.bytes()?);
            } else if args.flag("count") {
                options.count = usize::try_from(args.integer()?).unwrap_or(0).min(MAX_SCAN_COUNT);
                ensure(options.count > 0, Error::SYNTAX)?;
            } else {
                let (only_for, error) = args.choice(&[
                    ("novalues", (Type::Hash, "ERR NOVALUES option can only be used in HSCAN")),
                    ("noscores", (Type::SortedSet, "ERR NOSCORES option can only be used in ZSCAN")),
                ])?;
                ensure(of == only_for, Error::new(error))?;
                options.with_values = false;
            }
        }
        Ok(options)
    }

    fn selects(&self, tx: &mut Transaction<'_>, name: &[u8]) -> Result<bool> {
        self.pattern.map_or(Ok(true), |pattern| tx.glob_matches(pattern, name))
    }
}

/// `HSCAN`, `SSCAN` and `ZSCAN`.
pub(super) fn scan(tx: &mut Transaction<'_>, mut args: Args<'_>, of: Type) -> Result<Reply> {
    const INVALID_CURSOR: Error = Error::new("ERR invalid cursor");
    let reply = |cursor: u64, found| Reply::Array(vec![Reply::bulk(cursor.to_string()), Reply::bulks(found)]);
    let key = args.bytes()?;
    let cursor = str::from_utf8(args.bytes()?).ok().and_then(|text| text.parse().ok()).ok_or(INVALID_CURSOR)?;
    let collection = Collection::open(tx, key, of)?;
    if collection.is_empty() {
        return Ok(reply(0, Vec::new()));
    }
    let options = ScanOptions::parse(args, of)?;
    let (next, items) = collection.scan(tx, cursor, options.count)?;
    let mut found = Vec::new();
    for (name, value) in items {
        if options.selects(tx, &name)? {
            found.push(name);
            if options.with_values {
                found.push(if of == Type::Hash { value } else { format_double(Score::decode(&value)?.value()).into() });
            }
        }
    }
    Ok(reply(next, found))
}

/// The arguments that `LMPOP`, `ZMPOP` and their blocking forms share.
pub(super) struct MultiPop<'a, End> {
    pub keys: &'a [Bytes],
    pub end: End,
    pub count: usize,
}

impl<'a, End: Copy> MultiPop<'a, End> {
    pub(super) fn parse(mut args: Args<'a>, ends: &[(&str, End)]) -> Result<Self> {
        let key_count = args.at_least(1, Error::NUMKEYS)?;
        let (keys, end) = (args.several(key_count)?, args.choice(ends)?);
        let count =
            if args.flag("count") { args.at_least(1, Error::new("ERR count should be greater than 0"))? } else { 1 };
        args.end()?;
        Ok(Self { keys, end, count })
    }
}

/// Pops from the first collection that exists, and replies with its key followed by the results of `pop`.
pub(super) fn pop_first<Popped: IntoIterator<Item = Reply>>(
    tx: &mut Transaction<'_>,
    keys: &[Bytes],
    of: Type,
    pop: impl FnOnce(&mut Transaction<'_>, &mut Collection) -> Result<Popped>,
) -> Result<Reply> {
    for key in keys {
        let mut collection = Collection::open(tx, key, of)?;
        if !collection.is_empty() {
            let popped = pop(tx, &mut collection)?;
            collection.save(tx)?;
            return Ok(Reply::Array(std::iter::once(Reply::Bulk(key.clone())).chain(popped).collect()));
        }
    }
    Ok(Reply::NullArray)
}
