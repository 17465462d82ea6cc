//! Copies of the few bytes of a bitmap that a command accesses.

use std::ops::Range;

use bytes::Bytes;

use super::bytes_of;
use crate::error::Result;
use crate::limits::{COPY_DISCOUNT, MAX_VALUE_BYTES};
use crate::string::StringValue;
use crate::transaction::Transaction;

/// Disjoint and ascending, each with the offset of its first byte.
#[derive(Clone)]
pub(super) struct Windows(Vec<(usize, Vec<u8>)>);

impl Windows {
    /// Reads the bytes that hold these ranges of bits.
    pub(super) fn read(
        tx: &mut Transaction<'_>,
        bitmap: &mut StringValue,
        fields: impl IntoIterator<Item = Range<usize>>,
    ) -> Result<Self> {
        let mut ranges: Vec<_> = fields.into_iter().map(|bits| bytes_of(&bits)).collect();
        ranges.sort_unstable_by_key(|range| range.start);
        ranges.dedup_by(|next, last| {
            let joins = next.start <= last.end;
            if joins {
                last.end = last.end.max(next.end);
            }
            joins
        });
        ranges.into_iter().map(|range| Ok((range.start, bitmap.copy(tx, range)?))).collect::<Result<_>>().map(Self)
    }

    /// Pads a bitmap to at least `bits`, runs `edit` on the bytes of the `fields`, and writes the bitmap if it changed.
    pub(super) fn update<T>(
        tx: &mut Transaction<'_>,
        key: &Bytes,
        bits: usize,
        fields: impl IntoIterator<Item = Range<usize>>,
        edit: impl FnOnce(&mut Self) -> T,
    ) -> Result<T> {
        let mut bitmap = StringValue::open_bitmap(tx, key)?;
        let len = bits.div_ceil(8).max(bitmap.len());
        if bitmap.is_plain() && len <= MAX_VALUE_BYTES {
            tx.charge(0, len / COPY_DISCOUNT)?;
        }
        let before = Self::read(tx, &mut bitmap, fields)?;
        let mut after = before.clone();
        let result = edit(&mut after);
        let changed = after.0.iter().zip(&before.0).filter(|(after, before)| after != before);
        // A field that is only read may lie beyond the end.
        let patches: Vec<_> = changed.map(|((at, bytes), _)| (*at, bytes.get(..len - at).unwrap_or(bytes))).collect();
        if len > bitmap.len() || !patches.is_empty() {
            bitmap.write(tx, len, &patches)?;
        }
        Ok(result)
    }

    /// The bytes from the one that holds a bit of one of the fields.
    pub(super) fn starting_at(&mut self, bit: usize) -> &mut [u8] {
        let window = self.0.partition_point(|(start, _)| *start <= bit / 8).saturating_sub(1);
        self.0.get_mut(window).and_then(|(start, bytes)| bytes.get_mut(bit / 8 - *start..)).unwrap_or_default()
    }
}
