//! The merge of one iterator per tier: in key order, the faster tier wins, tombstones hide.

use std::cmp::Ordering;

use rocksdb::DBRawIteratorWithThreadMode;

use crate::format::attributes::Attributes;
use crate::format::keys;
use crate::format::record::{self, RecordKind, RecordRef};
use crate::guard::Guard;
use crate::quarantine::{LostRange, QuarantineView};
use crate::range::KeyRange;
use crate::storage::MergeError;

pub(super) type RawIterator<'a> = DBRawIteratorWithThreadMode<'a, rocksdb::DB>;

/// Iterators over the tiers, fastest first, positioned on or past the same place.
pub(crate) struct TierMerge<'a> {
    iterators: Vec<RawIterator<'a>>,
    /// One bit for each tier whose iterator has ended without an error.
    exhausted: u32,
    reverse: bool,
    /// Whether the barrier's range may end before the iterators' bounds.
    is_clipped: bool,
    /// The last key passed: says where an unreadable block is.
    near: Vec<u8>,
    barrier: Barrier<'a>,
}

/// Stops a merge at the first lost range on its way.
pub(super) struct Barrier<'a> {
    quarantine: QuarantineView<'a>,
    range: KeyRange,
    generation: usize,
    first: Option<LostRange>,
}

impl<'a> Barrier<'a> {
    pub(super) fn new(quarantine: QuarantineView<'a>, range: &KeyRange, reverse: bool) -> Self {
        let generation = quarantine.generation();
        Self { generation, first: quarantine.first_in(range, reverse), quarantine, range: range.clone() }
    }

    /// Fails if a merge reaches a lost range on its way to a data key, or else to its end.
    fn pass(&mut self, data_key: Option<&[u8]>, reverse: bool) -> Result<(), MergeError> {
        if self.generation != self.quarantine.generation() {
            *self = Self::new(self.quarantine.clone(), &self.range, reverse);
        }
        let Some(lost) = &self.first else { return Ok(()) };
        let is_before = data_key.and_then(keys::decode).is_some_and(|key| {
            if reverse { lost.range.end().is_some_and(|end| end <= key) } else { key < lost.range.start() }
        });
        if is_before { Ok(()) } else { Err(MergeError::Lost(Box::new(lost.clone()))) }
    }
}

/// What the merge stands on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Merged {
    pub(crate) data_key: Vec<u8>,
    pub(crate) kind: RecordKind,
    pub(crate) version: u64,
    pub(crate) attributes: Attributes,
    pub(crate) payload: Vec<u8>,
    pub(crate) tier: usize,
}

impl Merged {
    pub(super) fn copy_of(data_key: &[u8], record: RecordRef<'_>, tier: usize) -> Self {
        let RecordRef { kind, version, attributes, payload } = record;
        Self { data_key: data_key.to_vec(), kind, version, attributes, payload: payload.to_vec(), tier }
    }
}

impl<'a> TierMerge<'a> {
    /// Over iterators whose bounds are set; seeks them to their beginning.
    pub(super) fn new(mut iterators: Vec<RawIterator<'a>>, reverse: bool, barrier: Barrier<'a>) -> Self {
        for iterator in &mut iterators {
            if reverse {
                iterator.seek_to_last();
            } else {
                iterator.seek_to_first();
            }
        }
        Self { reverse, ..Self::unpositioned(iterators, barrier) }
    }

    /// Reads nothing until it is given a range to [`seek`](Self::seek).
    pub(super) const fn unpositioned(iterators: Vec<RawIterator<'a>>, barrier: Barrier<'a>) -> Self {
        Self { iterators, exhausted: 0, reverse: false, is_clipped: false, near: Vec::new(), barrier }
    }

    /// Starts over with a range within the iterators' bounds.
    pub(super) fn seek(&mut self, range: &KeyRange, reverse: bool) {
        let (start, end) = keys::bounds(range);
        for iterator in &mut self.iterators {
            if reverse {
                iterator.seek_for_prev(&end);
                if iterator.key() == Some(&end[..]) {
                    iterator.prev();
                }
            } else {
                iterator.seek(&start);
            }
        }
        (self.exhausted, self.reverse, self.is_clipped) = (0, reverse, true);
        self.near.clear();
        self.barrier = Barrier::new(self.barrier.quarantine.clone(), range, reverse);
    }

    /// A [`seek`](Self::seek) must follow any change.
    pub(super) fn iterator_mut(&mut self, tier: usize) -> &mut RawIterator<'a> {
        &mut self.iterators[tier]
    }

    /// A change takes effect with the next [`seek`](Self::seek).
    pub(super) const fn quarantine_mut(&mut self) -> &mut QuarantineView<'a> {
        &mut self.barrier.quarantine
    }

    /// The next record in order, tombstones included.
    pub(crate) fn next(&mut self, with_payload: bool) -> Result<Option<Merged>, MergeError> {
        self.next_with(|data_key, record, tier| {
            Merged::copy_of(data_key, if with_payload { record } else { RecordRef { payload: &[], ..record } }, tier)
        })
    }

    /// Lends the next record to `take`, with its data key and its tier, and moves past it.
    pub(crate) fn next_with<T>(
        &mut self,
        take: impl FnOnce(&[u8], RecordRef<'_>, usize) -> T,
    ) -> Result<Option<T>, MergeError> {
        let nearest = self.nearest()?;
        let winner = (nearest != 0)
            .then(|| if Guard::FasterWins.on() { nearest.trailing_zeros() } else { nearest.ilog2() } as usize);
        let next = winner.and_then(|tier| Some((tier, self.iterators[tier].item()?)));
        let is_in_range = |data_key| keys::decode(data_key).is_some_and(|key| self.barrier.range.contains(key));
        let next = next.filter(|&(_, (data_key, _))| !self.is_clipped || is_in_range(data_key));
        self.barrier.pass(next.map(|(_, (key, _))| key), self.reverse)?;
        let Some((tier, (key, value))) = next else {
            return Ok(None);
        };
        let record =
            record::decode(value).map_err(|source| MergeError::Record { tier, data_key: key.to_vec(), source })?;
        let taken = take(key, record, tier);
        self.near.clear();
        self.near.extend_from_slice(key);
        self.pass(nearest);
        Ok(Some(taken))
    }

    /// One bit for each tier that stands on the nearest key.
    fn nearest(&mut self) -> Result<u32, MergeError> {
        let (mut tiers, mut best, exhausted) = (0, None::<&[u8]>, self.exhausted);
        for (tier, iterator) in self.iterators.iter().enumerate().filter(|(tier, _)| exhausted & (1 << tier) == 0) {
            let Some(key) = iterator.key() else {
                let status = iterator.status();
                status.map_err(|source| MergeError::Rocks { tier, near: self.near.clone(), source })?;
                self.exhausted |= 1 << tier;
                continue;
            };
            match best.map(|known| if self.reverse { known.cmp(key) } else { key.cmp(known) }) {
                None | Some(Ordering::Less) => (tiers, best) = (1 << tier, Some(key)),
                Some(Ordering::Equal) => tiers |= 1 << tier,
                Some(Ordering::Greater) => {}
            }
        }
        Ok(tiers)
    }

    /// Advances the iterators of these tiers.
    fn pass(&mut self, tiers: u32) {
        for (tier, iterator) in self.iterators.iter_mut().enumerate() {
            if tiers & (1 << tier) != 0 {
                if self.reverse {
                    iterator.prev();
                } else {
                    iterator.next();
                }
            }
        }
    }
}
