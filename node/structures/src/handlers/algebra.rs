//! Union, intersection and difference of sets and sorted sets.

use std::collections::BTreeMap;

use bytes::Bytes;

use self::Operation::{Difference, Intersection, Union};
use super::sets::set_reply;
use super::sorted_sets::{members_reply, store_members};
use crate::Reply;
use crate::args::Args;
use crate::collection::{Collection, Position, Score, bare};
use crate::command::MovableKeys::CountedAt;
use crate::command::{Command, adds, read};
use crate::error::{Error, Result, ensure};
use crate::layout::Type;
use crate::transaction::Transaction;

pub(super) const SET_COMMANDS: &[Command] = &[
    read("sdiff", -2, |tx, args| combine_sets(tx, args.rest, Difference).map(set_reply)).keys_to(-1),
    adds("sdiffstore", -3, |tx, args| store_sets(tx, args, Difference)).keys_to(-1),
    read("sinter", -2, |tx, args| combine_sets(tx, args.rest, Intersection).map(set_reply)).keys_to(-1),
    read("sintercard", -3, sintercard).movable(CountedAt(1)).differs(LIMIT),
    adds("sinterstore", -3, |tx, args| store_sets(tx, args, Intersection)).keys_to(-1),
    read("sunion", -2, |tx, args| combine_sets(tx, args.rest, Union).map(set_reply)).keys_to(-1),
    adds("sunionstore", -3, |tx, args| store_sets(tx, args, Union)).keys_to(-1),
];

pub(super) const SORTED_SET_COMMANDS: &[Command] = &[
    read("zdiff", -3, |tx, args| combine_sorted(tx, args, Difference, false)).movable(CountedAt(1)),
    adds("zdiffstore", -4, |tx, args| combine_sorted(tx, args, Difference, true)).movable(CountedAt(2)),
    read("zinter", -3, |tx, args| combine_sorted(tx, args, Intersection, false)).movable(CountedAt(1)),
    read("zintercard", -3, zintercard).movable(CountedAt(1)).differs(LIMIT),
    adds("zinterstore", -4, |tx, args| combine_sorted(tx, args, Intersection, true)).movable(CountedAt(2)),
    read("zunion", -3, |tx, args| combine_sorted(tx, args, Union, false)).movable(CountedAt(1)),
    adds("zunionstore", -4, |tx, args| combine_sorted(tx, args, Union, true)).movable(CountedAt(2)),
];

const LIMIT: &str = "`LIMIT` caps the result, but the smallest input is still read whole.";
/// A point read costs about as much as scanning this many records.
const LOOKUP_COST: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

type Scores = BTreeMap<Bytes, f64>;
type Aggregate = fn(f64, f64) -> f64;

const SUM: Aggregate = |a, b| zero_if_nan(a + b);
const AGGREGATES: [(&str, Aggregate); 3] = [("sum", SUM), ("min", f64::min), ("max", f64::max)];

fn zero_if_nan(value: f64) -> f64 {
    if value.is_nan() { 0.0 } else { value }
}

struct Input {
    collection: Collection,
    weight: f64,
}

impl Input {
    fn weighted(&self, score: &[u8]) -> Result<f64> {
        Ok(self.weight * if self.collection.of() == Type::Set { 1.0 } else { Score::decode(score)?.value() })
    }

    fn all(&self, tx: &mut Transaction<'_>) -> Result<Scores> {
        self.collection.items(tx)?.into_iter().map(|(member, score)| Ok((member, self.weighted(&score)?))).collect()
    }

    /// The scores of at least those members that are also in `wanted`.
    fn covering(&self, tx: &mut Transaction<'_>, wanted: &Scores) -> Result<Scores> {
        if self.collection.len() <= wanted.len() * LOOKUP_COST {
            return self.all(tx);
        }
        self.collection.prefetch(tx, wanted.keys())?;
        let mut found = Scores::new();
        for member in wanted.keys() {
            if let Some(score) = self.collection.get(tx, member)? {
                found.insert(member.clone(), self.weighted(&score)?);
            }
        }
        Ok(found)
    }
}

fn open(tx: &mut Transaction<'_>, keys: &[Bytes], of: Type) -> Result<Vec<Input>> {
    keys.iter()
        .map(|key| Ok(Input { collection: Collection::open_any(tx, key, of, &[Type::Set])?, weight: 1.0 }))
        .collect()
}

fn combine(
    tx: &mut Transaction<'_>,
    mut inputs: Vec<Input>,
    operation: Operation,
    aggregate: Aggregate,
) -> Result<Scores> {
    if operation != Difference {
        inputs.sort_by_key(|input| input.collection.len());
    }
    let mut result = Scores::new();
    for (index, input) in inputs.iter().enumerate() {
        if index == 0 || operation == Union {
            for (member, score) in input.all(tx)? {
                let score = zero_if_nan(score);
                result.entry(member).and_modify(|total| *total = aggregate(*total, score)).or_insert(score);
            }
        } else if operation == Intersection {
            let other = input.covering(tx, &result)?;
            result.retain(|member, total| other.get(member).map(|score| *total = aggregate(*total, *score)).is_some());
        } else {
            for member in input.covering(tx, &result)?.keys() {
                result.remove(member);
            }
        }
    }
    Ok(result)
}

fn combine_sets(tx: &mut Transaction<'_>, keys: &[Bytes], operation: Operation) -> Result<Vec<Bytes>> {
    let inputs = open(tx, keys, Type::Set)?;
    Ok(combine(tx, inputs, operation, SUM)?.into_keys().collect())
}

fn store_sets(tx: &mut Transaction<'_>, mut args: Args<'_>, operation: Operation) -> Result<Reply> {
    let destination = args.bytes()?;
    let items = combine_sets(tx, args.rest, operation)?.into_iter().map(bare).collect();
    Collection::store(tx, destination, Type::Set, items, 0).map(Reply::count)
}

fn parse_limit(mut args: Args<'_>) -> Result<usize> {
    let mut limit = 0;
    while args.flag("limit") {
        limit = args.at_least(0, Error::NEGATIVE_LIMIT)?;
    }
    args.end()?;
    Ok(if limit == 0 { usize::MAX } else { limit })
}

fn sintercard(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let count = args.at_least(1, Error::NUMKEYS)?;
    let keys =
        args.several(count).map_err(|_| Error::new("ERR Number of keys can't be greater than number of args"))?;
    let limit = parse_limit(args)?;
    Ok(Reply::count(combine_sets(tx, keys, Intersection)?.len().min(limit)))
}

fn open_counted(tx: &mut Transaction<'_>, args: &mut Args<'_>) -> Result<Vec<Input>> {
    match usize::try_from(args.integer()?) {
        Ok(count @ 1..) => open(tx, args.several(count)?, Type::SortedSet),
        _ => Err(format!("ERR at least 1 input key is needed for '{}' command", args.command).into()),
    }
}

fn zintercard(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (inputs, limit) = (open_counted(tx, &mut args)?, parse_limit(args)?);
    Ok(Reply::count(combine(tx, inputs, Intersection, SUM)?.len().min(limit)))
}

fn combine_sorted(tx: &mut Transaction<'_>, mut args: Args<'_>, operation: Operation, store: bool) -> Result<Reply> {
    let destination = store.then(|| args.bytes()).transpose()?;
    let mut inputs = open_counted(tx, &mut args)?;
    let (mut aggregate, mut with_scores) = (SUM, false);
    while args.more() {
        if operation != Difference && args.option("weights", inputs.len()) {
            for input in &mut inputs {
                input.weight = args.double().map_err(|_| Error::new("ERR weight value is not a float"))?;
            }
        } else if operation != Difference && args.flag("aggregate") {
            aggregate = args.choice(&AGGREGATES)?;
        } else {
            ensure(!store && args.flag("withscores"), Error::SYNTAX)?;
            with_scores = true;
        }
    }
    let result = combine(tx, inputs, operation, aggregate)?.into_iter();
    let mut members: Vec<_> = result.map(|(member, score)| Position { score: Score::new(score), member }).collect();
    members.sort();
    match destination {
        Some(key) => store_members(tx, key, members),
        None => Ok(members_reply(members, with_scores)),
    }
}
