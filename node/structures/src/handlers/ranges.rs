//! Sorted-set commands on ranges of ranks, scores or members.

use std::ops::Range;

use bytes::Bytes;

use super::sorted_sets::{members_reply, store_members};
use crate::Reply;
use crate::args::Args;
use crate::collection::{Collection, Position, Score, Window};
use crate::command::{Command, adds, frees, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type::SortedSet;
use crate::number::{index_range, parse_bound, parse_integer};
use crate::transaction::Transaction;

const COUNTS: &str = "Takes time proportional to the count.";
const SEEKS: &str = "Finding a rank takes time proportional to its distance from the nearer end.";

pub(super) const COMMANDS: &[Command] = &[
    read("zcount", 4, |tx, args| count(tx, args, By::Score)).differs(COUNTS),
    read("zlexcount", 4, |tx, args| count(tx, args, By::Lex)).differs(COUNTS),
    read("zrange", -4, |tx, args| range(tx, args, None, None)).differs(SEEKS),
    read("zrangebylex", -4, |tx, args| range(tx, args, Some(By::Lex), Some(false))),
    read("zrangebyscore", -4, |tx, args| range(tx, args, Some(By::Score), Some(false))),
    adds("zrangestore", -5, zrangestore).keys_to(2).differs(SEEKS),
    frees("zremrangebylex", 4, |tx, args| remove(tx, args, By::Lex)),
    frees("zremrangebyrank", 4, |tx, args| remove(tx, args, By::Rank)).differs(SEEKS),
    frees("zremrangebyscore", 4, |tx, args| remove(tx, args, By::Score)),
    read("zrevrange", -4, |tx, args| range(tx, args, Some(By::Rank), Some(true))).differs(SEEKS),
    read("zrevrangebylex", -4, |tx, args| range(tx, args, Some(By::Lex), Some(true))),
    read("zrevrangebyscore", -4, |tx, args| range(tx, args, Some(By::Score), Some(true))),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Lex,
}

/// The bound of a half-open range of members.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum LexBound {
    At(Bytes),
    End,
}

impl LexBound {
    fn parse(text: &Bytes, upper: bool) -> Result<Self> {
        match (text.as_ref(), upper) {
            (b"-", _) => Ok(Self::At(Bytes::new())),
            (b"+", _) => Ok(Self::End),
            ([b'[', ..], false) | ([b'(', ..], true) => Ok(Self::At(text.slice(1..))),
            ([b'[' | b'(', member @ ..], _) => Ok(Self::At([member, &[0]].concat().into())),
            _ => Err(Error::new("ERR min or max not valid string range item")),
        }
    }

    fn with_score(&self, score: Score) -> Position {
        match self {
            Self::At(member) => Position { score, member: member.clone() },
            Self::End => Position::after(score),
        }
    }
}

fn score_bound(text: &[u8], upper: bool) -> Result<Position> {
    const INVALID: Error = Error::new("ERR min or max is not a float");
    let (exclusive, number) = text.strip_prefix(b"(").map_or((false, text), |number| (true, number));
    let score = Score::new(parse_bound(number).ok_or(INVALID)?);
    Ok(if exclusive == upper { Position::before(score) } else { Position::after(score) })
}

enum Selection {
    Ranks(i64, i64),
    Positions(Range<Position>),
    Members(Range<LexBound>),
}

impl Selection {
    fn parse(by: By, min: &Bytes, max: &Bytes) -> Result<Self> {
        let rank = |text| parse_integer(text).ok_or(Error::NOT_INTEGER);
        Ok(match by {
            By::Rank => Self::Ranks(rank(min)?, rank(max)?),
            By::Score => Self::Positions(score_bound(min, false)?..score_bound(max, true)?),
            By::Lex => Self::Members(LexBound::parse(min, false)?..LexBound::parse(max, true)?),
        })
    }

    /// Turns a range of members into one of the index, which is possible if all scores are equal.
    fn indexed(self, set: &Collection) -> Self {
        if let Self::Members(range) = &self
            && let Some(score) = set.common_score()
        {
            return Self::Positions(range.start.with_score(score)..range.end.with_score(score));
        }
        self
    }

    fn read(self, tx: &mut Transaction<'_>, set: &Collection, window: Window) -> Result<Vec<Position>> {
        match self.indexed(set) {
            Self::Ranks(start, stop) => set.by_rank(tx, index_range(start, stop, set.len()), window.reverse),
            Self::Positions(range) => set.between(tx, &range, window),
            // Redis leaves the result unspecified when scores differ.
            Self::Members(range) => {
                let mut members = set.by_rank(tx, 0..set.len(), false)?;
                members.retain(|position| range.contains(&LexBound::At(position.member.clone())));
                Ok(window.apply(members))
            }
        }
    }

    fn remove(self, tx: &mut Transaction<'_>, set: &mut Collection) -> Result<()> {
        match self.indexed(set) {
            Self::Ranks(start, stop) => set.remove_ranks(tx, index_range(start, stop, set.len())),
            Self::Positions(range) => set.remove_between(tx, &range, Window::ALL, &|_| true),
            Self::Members(range) => {
                let selects = |member: &Bytes| range.contains(&LexBound::At(member.clone()));
                set.remove_between(tx, &(Position::MIN..Position::MAX), Window::ALL, &selects)
            }
        }
    }

    /// Whether the whole set is selected, as far as its head shows.
    fn covers(&self, set: &Collection) -> bool {
        match self {
            Self::Ranks(start, stop) => index_range(*start, *stop, set.len()).len() == set.len(),
            Self::Positions(range) => set.is_within(range),
            Self::Members(range) => *range == (LexBound::At(Bytes::new())..LexBound::End),
        }
    }
}

struct Query {
    selection: Selection,
    window: Window,
    with_scores: bool,
}

impl Query {
    /// Parses bounds and options. `by` and `reverse` are options unless the command's name fixes them.
    fn parse(mut args: Args<'_>, mut by: Option<By>, mut reverse: Option<bool>, store: bool) -> Result<Self> {
        const LIMIT_BY_RANK: &str =
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
        const SCORES_BY_LEX: &str = "ERR syntax error, WITHSCORES not supported in combination with BYLEX";
        let (first, second) = (args.bytes()?, args.bytes()?);
        let (mut offset, mut limit, mut with_scores) = (0, -1, false);
        while args.more() {
            if !store && args.flag("withscores") {
                with_scores = true;
            } else if args.option("limit", 2) {
                (offset, limit) = (args.integer()?, args.integer()?);
            } else if reverse.is_none() && args.flag("rev") {
                reverse = Some(true);
            } else {
                ensure(by.is_none(), Error::SYNTAX)?;
                by = Some(args.choice(&[("byscore", By::Score), ("bylex", By::Lex)])?);
            }
        }
        let (by, reverse) = (by.unwrap_or(By::Rank), reverse.unwrap_or(false));
        ensure(limit == -1 || by != By::Rank, Error::new(LIMIT_BY_RANK))?;
        ensure(!with_scores || by != By::Lex, Error::new(SCORES_BY_LEX))?;
        let (min, max) = if reverse && by != By::Rank { (second, first) } else { (first, second) };
        let [skip, take] = [offset, limit].map(|number| usize::try_from(number).unwrap_or(usize::MAX));
        Ok(Self { selection: Selection::parse(by, min, max)?, window: Window { reverse, skip, take }, with_scores })
    }
}

fn range(tx: &mut Transaction<'_>, mut args: Args<'_>, by: Option<By>, reverse: Option<bool>) -> Result<Reply> {
    let (key, query) = (args.bytes()?, Query::parse(args, by, reverse, false)?);
    let set = Collection::open(tx, key, SortedSet)?;
    Ok(members_reply(query.selection.read(tx, &set, query.window)?, query.with_scores))
}

fn zrangestore(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (destination, key, query) = (args.bytes()?, args.bytes()?, Query::parse(args, None, None, true)?);
    let set = Collection::open(tx, key, SortedSet)?;
    let members = query.selection.read(tx, &set, query.window)?;
    store_members(tx, destination, members)
}

fn count(tx: &mut Transaction<'_>, mut args: Args<'_>, by: By) -> Result<Reply> {
    let (key, selection) = (args.bytes()?, Selection::parse(by, args.bytes()?, args.bytes()?)?);
    let set = Collection::open(tx, key, SortedSet)?;
    Ok(Reply::count(match selection.indexed(&set) {
        Selection::Positions(range) => set.count(tx, &range)?,
        other => other.read(tx, &set, Window::ALL)?.len(),
    }))
}

fn remove(tx: &mut Transaction<'_>, mut args: Args<'_>, by: By) -> Result<Reply> {
    let (key, selection) = (args.bytes()?, Selection::parse(by, args.bytes()?, args.bytes()?)?);
    let mut set = Collection::open(tx, key, SortedSet)?;
    let before = set.len();
    if selection.covers(&set) {
        set.clear();
    } else if tx.is_v3() {
        selection.remove(tx, &mut set)?;
    } else {
        let members = selection.read(tx, &set, Window::ALL)?;
        set.remove_positions(tx, &members)?;
    }
    let removed = before - set.len();
    set.save(tx)?;
    Ok(Reply::count(removed))
}
