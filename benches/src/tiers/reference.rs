//! The hit ratios of LRU and of Belady's optimum on a trace. Both start empty.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::trace::Trace;

/// Hit ratios in the first and the second half of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Reference {
    /// In records.
    pub capacity: u64,
    pub lru: [f64; 2],
    pub belady: [f64; 2],
}

impl Reference {
    pub fn of(trace: &Trace, capacity: u64) -> Self {
        let reads = trace.reads.len();
        let (mut upcoming, mut ranks) = (vec![0; trace.records as usize], vec![0; reads]);
        // The sooner a record's next read comes, the higher it ranks.
        for (position, record) in trace.reads.iter().enumerate().rev() {
            ranks[position] = std::mem::replace(&mut upcoming[*record as usize], reads - position);
        }
        Self { capacity, lru: hit_ratios(trace, capacity, 0..reads), belady: hit_ratios(trace, capacity, ranks) }
    }
}

/// Simulates a cache that ranks a record at each read and evicts the lowest rank, which may be the new record's.
fn hit_ratios(trace: &Trace, capacity: u64, ranks: impl IntoIterator<Item = usize>) -> [f64; 2] {
    let (mut cache, mut latest, mut ranks) = (BTreeSet::new(), vec![0; trace.records as usize], ranks.into_iter());
    <[_; 2]>::from(trace.halves()).map(|half| {
        let mut hits = 0;
        for (&record, rank) in half.iter().zip(&mut ranks) {
            let before = std::mem::replace(&mut latest[record as usize], rank);
            hits += u64::from(cache.remove(&(before, record)));
            cache.insert((rank, record));
            if cache.len() as u64 > capacity {
                cache.pop_first();
            }
        }
        hits as f64 / half.len().max(1) as f64
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loop_over_more_than_the_capacity_defeats_lru_but_not_the_optimum() {
        let trace = Trace { reads: [0, 1, 2, 3].repeat(2), records: 4 };
        assert_eq!(Reference::of(&trace, 3), Reference { capacity: 3, lru: [0.0, 0.0], belady: [0.0, 0.75] });
        assert_eq!(Reference::of(&trace, 4).lru, [0.0, 1.0]);
    }
}
