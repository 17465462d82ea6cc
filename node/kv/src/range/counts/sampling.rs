//! Estimates the live records of a range by stratified sampling. Pure, apart from its [`Source`].
//!
//! The range is divided into *strata* at the midpoints of its keys, which separates prefixes with different record sizes. In each, a few
//! *pieces* are drawn in proportion to their stored bytes, counted exactly, and weighted by the inverse of their probability.
//! Superseded, deleted and promoted records take bytes but are not counted, so they add variance and no bias. If the pieces
//! disagree, the estimate is repeated with more strata.

use bytes::Bytes;
use thermocline_engine::{EngineError, KeyRange};
use thermocline_proto::replica::v1::RecordCount;

/// A range up to this size is counted exactly. A sample would read as much.
const EXACT_BYTES: u64 = 8 << 20;
/// The largest piece. Sizes err by a block, which is 64 KiB on a hard disk.
const PIECE_BYTES: u64 = 384 << 10;
const PIECES_PER_STRATUM: u32 = 3;
/// In each round, a stratum has at most one part in so many of the bytes.
const ROUNDS: [u64; 3] = [8, 32, 128];
/// The relative standard error that needs no further round.
const TOLERANCE: f64 = 0.03;
/// Each step of a search settles one bit of a key. A search in a single large record would never end.
const SEARCH_STEPS: usize = 1024;
const MAX_HALVINGS: usize = 64;
const MAX_PARTS: usize = 256;
/// Multiples of the golden ratio spread evenly over the unit interval, and fall in step with no period of the data.
const GOLDEN_RATIO: f64 = 0.618_033_988_749_895;

type Result<T> = std::result::Result<T, EngineError>;

/// Stored records.
pub(super) trait Source {
    /// The approximate bytes of a range, dead records included.
    fn stored_bytes(&self, range: &KeyRange) -> Result<u64>;

    /// The first or the last stored key of a range.
    fn outer_key(&self, range: &KeyRange, last: bool) -> Result<Option<Bytes>>;

    /// Reads a whole range.
    fn count(&self, range: &KeyRange) -> Result<RecordCount>;
}

/// Reads a bounded amount, however large the range is.
pub(super) fn estimate(source: &impl Source, range: &KeyRange) -> Result<RecordCount> {
    if source.stored_bytes(range)? <= EXACT_BYTES {
        return source.count(range);
    }
    let (first, last) = (source.outer_key(range, false)?, source.outer_key(range, true)?);
    let Some(whole) = Part::between(source, first, last)? else { return Ok(RecordCount::default()) };
    let (bytes, mut strata, mut estimate) = (whole.bytes, vec![whole], Estimate::default());
    for parts in ROUNDS {
        // Skewed keys split off many small strata.
        stratify(source, &mut strata, bytes / parts, 4 * parts)?;
        estimate = Estimate::default();
        for (index, stratum) in strata.iter().enumerate() {
            estimate.add_stratum(source, stratum, ((index + 1) as f64 * GOLDEN_RATIO).fract())?;
        }
        if estimate.is_precise() {
            break;
        }
    }
    Ok(estimate.total)
}

/// Divides a range into parts of up to about `max_bytes`, each with its bytes. It reads only the outermost records.
pub(super) fn partition(source: &impl Source, range: &KeyRange, max_bytes: u64) -> Result<Vec<(KeyRange, u64)>> {
    let (first, last) = (source.outer_key(range, false)?, source.outer_key(range, true)?);
    let (mut pending, mut parts) = (Vec::from_iter(Part::between(source, first, last)?), Vec::new());
    while let Some(part) = pending.pop() {
        let is_large = part.bytes > max_bytes && parts.len() + pending.len() < MAX_PARTS;
        match if is_large { part.halves(source)? } else { None } {
            Some(halves) => pending.extend(halves),
            None => parts.push((part.range, part.bytes)),
        }
    }
    Ok(parts)
}

/// Splits the largest stratum until none exceeds `max_bytes`.
fn stratify(source: &impl Source, strata: &mut Vec<Part>, max_bytes: u64, max_splits: u64) -> Result<()> {
    for _ in 0..max_splits {
        let large = strata.iter().enumerate().filter(|(_, part)| part.bytes > max_bytes && !part.is_read_whole());
        let splits = large.filter_map(|(index, part)| Some((part.bytes, index, midpoint(&part.low, &part.high)?)));
        let Some((_, index, middle)) = splits.max() else { break };
        let Part { range, low, high, .. } = strata.swap_remove(index);
        strata.extend(Part::between(source, Some(low), source.outer_key(&range.until_key(&middle), true)?)?);
        strata.extend(Part::between(source, source.outer_key(&range.from_key(&middle), false)?, Some(high))?);
    }
    Ok(())
}

#[derive(Default)]
struct Estimate {
    total: RecordCount,
    is_sampled: bool,
    records_variance: f64,
    keys_variance: f64,
}

impl Estimate {
    /// The pieces are evenly spaced, from an `offset` between 0 and 1.
    fn add_stratum(&mut self, source: &impl Source, stratum: &Part, offset: f64) -> Result<()> {
        if stratum.is_read_whole() {
            add(&mut self.total, &source.count(&stratum.range)?, 1.0);
            return Ok(());
        }
        let (pieces, mut records, mut keys) = (f64::from(PIECES_PER_STRATUM), Vec::new(), Vec::new());
        for index in 0..PIECES_PER_STRATUM {
            let (piece, probability) = stratum.draw(source, (f64::from(index) + offset) / pieces)?;
            let count = source.count(&piece)?;
            add(&mut self.total, &count, 1.0 / probability / pieces);
            records.push(count.records / probability);
            keys.push(count.keys / probability);
        }
        self.is_sampled = true;
        self.records_variance += variance_of_mean(&records);
        self.keys_variance += variance_of_mean(&keys);
        Ok(())
    }

    /// A sample without any key is not precise: it may have missed a few.
    fn is_precise(&self) -> bool {
        !self.is_sampled
            || (self.records_variance.sqrt() < TOLERANCE * self.total.records
                && self.keys_variance.sqrt() < TOLERANCE * self.total.keys)
    }
}

/// A stratum, or a part of one.
#[derive(Clone)]
struct Part {
    range: KeyRange,
    /// Inclusive bounds of its stored keys.
    low: Bytes,
    high: Bytes,
    bytes: u64,
}

impl Part {
    fn new(source: &impl Source, range: KeyRange, low: Bytes, high: Bytes) -> Result<Self> {
        Ok(Self { bytes: source.stored_bytes(&range)?, range, low, high })
    }

    /// `None` if there are no keys. They may have been deleted since the other one was found.
    fn between(source: &impl Source, first: Option<Bytes>, last: Option<Bytes>) -> Result<Option<Self>> {
        let Some((low, high)) = first.zip(last).filter(|(low, high)| low <= high) else { return Ok(None) };
        Self::new(source, KeyRange::single(&low).hull(&KeyRange::single(&high)), low, high).map(Some)
    }

    fn is_read_whole(&self) -> bool {
        self.bytes <= PIECE_BYTES * u64::from(PIECES_PER_STRATUM)
    }

    /// The piece at a `position` between 0 and 1, and the share of all positions that lead to it. It reads no record.
    fn draw(&self, source: &impl Source, mut position: f64) -> Result<(KeyRange, f64)> {
        let (mut part, mut probability) = (self.clone(), 1.0);
        for _ in 0..MAX_HALVINGS {
            let Some([left, right]) = part.halves(source)? else { break };
            let left_share = left.bytes as f64 / (left.bytes + right.bytes) as f64;
            let (half, start, share) =
                if position < left_share { (left, 0.0, left_share) } else { (right, left_share, 1.0 - left_share) };
            (part, position, probability) = (half, (position - start) / share, probability * share);
        }
        Ok((part.range, probability))
    }

    /// Two parts, neither empty nor over twice as large as the other. `None` for a piece.
    fn halves(&self, source: &impl Source) -> Result<Option<[Self; 2]>> {
        if self.bytes <= PIECE_BYTES {
            return Ok(None);
        }
        let (mut low, mut high) = (self.low.clone(), self.high.clone());
        for _ in 0..SEARCH_STEPS {
            let Some(middle) = midpoint(&low, &high) else { break };
            let left = Self::new(source, self.range.until_key(&middle), self.low.clone(), middle.clone())?;
            let right = Self::new(source, self.range.from_key(&middle), middle.clone(), self.high.clone())?;
            if 2 * left.bytes <= right.bytes {
                low = middle;
            } else if 2 * right.bytes <= left.bytes {
                high = middle;
            } else {
                return Ok(Some([left, right]));
            }
        }
        Ok(None)
    }
}

/// The mean of two keys as fractions in base 256, if it lies strictly between them.
fn midpoint(low: &[u8], high: &[u8]) -> Option<Bytes> {
    let digit = |key: &[u8], index: usize| u16::from(key.get(index).copied().unwrap_or(0));
    let (mut middle, mut carry) = (vec![0; low.len().max(high.len()) + 1], 0);
    for (index, byte) in middle.iter_mut().enumerate().rev() {
        [carry, *byte] = (digit(low, index) + digit(high, index) + u16::from(carry)).to_be_bytes();
    }
    for byte in &mut middle {
        (*byte, carry) = ((carry << 7) | (*byte >> 1), *byte & 1);
    }
    middle.pop_if(|last| *last == 0);
    (low < middle.as_slice() && middle.as_slice() < high).then(|| middle.into())
}

fn add(total: &mut RecordCount, count: &RecordCount, weight: f64) {
    total.records += weight * count.records;
    total.bytes += weight * count.bytes;
    total.keys += weight * count.keys;
    total.expiring += weight * count.expiring;
    total.total_expiry_ms += weight * count.total_expiry_ms;
}

fn variance_of_mean(samples: &[f64]) -> f64 {
    let count = samples.len() as f64;
    let mean = samples.iter().sum::<f64>() / count;
    samples.iter().map(|sample| (sample - mean).powi(2)).sum::<f64>() / (count - 1.0) / count
}
