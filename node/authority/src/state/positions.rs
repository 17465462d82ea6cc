//! How far each key range has been shipped. Pure.
//!
//! Positions only grow, and a shipment names the position that it continues. A replayed or reordered shipment has no effect.

use bytes::Bytes;
use thermocline_authority_client::{Position, Shipment};

/// Sorted, disjoint ranges. Neighbors differ, and the gaps are at position 0.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Positions(pub(super) Vec<Position>);

impl Positions {
    /// The pieces of a range, including the gaps.
    pub(super) fn cover(&self, start: &Bytes, end: &Bytes) -> Vec<Position> {
        let (mut pieces, mut reached) = (Vec::new(), start.clone());
        let mut extend = |to: &Bytes, position| {
            if reached < to {
                pieces.push(Position { start: std::mem::replace(&mut reached, to.clone()), end: to.clone(), position });
            }
        };
        for range in &self.0[self.overlapping(start, end)] {
            extend(&range.start, 0);
            extend(end.min(&range.end), range.position);
        }
        extend(end, 0);
        pieces
    }

    /// Whether the shipment can never apply again.
    pub(crate) fn have_passed(&self, Shipment { start, end, after, .. }: &Shipment) -> bool {
        self.0[self.overlapping(start, end)].iter().any(|range| range.position > *after)
    }

    /// Moves the shipment's range to `through`. Returns false, and changes nothing, unless all of it was at `after`.
    pub(super) fn advance(&mut self, Shipment { start, end, after, through, .. }: &Shipment) -> bool {
        if self.cover(start, end).iter().any(|piece| piece.position != *after) {
            return false;
        }
        // Slices would keep the whole block in memory.
        let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
        let replaced = self.overlapping(&start, &end);
        let old = &self.0[replaced.clone()];
        let left = old.first().map(|first| Position { end: start.clone(), ..first.clone() });
        let right = old.last().map(|last| Position { start: end.clone(), ..last.clone() });
        let pieces = [left, Some(Position { start, end, position: *through }), right];
        self.0.splice(replaced, pieces.into_iter().flatten().filter(|piece| piece.start < piece.end));
        self.0.dedup_by(|next, previous| {
            let continues = previous.position == next.position && previous.end == next.start;
            if continues {
                previous.end = next.end.clone();
            }
            continues
        });
        true
    }

    fn overlapping(&self, start: &Bytes, end: &Bytes) -> std::ops::Range<usize> {
        self.0.partition_point(|range| range.end <= start)..self.0.partition_point(|range| range.start < end)
    }
}

/// The position of a key in sorted, disjoint ranges.
pub(super) fn position_of(ranges: &[Position], key: &[u8]) -> u64 {
    let range = ranges.get(ranges.partition_point(|range| range.end[..] <= *key));
    range.filter(|range| range.start[..] <= *key).map_or(0, |range| range.position)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_agrees_with_an_array(steps in prop::collection::vec((0..6_usize, 1..4_usize, 0..3_u64), 0..40)) {
            let (mut positions, mut model) = (Positions::default(), [0; 9]);
            let key = |index: usize| Bytes::from(vec![index as u8]);
            for (start, length, after) in steps {
                let (end, through) = (start + length, after + 1);
                let applies = model[start..end].iter().all(|position| *position == after);
                let shipment = Shipment { start: key(start), end: key(end), after, through, ..Shipment::default() };
                prop_assert_eq!(positions.advance(&shipment), applies);
                if applies {
                    model[start..end].fill(through);
                }
                let pieces = positions.cover(&key(1), &key(7));
                let runs = pieces.iter().map(|piece| vec![piece.position; usize::from(piece.end[0] - piece.start[0])]);
                prop_assert_eq!(runs.collect::<Vec<_>>(), model[1..7].chunk_by(u64::eq).collect::<Vec<_>>());
            }
        }
    }
}
