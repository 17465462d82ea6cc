//! `BITOP`. A large result is computed window by window, and only where an operand has chunks.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::Reply;
use crate::args::Args;
use crate::error::{Error, Result, ensure};
use crate::string::chunk::{CHUNK_BYTES, ZEROS, paste, pieces};
use crate::string::{StringValue, Writer, bitmap_entry};
use crate::transaction::Transaction;

const WINDOW_BYTES: usize = 4 << 20;

/// Decoded chunks by index. The missing ones are all zeros.
type Chunks = BTreeMap<usize, Vec<u8>>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    And,
    Or,
    Xor,
    Not,
}

impl Operator {
    /// A shorter `operand` is padded with zeros.
    fn apply(self, result: &mut [u8], operand: &[u8]) {
        let (shared, rest) = result.split_at_mut(operand.len().min(result.len()));
        let pairs = shared.iter_mut().zip(operand);
        match self {
            Self::And => pairs.for_each(|(left, right)| *left &= right),
            Self::Or => pairs.for_each(|(left, right)| *left |= right),
            Self::Xor => pairs.for_each(|(left, right)| *left ^= right),
            Self::Not => pairs.for_each(|(left, right)| *left = !right),
        }
        match self {
            Self::And => rest.fill(0),
            Self::Not => rest.fill(u8::MAX),
            Self::Or | Self::Xor => {}
        }
    }

    /// The byte that the first operand is applied to.
    const fn identity(self) -> u8 {
        if matches!(self, Self::And) { u8::MAX } else { 0 }
    }
}

pub(super) fn run(tx: &mut Transaction<'_>, mut args: Args<'_>) -> Result<Reply> {
    use Operator::{And, Not, Or, Xor};
    let operator = args.choice(&[("and", And), ("or", Or), ("xor", Xor), ("not", Not)])?;
    let destination = args.bytes()?;
    ensure(
        operator != Not || args.rest.len() == 1,
        Error::new("ERR BITOP NOT must be called with a single source key."),
    )?;
    let mut result = Vec::new();
    for (at, key) in args.rest.iter().enumerate() {
        let operand = tx.transient(|tx| {
            let operand = StringValue::open(tx, key)?;
            (!operand.is_large()).then(|| operand.read_all(tx)).transpose()
        })?;
        let Some(operand) = operand else { return store_large(tx, operator, destination, args.rest).map(Reply::count) };
        result.resize(result.len().max(operand.len()), if at == 0 { operator.identity() } else { 0 });
        tx.charge(0, result.len() - operand.len())?;
        operator.apply(&mut result, &operand);
    }
    let len = result.len();
    if len > 0 {
        tx.put(destination, bitmap_entry(tx, result, 0))?;
    } else if tx.metadata(destination)?.is_some() {
        tx.delete(destination)?;
    }
    Ok(Reply::count(len))
}

/// Returns the length of the result.
fn store_large(tx: &mut Transaction<'_>, operator: Operator, destination: &Bytes, keys: &[Bytes]) -> Result<usize> {
    let length = |key| tx.transient(|tx| StringValue::open(tx, key).map(|operand| operand.len()));
    let lengths: Vec<usize> = keys.iter().map(length).collect::<Result<_>>()?;
    let len = lengths.iter().copied().max().unwrap_or(0);
    let end = if operator == Operator::And { lengths.iter().copied().min().unwrap_or(0) } else { len };
    let (mut result, stored) = (Writer::new(tx, destination, len)?, tx.stored(destination));
    let head = tx.bulk(&stored, |tx| {
        for start in (0..end).step_by(WINDOW_BYTES) {
            let operands = keys.iter().zip(&lengths).filter(|(_, len)| **len > start).map(|(key, _)| key);
            for (index, chunk) in combine(tx, operator, operands, start..end.min(start + WINDOW_BYTES))? {
                let offset = index * CHUNK_BYTES;
                result.push(tx, (offset, chunk.get(..end - offset).unwrap_or(&chunk)))?;
            }
        }
        result.finish(tx)
    })?;
    tx.put(destination, head.entry(0))?;
    Ok(len)
}

fn combine<'a>(
    tx: &mut Transaction<'_>,
    operator: Operator,
    keys: impl Iterator<Item = &'a Bytes>,
    window: Range<usize>,
) -> Result<Chunks> {
    let mut result = Chunks::new();
    if operator == Operator::Not {
        let indexes = window.start / CHUNK_BYTES..window.end.div_ceil(CHUNK_BYTES);
        result.extend(indexes.map(|index| (index, vec![u8::MAX; CHUNK_BYTES])));
    }
    for (at, key) in keys.enumerate() {
        let mut operand = tx.transient(|tx| chunks_of(tx, key, window.clone()))?;
        tx.charge(0, operand.len() * CHUNK_BYTES)?;
        if operator == Operator::And && at > 0 {
            result.retain(|index, _| operand.contains_key(index));
            operand.retain(|index, _| result.contains_key(index));
        }
        for (index, chunk) in operand {
            operator.apply(result.entry(index).or_insert_with(|| vec![operator.identity(); CHUNK_BYTES]), &chunk);
        }
    }
    Ok(result)
}

fn chunks_of(tx: &mut Transaction<'_>, key: &Bytes, window: Range<usize>) -> Result<Chunks> {
    let mut chunks = Chunks::new();
    StringValue::open(tx, key)?.visit(tx, window, |_, extent| {
        pieces(extent).for_each(|(index, piece)| paste(chunks.entry(index).or_insert_with(|| ZEROS.to_vec()), piece));
        Ok(true)
    })?;
    Ok(chunks)
}
