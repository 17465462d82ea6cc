//! Access to lists by index. Element records have consecutive positions, starting at the header's `first`.

use std::ops::Range;

use bytes::Bytes;

use super::elements::numbered;
use super::rewrite::keep_all;
use super::{Collection, Window, bare};
use crate::error::{Error, Result, ensure};
use crate::limits::MAX_INLINE_ELEMENTS;
use crate::transaction::Transaction;

pub(super) const TAG: u8 = b'l';
/// The first page of a search, which often ends near its start.
pub(super) const SEARCH_PAGE: usize = 16;
/// The approximate size of a change without its value.
const DELETION_BYTES: usize = 100;
/// A trim reads and stores the rest of a list only up to this size.
const SMALL_REST_BYTES: usize = 1 << 20;

impl Collection {
    pub(super) fn subkey_at(&self, index: usize) -> [u8; 9] {
        numbered(TAG, self.header.first + index as u64)
    }

    /// The elements in `range`, which must lie within the list.
    pub(crate) fn slice(&self, tx: &mut Transaction<'_>, range: Range<usize>) -> Result<Vec<Bytes>> {
        tx.check_budget(range.len())?;
        let mut found = Vec::new();
        if self.is_inline() {
            tx.charge(range.len(), 0)?;
            found.extend(self.inline.iter().skip(range.start).take(range.len()).map(|item| item.0.clone()));
        } else if range.len() == 1 {
            found.extend(self.get_element(tx, &self.subkey_at(range.start))?);
        } else {
            let (start, end) = (self.subkey_at(range.start), self.subkey_at(range.end));
            self.walk(tx, &start[..]..&end[..], false, range.len(), |tx, _, _, element| {
                tx.hold(1, element.len())?;
                found.push(element);
                Ok(found.len() < range.len())
            })?;
        }
        ensure(found.len() == range.len(), Error::CORRUPT)?;
        Ok(found)
    }

    /// The indexes of `element` among the first `depth` elements from one end. `window` selects among the matches.
    pub(crate) fn find(
        &self,
        tx: &mut Transaction<'_>,
        element: &Bytes,
        depth: usize,
        window: Window,
    ) -> Result<Vec<usize>> {
        let (len, depth) = (self.len(), depth.min(self.len()));
        let (mut found, mut searched) = (Vec::new(), 0);
        while searched < depth && found.len() < window.skip.saturating_add(window.take) {
            let next = depth.min(searched + searched.max(SEARCH_PAGE).min(self.max_page_records()));
            let range = if window.reverse { len - next..len - searched } else { searched..next };
            let page = tx.transient(|tx| self.slice(tx, range.clone()))?;
            let matches = range.zip(page).filter(|(_, candidate)| candidate == element).map(|(index, _)| index);
            found.extend(Window { reverse: window.reverse, ..Window::ALL }.apply(matches.collect()));
            searched = next;
        }
        let found = Window { reverse: false, ..window }.apply(found);
        tx.hold(found.len(), 0)?;
        Ok(found)
    }

    /// Replaces the elements in `range`. If the length changes, the shorter side of the list is moved.
    pub(crate) fn splice(&mut self, tx: &mut Transaction<'_>, range: Range<usize>, new: Vec<Bytes>) -> Result<()> {
        let old_len = self.len();
        ensure(range.start <= range.end && range.end <= old_len, Error::CORRUPT)?;
        let new_len = old_len - range.len() + new.len();
        self.changed |= !(range.is_empty() && new.is_empty());
        if new_len == 0 {
            self.clear();
        } else if self.is_inline() {
            self.inline.splice(range, new.into_iter().map(bare));
        } else if new_len == old_len {
            self.write_from(tx, range.start, new)?;
        } else if new.is_empty() && (range.start == 0 || range.end == old_len) && self.trims_by_bounds(tx, range.len())
        {
            self.bound_list(tx, if range.start == 0 { range.end..old_len } else { 0..range.start })?;
        } else if !self.can_shift(tx, &range, 0, old_len.saturating_sub(new_len))? {
            self.rebuild(tx, range, &new, new_len, &|_| false)?;
        } else if range.start < old_len - range.end {
            let front = self.slice(tx, 0..range.start)?;
            self.erase(tx, 0..old_len.saturating_sub(new_len))?;
            self.header.first = self.header.first + old_len as u64 - new_len as u64;
            self.write_from(tx, 0, front.into_iter().chain(new))?;
        } else {
            let back = self.slice(tx, range.end..old_len)?;
            self.erase(tx, new_len..old_len)?;
            self.write_from(tx, range.start, new.into_iter().chain(back))?;
        }
        self.header.len = new_len;
        Ok(())
    }

    /// Keeps only `range`, without deleting the rest one by one if that is long.
    pub(crate) fn trim(&mut self, tx: &mut Transaction<'_>, range: Range<usize>) -> Result<()> {
        if self.trims_by_bounds(tx, self.len().saturating_sub(range.len())) {
            if range.len() > MAX_INLINE_ELEMENTS || range.len() * self.header.largest as usize > SMALL_REST_BYTES {
                return self.bound_list(tx, range);
            }
            self.request_sweep(tx)?;
        }
        if range.len() > MAX_INLINE_ELEMENTS && self.prefers_rewrite(tx, self.len().saturating_sub(range.len())) {
            let kept = self.subkey_at(range.start).to_vec()..self.subkey_at(range.end).to_vec();
            self.header.first += range.start as u64;
            return self.rewrite(tx, range.len(), [kept], keep_all);
        }
        let rewritten_bytes = range.len().saturating_mul(self.header.largest as usize + DELETION_BYTES);
        if rewritten_bytes < self.len().saturating_sub(range.len()) * DELETION_BYTES {
            let kept = self.slice(tx, range)?;
            self.clear();
            return self.splice(tx, 0..0, kept);
        }
        self.splice(tx, range.end..self.len(), Vec::new())?;
        self.splice(tx, 0..range.start, Vec::new())
    }

    pub(super) fn write_from(
        &mut self,
        tx: &mut Transaction<'_>,
        start: usize,
        elements: impl IntoIterator<Item = Bytes>,
    ) -> Result<()> {
        (start..)
            .zip(elements)
            .try_for_each(|(index, element)| self.set_element(tx, &self.subkey_at(index), Some(element)))
    }

    fn erase(&mut self, tx: &mut Transaction<'_>, mut range: Range<usize>) -> Result<()> {
        range.try_for_each(|index| self.set_element(tx, &self.subkey_at(index), None))
    }
}
