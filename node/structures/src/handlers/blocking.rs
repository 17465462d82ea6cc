//! Blocking pops. A handler makes one attempt; if that finds nothing, it asks the front end to wait and try again.

#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::lists::End::{self, Left, Right};
use super::shared::MultiPop;
use super::{lists, sorted_sets};
use crate::args::Args;
use crate::command::MovableKeys::CountedAt;
use crate::command::{Command, adds, frees};
use crate::error::{Error, Result, ensure};
use crate::number::parse_double;
use crate::transaction::Transaction;
use crate::{Block, Reply};

pub(super) const LIST_COMMANDS: &[Command] = &[
    adds("blmove", 6, |tx, args| transfer(tx, args, None)).keys_to(2).blocking(),
    frees("blmpop", -5, blmpop).movable(CountedAt(2)).keys_at(0, 0).blocking(),
    frees("blpop", -3, |tx, args| pop(tx, args, lists::pop_one, Left)).keys_at(1, -2).blocking(),
    frees("brpop", -3, |tx, args| pop(tx, args, lists::pop_one, Right)).keys_at(1, -2).blocking(),
    adds("brpoplpush", 4, |tx, args| transfer(tx, args, Some((Right, Left)))).keys_to(2).blocking(),
];

pub(super) const SORTED_SET_COMMANDS: &[Command] = &[
    frees("bzmpop", -5, bzmpop).movable(CountedAt(2)).keys_at(0, 0).blocking(),
    frees("bzpopmax", -3, |tx, args| pop(tx, args, sorted_sets::pop_one, true)).keys_at(1, -2).blocking(),
    frees("bzpopmin", -3, |tx, args| pop(tx, args, sorted_sets::pop_one, false)).keys_at(1, -2).blocking(),
];

fn pop<E>(
    tx: &mut Transaction<'_>,
    args: Args<'_>,
    pop_one: fn(&mut Transaction<'_>, &[Bytes], E) -> Result<Reply>,
    end: E,
) -> Result<Reply> {
    let (timeout, keys) = args.rest.split_last().ok_or(Error::SYNTAX)?;
    attempt(tx, timeout, |tx| pop_one(tx, keys, end))
}

fn blmpop(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (timeout, request) = (args.bytes()?, MultiPop::parse(args, &lists::ENDS)?);
    attempt(tx, timeout, |tx| lists::pop_many(tx, request))
}

fn bzmpop(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (timeout, request) = (args.bytes()?, MultiPop::parse(args, &sorted_sets::ENDS)?);
    attempt(tx, timeout, |tx| sorted_sets::pop_many(tx, request))
}

fn transfer(tx: &mut Transaction<'_>, mut args: Args<'_>, ends: Option<(End, End)>) -> Result<Reply> {
    let (source, destination) = (args.bytes()?, args.bytes()?);
    let (from, to) = match ends {
        Some(ends) => ends,
        None => (args.choice(&lists::ENDS)?, args.choice(&lists::ENDS)?),
    };
    attempt(tx, args.bytes()?, |tx| lists::transfer(tx, source, destination, from, to))
}

fn attempt(
    tx: &mut Transaction<'_>,
    timeout: &[u8],
    pop: impl FnOnce(&mut Transaction<'_>) -> Result<Reply>,
) -> Result<Reply> {
    let timeout_ms = parse_timeout(timeout, tx.now_ms)?;
    let reply = pop(tx)?;
    if matches!(reply, Reply::Null | Reply::NullArray) {
        tx.block(Block { timeout_ms, retry: Vec::new() });
    }
    Ok(reply)
}

/// Converts seconds to milliseconds. It rounds up, because 0 means no timeout.
fn parse_timeout(seconds: &[u8], now_ms: i64) -> Result<u64> {
    const NOT_A_NUMBER: Error = Error::new("ERR timeout is not a float or out of range");
    let hexadecimal = || Some(u64::from_str_radix(str::from_utf8(seconds).ok()?.strip_prefix("0x")?, 16).ok()? as f64);
    let millis = (parse_double(seconds).or_else(hexadecimal).ok_or(NOT_A_NUMBER)? * 1000.0).ceil();
    ensure(millis >= 0.0, Error::new("ERR timeout is negative"))?;
    ensure(millis < (i64::MAX - now_ms) as f64, Error::new("ERR timeout is out of range"))?;
    Ok(millis as u64)
}
