//! Access to sorted sets by score and rank, through an index of element records ordered by score and member.

use std::ops::Range;

use bytes::Bytes;

use super::elements::numbered;
use super::members::replace;
use super::{Collection, Item, decode_items, encode_items};
use crate::error::{Error, Result};
use crate::layout::Type;
use crate::transaction::Transaction;
use crate::wire::leading_u64;

pub(super) const TAG: u8 = b's';
/// An index key has at most this much of a member. Longer members are stored whole in a bucket under that key.
pub(super) const PREFIX_BYTES: usize = 1024;
/// The longest subkey of any collection, plus the byte that makes it an exclusive scan bound.
pub(super) const MAX_SUBKEY_BYTES: usize = 9 + PREFIX_BYTES + 1;
const SIGN: u64 = 1 << 63;

/// A double, encoded so that integer order is numeric order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Score(u64);

impl Score {
    /// Stores -0 and NaN as 0: the first must equal 0, and the bits of the second depend on the CPU.
    pub(crate) fn new(value: f64) -> Self {
        let bits = if value == 0.0 || value.is_nan() { 0 } else { value.to_bits() };
        Self(if bits & SIGN == 0 { bits | SIGN } else { !bits })
    }

    pub(crate) fn value(self) -> f64 {
        f64::from_bits(if self.0 & SIGN == 0 { !self.0 } else { self.0 ^ SIGN })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self> {
        leading_u64(bytes).map(Self).ok_or(Error::CORRUPT)
    }

    /// The lowest and the highest encoded score, including this one.
    pub(super) fn widen(self, (lowest, highest): (u64, u64)) -> (u64, u64) {
        (lowest.min(self.0), highest.max(self.0))
    }

    pub(crate) fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }
}

/// A point in the order of a sorted set: a member, or the bound of a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub score: Score,
    pub member: Bytes,
}

impl Position {
    pub(crate) const MIN: Self = Self::before(Score(0));
    pub(crate) const MAX: Self = Self::before(Score(u64::MAX));

    /// The first position with `score`.
    pub(crate) const fn before(score: Score) -> Self {
        Self { score, member: Bytes::new() }
    }

    /// The first position with a higher score.
    pub(crate) const fn after(score: Score) -> Self {
        Self::before(Score(score.0.saturating_add(1)))
    }

    pub(crate) fn into_item(self) -> Item {
        (self.member, self.score.encode())
    }

    /// The value of its index element, if no other member shares that.
    pub(super) fn sole_index_value(&self) -> Bytes {
        let long = (self.member.len() >= PREFIX_BYTES).then(|| (self.member.clone(), Bytes::new()));
        encode_items(Vec::new(), long.as_slice())
    }

    pub(super) fn subkey(&self) -> Vec<u8> {
        [&numbered(TAG, self.score.0), self.member.get(..PREFIX_BYTES).unwrap_or(&self.member)].concat()
    }
}

/// The direction of a range read, and its `LIMIT`.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub reverse: bool,
    pub skip: usize,
    pub take: usize,
}

impl Window {
    pub(crate) const ALL: Self = Self { reverse: false, skip: 0, take: usize::MAX };

    pub(crate) fn apply<T>(self, mut ascending: Vec<T>) -> Vec<T> {
        if self.reverse {
            ascending.reverse();
        }
        ascending.into_iter().skip(self.skip).take(self.take).collect()
    }
}

impl Collection {
    pub(crate) fn score(&self, tx: &mut Transaction<'_>, member: &Bytes) -> Result<Option<Score>> {
        self.get(tx, member)?.map(|score| Score::decode(&score)).transpose()
    }

    /// The score of all members, if they have the same.
    pub(crate) fn common_score(&self) -> Option<Score> {
        match self.inline.split_first() {
            Some((first, rest)) => Score::decode(&first.1).ok().filter(|_| rest.iter().all(|item| item.1 == first.1)),
            None => (self.header.scores.0 == self.header.scores.1).then_some(Score(self.header.scores.0)),
        }
    }

    /// The members in a range of positions.
    pub(crate) fn between(
        &self,
        tx: &mut Transaction<'_>,
        range: &Range<Position>,
        window: Window,
    ) -> Result<Vec<Position>> {
        let mut found = Vec::new();
        self.visit(tx, range, window, |tx, position| {
            // A member is a slice of its index key, which it keeps alive.
            tx.hold(1, self.key.len() + position.member.len())?;
            found.push(position);
            Ok(())
        })?;
        Ok(found)
    }

    /// The number of members in a range of positions.
    pub(crate) fn count(&self, tx: &mut Transaction<'_>, range: &Range<Position>) -> Result<usize> {
        if self.is_within(range) {
            return Ok(self.len());
        }
        let mut count = 0;
        self.visit(tx, range, Window::ALL, |_, _| {
            count += 1;
            Ok(())
        })?;
        Ok(count)
    }

    /// Whether the header alone shows that all members are in `range`.
    pub(crate) fn is_within(&self, range: &Range<Position>) -> bool {
        let extent = self.extent();
        !self.is_inline() && range.start <= extent.start && extent.end <= range.end
    }

    /// The members with the given ranks, counted from the highest score if `reverse`. Reads from the nearer end.
    pub(crate) fn by_rank(
        &self,
        tx: &mut Transaction<'_>,
        ranks: Range<usize>,
        reverse: bool,
    ) -> Result<Vec<Position>> {
        let window = self.rank_window(ranks, reverse);
        tx.check_budget(window.skip + window.take)?;
        let mut found = self.between(tx, &(Position::MIN..Position::MAX), window)?;
        if window.reverse != reverse {
            found.reverse();
        }
        Ok(found)
    }

    /// The window of the whole set that reaches these ranks from the nearer end.
    pub(super) fn rank_window(&self, ranks: Range<usize>, reverse: bool) -> Window {
        let beyond = self.len().saturating_sub(ranks.end);
        Window { reverse: reverse != (beyond < ranks.start), skip: beyond.min(ranks.start), take: ranks.len() }
    }

    /// Removes existing members, given in ascending order. Version 3 has [`remove_between`](Self::remove_between) instead.
    pub(crate) fn remove_positions(&mut self, tx: &mut Transaction<'_>, doomed: &[Position]) -> Result<()> {
        if !self.prefers_rewrite(tx, doomed.len()) {
            return self.remove(tx, doomed.iter().map(|position| &position.member)).map(drop);
        }
        self.scores_stale = (true, true);
        let len = self.len().saturating_sub(doomed.len());
        let stays = |position: &Position| doomed.binary_search(position).is_err();
        self.rewrite(tx, len, self.all_subkeys(), |subkey, value| without(stays, subkey, value))
    }

    fn extent(&self) -> Range<Position> {
        Position::before(Score(self.header.scores.0))..Position::after(Score(self.header.scores.1))
    }

    pub(super) fn visit(
        &self,
        tx: &mut Transaction<'_>,
        range: &Range<Position>,
        window: Window,
        mut emit: impl FnMut(&mut Transaction<'_>, Position) -> Result<()>,
    ) -> Result<()> {
        if window.take == 0 || window.skip >= self.len() {
            return Ok(());
        }
        if self.is_inline() {
            tx.charge(self.len(), 0)?;
            let all = self
                .inline
                .iter()
                .map(|(member, score)| Ok(Position { score: Score::decode(score)?, member: member.clone() }));
            let mut found = all.collect::<Result<Vec<_>>>()?;
            found.retain(|position| range.contains(position));
            found.sort();
            return window.apply(found).into_iter().try_for_each(|position| emit(tx, position));
        }
        let extent = self.extent();
        let start = (&range.start).max(&extent.start).subkey();
        // The bucket at the end bound is included, because some of its members can precede the bound.
        let mut end = (&range.end).min(&extent.end).subkey();
        end.push(0);
        let (wanted, mut seen) = (window.skip..window.skip.saturating_add(window.take), 0);
        self.walk(tx, &start[..]..&end[..], window.reverse, wanted.end, |tx, score, prefix, bucket| {
            for member in indexed_members(prefix, bucket, window.reverse)? {
                let position = Position { score: Score(score), member };
                if range.contains(&position) {
                    if wanted.contains(&seen) {
                        emit(tx, position)?;
                    }
                    seen += 1;
                }
            }
            Ok(seen < wanted.end)
        })
    }

    /// Moves a member in the index from one encoded score to another. Does nothing for hashes and sets.
    pub(super) fn reindex(
        &mut self,
        tx: &mut Transaction<'_>,
        member: &Bytes,
        from: Option<&Bytes>,
        to: Option<&Bytes>,
    ) -> Result<()> {
        if self.of() != Type::SortedSet {
            return Ok(());
        }
        let (lowest, highest) = self.header.scores;
        if let Some(from) = from {
            let score = Score::decode(from)?;
            self.scores_stale.0 |= score.0 == lowest;
            self.scores_stale.1 |= score.0 == highest;
            self.set_indexed(tx, &Position { score, member: member.clone() }, false)?;
        }
        if let Some(to) = to {
            let score = Score::decode(to)?;
            self.header.scores = score.widen((lowest, highest));
            self.set_indexed(tx, &Position { score, member: member.clone() }, true)?;
        }
        Ok(())
    }

    fn set_indexed(&mut self, tx: &mut Transaction<'_>, position: &Position, present: bool) -> Result<()> {
        let (subkey, value) = (position.subkey(), present.then(Bytes::new));
        if position.member.len() < PREFIX_BYTES {
            return self.set_element(tx, &subkey, value);
        }
        let mut bucket = self.get_bucket(tx, &subkey)?;
        replace(&mut bucket, &position.member, value);
        bucket.sort();
        self.set_bucket(tx, &subkey, &bucket)
    }

    /// Sets the header's score bounds to the scores of the first and the last member, if those were removed.
    pub(super) fn narrow_scores(&mut self, tx: &mut Transaction<'_>) -> Result<()> {
        if self.scores_stale == (false, false) || self.is_inline() || self.common_score().is_some() {
            return Ok(());
        }
        // Version 1 reads both ends, and the work that it counts must not change.
        let (low, high) = if tx.is_v2() { self.scores_stale } else { (true, true) };
        let (lowest, highest) = self.header.scores;
        let mut end = |reverse| self.by_rank(tx, 0..1, reverse)?.pop().map(|end| end.score.0).ok_or(Error::CORRUPT);
        self.header.scores = (if low { end(false)? } else { lowest }, if high { end(true)? } else { highest });
        Ok(())
    }
}

/// The value of a bucket or index element with only each member that `stays`. `None` if no member is left.
pub(super) fn without(stays: impl Fn(&Position) -> bool, subkey: &Bytes, value: Bytes) -> Result<Option<Bytes>> {
    let stays = |score, member| stays(&Position { score, member });
    let indexed_score = subkey.strip_prefix(&[TAG]).map(Score::decode).transpose()?;
    if let Some(score) = indexed_score.filter(|_| value.is_empty()) {
        return Ok(stays(score, subkey.slice(1 + size_of::<Score>()..)).then_some(value));
    }
    let mut kept = Vec::new();
    for item in decode_items(value)? {
        if stays(indexed_score.map_or_else(|| Score::decode(&item.1), Ok)?, item.0.clone()) {
            kept.push(item);
        }
    }
    Ok((!kept.is_empty()).then(|| encode_items(Vec::new(), &kept)))
}

/// The members of one index record, in scan order.
pub(super) fn indexed_members(prefix: Bytes, bucket: Bytes, reverse: bool) -> Result<impl Iterator<Item = Bytes>> {
    let short = bucket.is_empty().then_some(prefix);
    let long = Window { reverse, ..Window::ALL }.apply(decode_items(bucket)?);
    Ok(short.into_iter().chain(long.into_iter().map(|(member, _)| member)))
}
