//! What is written of a sorted part of the input. A resumed import skips these records, whether it sorts or not.

use serde::{Deserialize, Serialize};

use crate::parse::Mark;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Segment {
    /// The offset of its end.
    pub end: u64,
    /// Of the text before `end`.
    hash: [u8; 8],
    /// Disjoint key ranges in ascending order, with both bounds included.
    written: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Segment {
    pub const fn new(end: Mark) -> Self {
        Self { end: end.offset, hash: end.hash.to_be_bytes(), written: Vec::new() }
    }

    /// Its end, without a line number.
    pub const fn mark(&self) -> Mark {
        Mark { line: 0, offset: self.end, hash: u64::from_be_bytes(self.hash) }
    }

    pub const fn is_begun(&self) -> bool {
        !self.written.is_empty()
    }

    /// Notes that the range from `start` is now written through `last`.
    pub fn extend(&mut self, start: &[u8], last: &[u8]) {
        match self.written.binary_search_by(|range| range.0.as_slice().cmp(start)) {
            Ok(index) => self.written[index].1 = last.to_vec(),
            Err(index) => self.written.insert(index, (start.to_vec(), last.to_vec())),
        }
    }

    /// Whether the record that ends at `end` is written, or replaced by one that is.
    pub fn has_written(&self, key: &[u8], end: Mark) -> bool {
        let before = &self.written[..self.written.partition_point(|range| range.0.as_slice() <= key)];
        end.offset <= self.end && before.last().is_some_and(|range| key <= range.1.as_slice())
    }

    /// Whether the step from one record's end to the next, or to the end of the input, shows that the text has changed.
    pub fn is_contradicted(&self, previous: Mark, next: Option<Mark>) -> bool {
        let differs = |next: Mark| (next.offset, next.hash.to_be_bytes()) != (self.end, self.hash);
        previous.offset < self.end && next.is_none_or(|next| next.offset >= self.end && differs(next))
    }
}
