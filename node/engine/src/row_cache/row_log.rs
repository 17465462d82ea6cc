//! The memory of one shard of the row cache: a queue of segments.
//!
//! Rows are packed, so they lose nothing to the allocator's size classes. A dropped segment frees whole pages, which rows that are
//! allocated one by one would not.

use std::collections::VecDeque;

use bytes::Bytes;

use super::row::RowRef;

/// Offsets have 16 bits.
pub(super) const MAX_SEGMENT_BYTES: usize = 1 << 16;
/// A row of more than this part of a segment gets its own. That bounds a segment's unused tail, and the copy that a hit makes.
pub(super) const LARGEST_PACKED: usize = 8;

/// Where a row starts. Packed, so that a slot of the index takes 8 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(C, packed(2))]
pub(super) struct Address {
    segment: u32,
    offset: u16,
}

pub(super) enum Segment {
    /// Small rows, which readers copy.
    Packed(Vec<u8>),
    /// One large row, which readers share.
    Single(Bytes),
}

impl Segment {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Packed(rows) => rows,
            Self::Single(row) => row,
        }
    }

    fn allocated_bytes(&self) -> usize {
        let payload = match self {
            Self::Packed(rows) => rows.capacity(),
            Self::Single(row) => row.len(),
        };
        size_of::<Self>() + payload
    }

    /// Its live and dead rows, given its number in the log.
    pub(super) fn rows(&self, segment: u32) -> impl Iterator<Item = (Address, RowRef<'_>)> {
        let mut offset = 0_usize;
        std::iter::from_fn(move || {
            let row = RowRef::decode(self.bytes().get(offset..)?)?;
            let address = Address { segment, offset: offset as u16 };
            offset += row.encoded_len();
            Some((address, row))
        })
    }
}

#[derive(Default)]
pub(super) struct RowLog {
    segments: VecDeque<Segment>,
    /// The number of the oldest segment. Numbers wrap around.
    first: u32,
    /// The number of the segment that takes small rows.
    open: u32,
    allocated_bytes: usize,
}

impl RowLog {
    pub(super) const fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }

    fn segment(&self, number: u32) -> Option<&Segment> {
        self.segments.get(number.wrapping_sub(self.first) as usize)
    }

    fn segment_mut(&mut self, number: u32) -> Option<&mut Segment> {
        self.segments.get_mut(number.wrapping_sub(self.first) as usize)
    }

    pub(super) fn row(&self, address: Address) -> Option<RowRef<'_>> {
        RowRef::decode(self.segment(address.segment)?.bytes().get(usize::from(address.offset)..)?)
    }

    /// Takes the `value` of the row at `address` out of the log's lifetime.
    pub(super) fn owned(&self, address: Address, value: &[u8]) -> Bytes {
        match self.segment(address.segment) {
            Some(Segment::Single(row)) => row.slice(row.len() - value.len()..),
            _ => Bytes::copy_from_slice(value),
        }
    }

    /// Appends a row, if necessary in a new segment of `segment_bytes`.
    pub(super) fn append(&mut self, row: &RowRef<'_>, segment_bytes: usize) -> Address {
        let (len, open) = (row.encoded_len(), self.open);
        if len > segment_bytes / LARGEST_PACKED {
            return self.push(Segment::Single(encoded(row, len).into()));
        }
        if let Some(Segment::Packed(rows)) = self.segment_mut(open)
            && rows.len() + len <= rows.capacity()
            && let Ok(offset) = u16::try_from(rows.len())
        {
            row.encode(rows);
            return Address { segment: open, offset };
        }
        let address = self.push(Segment::Packed(encoded(row, segment_bytes)));
        self.open = address.segment;
        address
    }

    /// Appends a row of a popped segment again.
    pub(super) fn reappend(&mut self, from: &Segment, row: &RowRef<'_>, segment_bytes: usize) -> Address {
        match from {
            Segment::Packed(_) => self.append(row, segment_bytes),
            Segment::Single(row) => self.push(Segment::Single(row.clone())),
        }
    }

    /// Replaces a dead row, if that is still in the log and has the same length. Returns whether it did.
    pub(super) fn overwrite(&mut self, address: Address, row: &RowRef<'_>) -> bool {
        let len = row.encoded_len();
        let fits = self.row(address).is_some_and(|old| old.encoded_len() == len);
        match self.segment_mut(address.segment).filter(|_| fits) {
            Some(Segment::Packed(rows)) => row.encode(&mut rows[usize::from(address.offset)..]),
            Some(Segment::Single(old)) => *old = encoded(row, len).into(),
            None => {}
        }
        fits
    }

    fn push(&mut self, segment: Segment) -> Address {
        let address = Address { segment: self.first.wrapping_add(self.segments.len() as u32), offset: 0 };
        self.allocated_bytes += segment.allocated_bytes();
        self.segments.push_back(segment);
        address
    }

    /// Removes the oldest segment, and returns it with its number.
    pub(super) fn pop(&mut self) -> Option<(u32, Segment)> {
        let (number, segment) = (self.first, self.segments.pop_front()?);
        self.first = number.wrapping_add(1);
        self.allocated_bytes -= segment.allocated_bytes();
        Some((number, segment))
    }
}

fn encoded(row: &RowRef<'_>, capacity: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(capacity);
    row.encode(&mut bytes);
    bytes
}
