//! Divides a restore into lanes, and tracks what they have loaded. Pure. All keys are those of the source.
//!
//! A *lane* loads one range in key order. It starts where a shard can split or where an earlier lane stopped, so a collection's head
//! always arrives before its elements, which a node would otherwise reclaim.

use std::ops::Range;

use bytes::Bytes;
use thermocline_proto::v1::RestoredRange;
use thermocline_structures::split_point;

use crate::ranges::{self, RangeSet};

/// A node admits four loads or exports at a time.
pub(super) const LANES_PER_NODE: usize = 3;
/// Nodes pass a restore's state on with every greeting. A range that is left out is loaded again, which changes nothing.
const CHECKPOINT_KEY_BYTES: usize = 16 << 10;
/// Each started shard takes a range in the checkpoint. With more shards than this, one is too small to unbalance the nodes.
const MAX_ROTATED_SHARDS: usize = 64;

/// The first key of each shard, ascending, and the node that gets its loads.
#[derive(Default)]
pub(super) struct Shards(Vec<(Bytes, u64)>);

impl Shards {
    pub(super) fn new(mut starts: Vec<(Bytes, u64)>) -> Self {
        for (start, _) in &mut starts {
            *start = Bytes::copy_from_slice(split_point(start));
        }
        starts.sort();
        starts.dedup_by(|right, left| left.0 == right.0);
        Self(starts)
    }

    /// The node for a key, or 0, and the later shards.
    fn locate(&self, key: &Bytes) -> (u64, &[(Bytes, u64)]) {
        let (earlier, later) = self.0.split_at(self.0.partition_point(|(start, _)| start <= key));
        (earlier.last().map_or(0, |(_, node)| *node), later)
    }
}

pub(super) struct Lanes {
    selected: RangeSet,
    /// The range that has waited longest is first.
    unclaimed: Vec<Range<Bytes>>,
    /// The rest of each running lane.
    running: Vec<Range<Bytes>>,
}

impl Lanes {
    /// The keys before `start` and those in `loaded` need no lane.
    pub(super) fn new(selected: RangeSet, start: Bytes, loaded: &[RestoredRange]) -> Self {
        let mut unclaimed = selected.clone();
        unclaimed.remove(&(Bytes::new()..start));
        for range in loaded {
            unclaimed.remove(&(range.start.clone()..range.end.clone()));
        }
        Self { selected, unclaimed: unclaimed.iter().collect(), running: Vec::new() }
    }

    /// Starts a lane in the next shard of the least busy node, unless `limit` lanes are running.
    pub(super) fn claim(&mut self, shards: &Shards, limit: usize) -> Option<Range<Bytes>> {
        if self.running.len() >= limit {
            return None;
        }
        let busy: Vec<u64> = self.running.iter().map(|rest| shards.locate(&rest.start).0).collect();
        let (mut best, mut fewest) = (None, LANES_PER_NODE);
        for (index, mut rest) in self.unclaimed.iter().cloned().enumerate() {
            while !rest.is_empty() && fewest > 0 {
                let (node, later) = shards.locate(&rest.start);
                let end = later.first().map_or(&rest.end, |(next, _)| next.min(&rest.end)).clone();
                let lanes = busy.iter().filter(|other| **other == node).count();
                if lanes < fewest {
                    (best, fewest) = (Some((index, rest.start.clone()..end.clone())), lanes);
                }
                rest.start = end;
            }
        }
        let (index, range) = best?;
        let Range { start, end } = self.unclaimed[index].clone();
        let others = [start..range.start.clone(), range.end.clone()..end];
        self.unclaimed.splice(index..=index, others.into_iter().filter(|other| !other.is_empty()));
        self.running.push(range.clone());
        Some(range)
    }

    /// Ends the running lanes if other shards wait for a turn, and returns whether it did.
    /// Otherwise some nodes fill first, and the planner moves their shards away.
    pub(super) fn rotate(&mut self, shards: &Shards) -> bool {
        let rotates = shards.0.len() <= MAX_ROTATED_SHARDS && !self.unclaimed.is_empty();
        if rotates {
            self.unclaimed.append(&mut self.running);
        }
        rotates
    }

    /// The lane with this end has only `rest` left.
    pub(super) fn advance(&mut self, rest: &Range<Bytes>) {
        self.running.retain(|lane| lane.end != rest.end);
        self.running.extend((!rest.is_empty()).then(|| rest.clone()));
    }

    pub(super) fn is_finished(&self) -> bool {
        self.unloaded().next().is_none()
    }

    /// All selected keys before this one are loaded.
    pub(super) fn frontier(&self) -> Bytes {
        self.unloaded().map(|range| range.start).fold(ranges::all().end, Ord::min)
    }

    pub(super) fn loaded(&self) -> RangeSet {
        let mut loaded = self.selected.clone();
        self.unloaded().for_each(|range| loaded.remove(&range));
        loaded
    }

    /// As many of the loaded ranges as a restore's state takes.
    pub(super) fn checkpoint(&self) -> Vec<RestoredRange> {
        let (loaded, mut bytes) = (self.loaded(), 0);
        let fitting = loaded.iter().take_while(|range| {
            bytes += range.start.len() + range.end.len();
            bytes <= CHECKPOINT_KEY_BYTES
        });
        fitting.map(|Range { start, end }| RestoredRange { start, end }).collect()
    }

    fn unloaded(&self) -> impl Iterator<Item = Range<Bytes>> {
        self.unclaimed.iter().chain(&self.running).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(start: &'static str, end: &'static str) -> Range<Bytes> {
        Bytes::from(start)..Bytes::from(end)
    }

    fn resumed(start: &'static str, loaded: &[RestoredRange]) -> Lanes {
        Lanes::new(std::iter::once(range("a", "z")).collect(), start.into(), loaded)
    }

    fn shards() -> Shards {
        let starts = [("", 1), ("b", 1), ("c", 1), ("d", 1), ("e", 2), ("f", 3)];
        Shards::new(starts.into_iter().map(|(start, node)| (Bytes::from(start), node)).collect())
    }

    fn claim_all(lanes: &mut Lanes, shards: &Shards, limit: usize) -> Vec<Range<Bytes>> {
        std::iter::from_fn(|| lanes.claim(shards, limit)).collect()
    }

    #[test]
    fn every_node_gets_a_lane_before_any_gets_more_and_none_gets_too_many() {
        let mut lanes = resumed("", &[]);
        assert_eq!(claim_all(&mut lanes, &shards(), 3), [range("a", "b"), range("e", "f"), range("f", "z")]);
        assert_eq!(claim_all(&mut lanes, &shards(), 9), [range("b", "c"), range("c", "d")]);
        lanes.advance(&range("c", "c"));
        assert_eq!(lanes.claim(&shards(), 9), Some(range("d", "e")));
        for end in ["b", "d", "e", "f", "z"] {
            assert!(!lanes.is_finished());
            lanes.advance(&range(end, end));
        }
        assert!(lanes.is_finished());
    }

    #[test]
    fn a_restore_resumes_in_each_lane_or_else_at_the_first_gap() {
        let mut lanes = resumed("", &[]);
        claim_all(&mut lanes, &shards(), 3);
        for rest in [range("aa", "b"), range("f", "f"), range("m", "z")] {
            lanes.advance(&rest);
        }
        let rest = claim_all(&mut resumed("", &lanes.checkpoint()), &Shards::default(), 9);
        assert_eq!(rest, [range("aa", "e"), range("m", "z")]);
        assert_eq!(lanes.frontier(), "aa");
        assert_eq!(resumed("aa", &[]).claim(&Shards::default(), 9), Some(range("aa", "z")));
    }

    #[test]
    fn shards_take_equal_turns_and_continue_where_they_stopped() {
        let shards = Shards::new(["", "b", "c"].map(|start| (Bytes::from(start), 1)).into());
        let mut lanes = resumed("", &[]);
        assert_eq!(claim_all(&mut lanes, &shards, 2), [range("a", "b"), range("b", "c")]);
        lanes.advance(&range("bb", "c"));
        assert!(lanes.rotate(&shards));
        assert_eq!(lanes.loaded().iter().collect::<Vec<_>>(), [range("b", "bb")]);
        assert_eq!(claim_all(&mut lanes, &shards, 2), [range("c", "z"), range("a", "b")]);
        assert!(lanes.rotate(&shards));
        assert_eq!(claim_all(&mut lanes, &shards, 3), [range("bb", "c"), range("c", "z"), range("a", "b")]);
        assert!(!lanes.rotate(&shards));
    }

    #[test]
    fn a_collection_stays_in_one_lane() {
        let element = [&thermocline_structures::elements_start(b"list")[..], &[7]].concat();
        let shards = Shards::new(vec![(element.into(), 1)]);
        assert_eq!(claim_all(&mut resumed("", &[]), &shards, 9), [range("a", "list"), range("list", "z")]);
    }

    #[test]
    fn a_checkpoint_of_long_keys_keeps_only_the_leading_ranges() {
        let key = |byte: u8| Bytes::from(vec![byte; CHECKPOINT_KEY_BYTES / 4]);
        let loaded = b"bdf".map(|byte| RestoredRange { start: key(byte), end: key(byte + 1) });
        assert!(resumed("", &loaded).checkpoint() == loaded[..2]);
    }
}
