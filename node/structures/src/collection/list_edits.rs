//! Insertions and removals inside a list of any length. They move its shorter side, or rewrite it if that is too long.

use std::ops::Range;

use bytes::Bytes;

use super::elements::numbered;
use super::list::{SEARCH_PAGE, TAG};
use super::{Collection, Window};
use crate::error::{Error, Result, ensure};
use crate::transaction::Transaction;

impl Collection {
    /// Removes the first `window.take` elements from one end that equal `element`, and returns their number.
    pub(crate) fn remove_matches(
        &mut self,
        tx: &mut Transaction<'_>,
        element: &Bytes,
        window: Window,
    ) -> Result<usize> {
        self.bulk(tx, |list, tx| {
            let (count, span) = list.matches(tx, element, window)?;
            if count == 0 {
                return Ok(0);
            }
            if tx.is_v3() && count == span.len() {
                list.splice(tx, span, Vec::new())?;
            } else if list.can_shift(tx, &span, span.len(), count)? {
                let mut kept = list.slice(tx, span.clone())?;
                kept.retain(|candidate| candidate != element);
                list.splice(tx, span, kept)?;
            } else {
                list.rebuild(tx, span, &[], list.len() - count, &|candidate| candidate != element)?;
            }
            Ok(count)
        })
    }

    /// The number of matches, and the smallest range of indexes that has them.
    fn matches(&self, tx: &mut Transaction<'_>, element: &Bytes, window: Window) -> Result<(usize, Range<usize>)> {
        let (mut count, mut start, mut end) = (0, self.len(), 0);
        let mut add = |index: usize| {
            (count, start, end) = (count + 1, start.min(index), end.max(index + 1));
            count < window.take
        };
        if !tx.is_v3() || self.is_inline() {
            self.find(tx, element, usize::MAX, window)?.into_iter().for_each(|index| _ = add(index));
        } else {
            self.each(tx, 0..self.len(), window.reverse, &mut |_, index, candidate| {
                Ok(candidate != element || add(index))
            })?;
        }
        Ok((count, start..end))
    }

    /// Calls `visit` with the indexes and elements in `range`, until it returns `false`.
    fn each(
        &self,
        tx: &mut Transaction<'_>,
        range: Range<usize>,
        reverse: bool,
        visit: &mut dyn FnMut(&mut Transaction<'_>, usize, &Bytes) -> Result<bool>,
    ) -> Result<()> {
        let (start, end) = (self.subkey_at(range.start), self.subkey_at(range.end));
        self.walk(tx, &start[..]..&end[..], reverse, SEARCH_PAGE, |tx, position, _, element| {
            let index = position.checked_sub(self.header.first).ok_or(Error::CORRUPT)?;
            visit(tx, index as usize, &element)
        })
    }

    /// Whether the program has room to move the shorter side next to `range`, to rewrite the first `reread` elements of
    /// that, and to delete `erased` elements. Earlier versions always try.
    pub(super) fn can_shift(
        &self,
        tx: &mut Transaction<'_>,
        range: &Range<usize>,
        reread: usize,
        erased: usize,
    ) -> Result<bool> {
        if !tx.is_v3() || self.is_inline() {
            return Ok(true);
        }
        let side = if range.start < self.len() - range.end { 0..range.start } else { range.end..self.len() };
        let (moved, largest) = (side.len() + reread, self.header.largest as usize);
        let fits = |tx: &Transaction<'_>, bytes| self.can_change(tx, moved + erased, bytes);
        if fits(tx, moved.saturating_mul(largest)) || !fits(tx, 0) {
            return Ok(fits(tx, 0));
        }
        // One large element must not cause a rewrite.
        let mut bytes = 0;
        for part in [side, range.start..range.start + reread] {
            self.each(tx, part, false, &mut |tx, _, element| {
                bytes += element.len();
                Ok(fits(tx, bytes))
            })?;
        }
        Ok(fits(tx, bytes))
    }

    /// Writes the list as a new generation of `len` elements. In `range`, it has `new` and then the elements that it `keeps`.
    pub(super) fn rebuild(
        &mut self,
        tx: &mut Transaction<'_>,
        range: Range<usize>,
        new: &[Bytes],
        len: usize,
        keeps: &dyn Fn(&Bytes) -> bool,
    ) -> Result<()> {
        let source = self.take_source(tx, len)?;
        let mut position = self.header.first;
        self.build(tx, self.packs(tx), |tx, builder| {
            let mut push = |tx: &mut Transaction<'_>, element: &Bytes| {
                position += 1;
                builder.push(tx, &numbered(TAG, position - 1), element).map(|()| true)
            };
            source.each(tx, 0..range.start, false, &mut |tx, _, element| push(tx, element))?;
            new.iter().try_for_each(|element| push(tx, element).map(drop))?;
            source.each(tx, range.start..source.len(), false, &mut |tx, index, element| {
                if index >= range.end || keeps(element) { push(tx, element) } else { Ok(true) }
            })
        })?;
        ensure(position == self.header.first + len as u64, Error::CORRUPT)
    }
}
