//! Sorted-set commands on single members, and pops.

use bytes::Bytes;

use super::shared::{self, MultiPop, SAMPLING};
use crate::Reply;
use crate::args::Args;
use crate::collection::{Collection, Position, Score};
use crate::command::MovableKeys::CountedAt;
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type::SortedSet;
use crate::number::parse_double;
use crate::transaction::Transaction;

const LINEAR: &str = "Takes time proportional to the rank.";

pub(super) const COMMANDS: &[Command] = &[
    adds("zadd", -4, |tx, args| zadd(tx, args, false)).differs(
        "A score of `-0` is stored as `0`. Scores are printed with the fewest digits that identify the double.",
    ),
    read("zcard", 2, |tx, args| shared::len(tx, args, SortedSet)),
    adds("zincrby", 4, |tx, args| zadd(tx, args, true)),
    frees("zmpop", -4, |tx, args| pop_many(tx, MultiPop::parse(args, &ENDS)?)).movable(CountedAt(1)),
    read("zmscore", -3, |tx, args| shared::get_many(tx, args, SortedSet)),
    frees("zpopmax", -2, |tx, args| zpop(tx, args, true)),
    frees("zpopmin", -2, |tx, args| zpop(tx, args, false)),
    read("zrandmember", -2, |tx, args| shared::random(tx, args, SortedSet)).differs(SAMPLING),
    read("zrank", -3, |tx, args| zrank(tx, args, false)).differs(LINEAR),
    frees("zrem", -3, |tx, args| shared::remove(tx, args, SortedSet)),
    read("zrevrank", -3, |tx, args| zrank(tx, args, true)).differs(LINEAR),
    read("zscan", -3, |tx, args| shared::scan(tx, args, SortedSet)),
    read("zscore", 3, |tx, args| shared::get(tx, args, SortedSet)),
];

/// Whether a pop takes the highest scores.
pub(super) const ENDS: [(&str, bool); 2] = [("min", false), ("max", true)];

fn pair(position: Position) -> [Reply; 2] {
    [Reply::Bulk(position.member), Reply::Double(position.score.value())]
}

pub(super) fn members_reply(members: Vec<Position>, with_scores: bool) -> Reply {
    if with_scores {
        Reply::Pairs(members.into_iter().map(|position| pair(position).into()).collect())
    } else {
        Reply::bulks(members.into_iter().map(|position| position.member))
    }
}

pub(super) fn store_members(tx: &mut Transaction<'_>, key: &Bytes, members: Vec<Position>) -> Result<Reply> {
    Collection::store(tx, key, SortedSet, members.into_iter().map(Position::into_item).collect(), 0).map(Reply::count)
}

/// The options of `ZADD`.
struct AddOptions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    count_changed: bool,
    increment: bool,
}

impl AddOptions {
    fn parse(args: &mut Args<'_>, increment: bool) -> Result<Self> {
        let [nx, xx, gt, lt, count_changed, incr] = args.flags(["nx", "xx", "gt", "lt", "ch", "incr"]);
        ensure(args.more() && args.rest.len().is_multiple_of(2), Error::SYNTAX)?;
        ensure(!(nx && xx), Error::new("ERR XX and NX options at the same time are not compatible"))?;
        let exclusive = u8::from(nx) + u8::from(gt) + u8::from(lt);
        ensure(exclusive <= 1, Error::new("ERR GT, LT, and/or NX options at the same time are not compatible"))?;
        ensure(!incr || args.rest.len() == 2, Error::new("ERR INCR option supports a single increment-element pair"))?;
        Ok(Self { nx, xx, gt, lt, count_changed, increment: increment || incr })
    }

    /// The member's new score; `None` if a condition fails.
    fn decide(&self, current: Option<f64>, given: f64) -> Result<Option<f64>> {
        let Some(current) = current else { return Ok((!self.xx).then_some(given)) };
        if self.nx {
            return Ok(None);
        }
        let score = if self.increment { current + given } else { given };
        ensure(!score.is_nan(), Error::new("ERR resulting score is not a number (NaN)"))?;
        let refused = (self.gt && score <= current) || (self.lt && score >= current);
        Ok((!refused).then_some(score))
    }
}

fn zadd(tx: &mut Transaction<'_>, mut args: Args<'_>, increment: bool) -> Result<Reply> {
    let (key, options) = (args.bytes()?, AddOptions::parse(&mut args, increment)?);
    let pairs = args.pairs()?.iter().map(|[score, member]| Some((parse_double(score)?, member)));
    let pairs = pairs.collect::<Option<Vec<_>>>().ok_or(Error::NOT_FLOAT)?;
    let mut set = Collection::open(tx, key, SortedSet)?;
    set.prefetch(tx, pairs.iter().map(|(_, member)| *member))?;
    let (mut count, mut last) = (0, None);
    for (given, member) in pairs {
        let current = set.score(tx, member)?.map(Score::value);
        last = options.decide(current, given)?;
        if let Some(score) = last
            && last != current
        {
            count += i64::from(set.insert(tx, member, Score::new(score).encode())? || options.count_changed);
        }
    }
    set.save(tx)?;
    Ok(if options.increment { last.map_or(Reply::Null, Reply::Double) } else { Reply::Integer(count) })
}

fn zrank(tx: &mut Transaction<'_>, mut args: Args<'_>, reverse: bool) -> Result<Reply> {
    if args.rest.len() > 3 {
        return Err(Error::arity(args.command));
    }
    let (key, member, with_score) = (args.bytes()?, args.bytes()?, args.flag("withscore"));
    args.end()?;
    let set = Collection::open(tx, key, SortedSet)?;
    let Some(score) = set.score(tx, member)? else {
        return Ok(if with_score { Reply::NullArray } else { Reply::Null });
    };
    let position = Position { score, member: member.clone() };
    let rank = Reply::count(if reverse {
        set.count(tx, &(position..Position::MAX))?.saturating_sub(1)
    } else {
        set.count(tx, &(Position::MIN..position))?
    });
    Ok(if with_score { Reply::Array(vec![rank, Reply::Double(score.value())]) } else { rank })
}

fn pop(tx: &mut Transaction<'_>, set: &mut Collection, highest: bool, count: usize) -> Result<Vec<Position>> {
    let popped = set.by_rank(tx, 0..count.min(set.len()), highest)?;
    set.remove_popped(tx, popped.iter().map(|position| &position.member))?;
    Ok(popped)
}

fn zpop(tx: &mut Transaction<'_>, mut args: Args<'_>, highest: bool) -> Result<Reply> {
    let (key, count) = (args.bytes()?, args.optional_count()?);
    let mut set = Collection::open(tx, key, SortedSet)?;
    let popped = pop(tx, &mut set, highest, count.unwrap_or(1))?;
    set.save(tx)?;
    Ok(if count.is_some() {
        members_reply(popped, true)
    } else {
        Reply::Array(popped.into_iter().flat_map(pair).collect())
    })
}

pub(super) fn pop_one(tx: &mut Transaction<'_>, keys: &[Bytes], highest: bool) -> Result<Reply> {
    shared::pop_first(tx, keys, SortedSet, |tx, set| Ok(pop(tx, set, highest, 1)?.into_iter().flat_map(pair)))
}

pub(super) fn pop_many(tx: &mut Transaction<'_>, MultiPop { keys, end, count }: MultiPop<'_, bool>) -> Result<Reply> {
    shared::pop_first(tx, keys, SortedSet, |tx, set| {
        let popped = pop(tx, set, end, count)?;
        Ok([Reply::Array(popped.into_iter().map(|position| Reply::Array(pair(position).into())).collect())])
    })
}
