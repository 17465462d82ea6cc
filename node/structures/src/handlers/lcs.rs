//! `LCS`: the longest common subsequence of two strings.

use bytes::Bytes;

use super::strings::value_of;
use crate::Reply;
use crate::args::Args;
use crate::command::{Command, read};
use crate::error::{Error, Result, ensure};
use crate::string::is_string;
use crate::transaction::Transaction;

pub(super) const COMMANDS: &[Command] =
    &[read("lcs", -3, lcs).keys_to(2).differs("The product of the two lengths is limited to about 32 million.")];

const CELLS_PER_STEP: usize = 16;

fn lcs(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (a, b) = (string(tx, args.bytes()?)?, string(tx, args.bytes()?)?);
    let (mut indexes, mut length, mut with_lengths, mut min_length) = (false, false, false, 0);
    while args.more() {
        if args.flag("idx") {
            indexes = true;
        } else if args.flag("len") {
            length = true;
        } else if args.flag("minmatchlen") {
            min_length = args.integer()?;
        } else {
            with_lengths = args.choice(&[("withmatchlen", true)])?;
        }
    }
    ensure(!(indexes && length), Error::new("ERR If you want both the length and indexes, please just use IDX."))?;
    let steps = (a.len() + 1).saturating_mul(b.len() + 1) / CELLS_PER_STEP;
    tx.check_budget(steps)?;
    tx.hold(0, (a.len() + size_of::<u32>()) * b.len())?;
    tx.charge(steps, 0)?;

    let pairs = align(&a, &b);
    if length {
        return Ok(Reply::count(pairs.len()));
    }
    if !indexes {
        return Ok(Reply::Bulk(pairs.iter().rev().filter_map(|(i, _)| a.get(*i).copied()).collect()));
    }
    let runs = pairs.chunk_by(|later, earlier| *later == (earlier.0 + 1, earlier.1 + 1));
    let matches = runs.filter(|run| run.len() as i64 >= min_length).filter_map(|run| run_reply(run, with_lengths));
    Ok(Reply::Map(vec![
        (Reply::bulk("matches"), Reply::Array(matches.collect())),
        (Reply::bulk("len"), Reply::count(pairs.len())),
    ]))
}

fn string(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Bytes> {
    let Some(entry) = tx.get(key)? else { return Ok(Bytes::new()) };
    ensure(is_string(&entry), Error::new("ERR The specified keys must contain string values"))?;
    value_of(tx, key, entry)
}

fn run_reply(run: &[(usize, usize)], with_length: bool) -> Option<Reply> {
    let (start, end) = (run.last()?, run.first()?);
    let span = |start, end| Reply::Array(vec![Reply::count(start), Reply::count(end)]);
    let mut parts = vec![span(start.0, end.0), span(start.1, end.1)];
    parts.extend(with_length.then(|| Reply::count(run.len())));
    Some(Reply::Array(parts))
}

/// The index pairs of the subsequence, last first. Ties are broken as in Redis.
fn align(a: &[u8], b: &[u8]) -> Vec<(usize, usize)> {
    // One row of lengths suffices; the way back needs only the direction taken at each cell.
    let mut lengths = vec![0u32; b.len()];
    let mut skips_a = Vec::with_capacity(a.len() * b.len());
    for x in a {
        let (mut diagonal, mut left) = (0, 0);
        for (y, above) in b.iter().zip(&mut lengths) {
            skips_a.push(*above > left);
            left = if x == y { diagonal + 1 } else { left.max(*above) };
            diagonal = std::mem::replace(above, left);
        }
    }
    let (mut i, mut j, mut pairs) = (a.len(), b.len(), Vec::new());
    while i > 0 && j > 0 {
        if a.get(i - 1) == b.get(j - 1) {
            (i, j) = (i - 1, j - 1);
            pairs.push((i, j));
        } else if skips_a.get((i - 1) * b.len() + j - 1) == Some(&true) {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    pairs
}
