//! Ranges of keys, and whom to ask about which: a table that covers the key space without gap or overlap.
//!
//! Pure. A [`RangeTable`] that exists is total: every key has exactly one owner, so looking one up cannot fail.

use bytes::Bytes;

use crate::key::DisplayKey;

/// Why ranges were refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// A range whose end is not after its start.
    #[error(
        "the range from {} to {} is empty; its end must be greater than its start, or empty for no bound",
        DisplayKey(start),
        DisplayKey(end)
    )]
    Reversed {
        /// Its start.
        start: Bytes,
        /// Its end.
        end: Bytes,
    },
}

/// A half-open range of keys; an empty end means no bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    start: Bytes,
    end: Bytes,
}

impl KeyRange {
    /// The range `[start, end)`.
    ///
    /// # Errors
    /// [`RangeError::Reversed`] where the end is not after the start.
    pub fn new(start: impl Into<Bytes>, end: impl Into<Bytes>) -> Result<Self, RangeError> {
        let (start, end) = (start.into(), end.into());
        if !end.is_empty() && end <= start {
            return Err(RangeError::Reversed { start, end });
        }
        Ok(Self { start, end })
    }

    /// The keys that start with `prefix`.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        Self { end: crate::prefix_end(&start), start }
    }

    /// Every key.
    #[must_use]
    pub const fn all() -> Self {
        Self { start: Bytes::new(), end: Bytes::new() }
    }

    /// The first key, inclusive.
    #[must_use]
    pub const fn start(&self) -> &Bytes {
        &self.start
    }

    /// The end, exclusive; empty for no bound.
    #[must_use]
    pub const fn end(&self) -> &Bytes {
        &self.end
    }

    /// Whether it holds the key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_ref() <= key && (self.end.is_empty() || key < self.end.as_ref())
    }
}

/// Ranges in key order, each with the index of the node to ask about its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeTable {
    entries: Vec<(KeyRange, usize)>,
}

impl RangeTable {
    /// From ascending starts, the first of them empty; each range goes on to the next start.
    pub(crate) fn of_starts(starts: Vec<(Bytes, usize)>) -> Self {
        let ends = starts.iter().skip(1).map(|(start, _)| start.clone()).chain([Bytes::new()]).collect::<Vec<_>>();
        let entries = starts.into_iter().zip(ends).map(|((start, node), end)| (KeyRange { start, end }, node));
        Self { entries: entries.collect() }
    }

    /// The node to ask about the key.
    #[must_use]
    pub fn owner(&self, key: &[u8]) -> usize {
        // The first range starts at "", so at least one start is not greater than any key.
        let after = self.entries.partition_point(|(range, _)| range.start.as_ref() <= key);
        self.entries[after.saturating_sub(1)].1
    }

    /// Every range in key order, with its node.
    pub fn iter(&self) -> impl Iterator<Item = (&KeyRange, usize)> {
        self.entries.iter().map(|(range, node)| (range, *node))
    }
}

pub(crate) fn smaller_end(left: &Bytes, right: &Bytes) -> Bytes {
    if left.is_empty() {
        right.clone()
    } else if right.is_empty() {
        left.clone()
    } else {
        left.min(right).clone()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_range_that_holds_no_key_is_refused() {
        assert!(matches!(KeyRange::new("b", "a"), Err(RangeError::Reversed { .. })));
        assert!(matches!(KeyRange::new("a", "a"), Err(RangeError::Reversed { .. })));
    }

    proptest! {
        #[test]
        fn every_key_has_the_owner_whose_range_contains_it(
            cuts in prop::collection::btree_set(prop::collection::vec(any::<u8>(), 1..4), 0..8),
            key in prop::collection::vec(any::<u8>(), 0..5),
        ) {
            let starts = [Bytes::new()].into_iter().chain(cuts.into_iter().map(Bytes::from));
            let table = RangeTable::of_starts(starts.enumerate().map(|(node, start)| (start, node)).collect());
            let owner = table.owner(&key);
            let (range, _) = table.iter().find(|(_, node)| *node == owner).unwrap();
            prop_assert!(range.contains(&key));
        }
    }
}
