//! Which keys are the coldest: those with the fewest reads, and among them the oldest. Pure.

use std::collections::VecDeque;

use thermocline_engine::{KeyRange, ReadCounts};

/// Records from before the oldest mark are equally old.
const MAX_MARKS: usize = 64;
/// Victims come from this share of the unread bytes. A smaller one would compact more ranges for the same space.
const UNREAD_SHARE: f64 = 1.0 / 3.0;
/// They come from at least this share of all bytes, read or not.
const LEAST_SHARE: f64 = 1.0 / 12.0;
/// With a smaller share of unread bytes, new keys would leave before their first read.
const CROWDED_BELOW: f64 = 1.0 / 6.0;

/// A lower rank is evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) reads: u8,
    /// The number of the first mark after the key's last write.
    pub(super) mark: u64,
}

impl Rank {
    /// The highest rank with so many reads.
    pub(super) const fn newest(reads: u8) -> Self {
        Self { reads, mark: u64::MAX }
    }

    /// This cutoff, and the wider ones to try while too few keys are found.
    pub(super) fn widening(self) -> impl Iterator<Item = Self> {
        let wider = [0, 1, 3, ReadCounts::MAX].into_iter().map(Self::newest);
        std::iter::once(self).chain(wider.filter(move |rank| *rank > self))
    }
}

/// The ascending ranges of a node's shards, each with its latest version.
pub(super) type Mark = Vec<(KeyRange, u64)>;

/// Makes the versions of different shards comparable. A key's versions only grow, also across splits and merges.
#[derive(Debug, Default)]
pub(super) struct Ages {
    marks: VecDeque<Mark>,
    /// The number of the oldest mark.
    first: u64,
}

impl Ages {
    pub(super) fn push(&mut self, mark: Mark) {
        if self.marks.len() == MAX_MARKS {
            self.marks.pop_front();
            self.first += 1;
        }
        self.marks.push_back(mark);
    }

    /// A replica's records are no older than its arrival, which leaves the node time to learn which of them are read.
    pub(super) fn mark_of(&self, key: &[u8], version: u64) -> u64 {
        let covers = |mark: &Mark| {
            let started = &mark[..mark.partition_point(|(range, _)| range.start() <= key)];
            started.last().is_some_and(|(range, latest)| range.contains(key) && version <= *latest)
        };
        self.first + self.marks.partition_point(|mark| !covers(mark)) as u64
    }
}

/// The ranks of some keys, each with the bytes that it represents.
pub(super) struct Sample(pub(super) Vec<(Rank, f64)>);

impl Sample {
    /// The highest rank to evict.
    pub(super) fn cutoff(mut self) -> Rank {
        let (unread, all) = self.bytes();
        let mut left = (unread * UNREAD_SHARE).max(all * LEAST_SHARE);
        self.0.sort_by_key(|(rank, _)| *rank);
        let last = self.0.iter().find(|(_, bytes)| {
            left -= bytes;
            left <= 0.0
        });
        last.map_or(const { Rank::newest(0) }, |(rank, _)| *rank)
    }

    /// Whether so many keys count as read that the counts should age.
    pub(super) fn is_crowded(&self) -> bool {
        let (unread, all) = self.bytes();
        unread < all * CROWDED_BELOW
    }

    /// The unread bytes, and all.
    fn bytes(&self) -> (f64, f64) {
        let up_to = |reads: u8| self.0.iter().filter(|(rank, _)| rank.reads <= reads).map(|(_, bytes)| bytes).sum();
        (up_to(0), up_to(u8::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(keys: &[(u8, u64, f64)]) -> Sample {
        Sample(keys.iter().map(|&(reads, mark, bytes)| (Rank { reads, mark }, bytes)).collect())
    }

    #[test]
    fn the_oldest_unread_keys_go_before_older_ones_that_are_read() {
        let mixed = sample(&[(0, 9, 10.0), (1, 0, 60.0), (0, 5, 8.0), (0, 7, 14.0), (0, 6, 8.0)]);
        assert!(!mixed.is_crowded());
        assert_eq!(mixed.cutoff(), Rank { reads: 0, mark: 6 });
        assert_eq!(sample(&[]).cutoff(), Rank::newest(0));
    }

    #[test]
    fn without_unread_keys_the_least_read_ones_go() {
        let crowded = sample(&[(9, 0, 80.0), (2, 4, 9.0), (2, 3, 9.0), (0, 8, 2.0)]);
        assert!(crowded.is_crowded());
        let widening: Vec<_> = crowded.cutoff().widening().collect();
        assert_eq!(widening, [Rank { reads: 2, mark: 3 }, Rank::newest(3), Rank::newest(ReadCounts::MAX)]);
    }

    #[test]
    fn ages_compare_across_shards_splits_and_arrivals() {
        let shard = |start: &str, end: &str, version: u64| (KeyRange::new(start, end).unwrap(), version);
        let mut ages = Ages::default();
        ages.push(vec![shard("a", "m", 100), shard("m", "t", 5)]);
        ages.push(vec![shard("a", "f", 200), shard("f", "m", 900), shard("m", "t", 10)]);
        ages.push(vec![shard("a", "f", 300), shard("f", "m", 950), shard("m", "t", 10), shard("t", "", 70)]);
        let records = [("g", 90), ("n", 9), ("g", 800), ("b", 250), ("z", 1), ("n", 11)];
        assert_eq!(records.map(|(key, version)| ages.mark_of(key.as_bytes(), version)), [0, 1, 1, 2, 2, 3]);
        (0..MAX_MARKS).for_each(|_| ages.push(vec![shard("", "", 1000)]));
        assert_eq!((ages.marks.len(), ages.mark_of(b"g", 90)), (MAX_MARKS, 3));
    }
}
