//! Writes a collection into a new generation: to copy it, to drop many elements at once, or to leave tombstones behind.
//!
//! Elements pass through in pages, and version 3 stages a large result. In earlier versions it must fit the limit on changes.

use std::ops::Range;

use bytes::Bytes;

use super::builder::Builder;
use super::runs::{MAX_RUN_BYTES, RUN_BYTES};
use super::{Collection, listing_tag, members, timeline};
use crate::error::Result;
use crate::layout::{ELEMENT_OVERHEAD_BYTES, Header, Type};
use crate::limits::{CHANGE_OVERHEAD_BYTES, MAX_INLINE_ELEMENTS, MAX_VALUE_BYTES};
use crate::transaction::Transaction;

/// A generation that starts with more elements is packed. Removing more at once may rewrite the rest.
pub(super) const BULK_ELEMENTS: usize = 1 << 14;
/// Work on this much data is done in memory and in place, even in a program that is near its limit.
const SMALL_BYTES: usize = 1 << 20;
/// The approximate size of a subkey and its framing.
const SUBKEY_BYTES: usize = 16;
/// A set is renewed, on average, after this many removals per member.
const REMOVALS_PER_RENEWAL: usize = 2;
const MAX_RENEWAL_BYTES: usize = 3 << 20;
/// A program that has done more work renews nothing, so that renewals cannot add up to one of its limits.
const MAX_STEPS_BEFORE_RENEWAL: usize = 50_000;

pub(super) type Subkeys = Range<Vec<u8>>;

/// The filter that keeps every element.
pub(super) fn keep_all(_: &Bytes, value: Bytes) -> Result<Option<Bytes>> {
    Ok(Some(value))
}

impl Collection {
    /// Starts a generation without elements, for as many items as the header counts.
    pub(super) fn start_generation(&mut self, tx: &mut Transaction<'_>) {
        self.header.generation = Some(tx.random.next());
        self.header.packed = tx.is_v2() && self.elements_for(self.len()) > BULK_ELEMENTS;
        (self.header.largest, self.header.trimmed) = (0, false);
        self.changed = true;
    }

    /// Runs work whose length depends on the size of the collection. See [`Transaction::bulk`].
    pub(crate) fn bulk<T>(
        &mut self,
        tx: &mut Transaction<'_>,
        work: impl FnOnce(&mut Self, &mut Transaction<'_>) -> Result<T>,
    ) -> Result<T> {
        tx.bulk(&self.key.clone(), |tx| work(self, tx))
    }

    /// Replaces the generation with the elements that `fill` pushes. Needs version 3.
    pub(super) fn build(
        &mut self,
        tx: &mut Transaction<'_>,
        packed: bool,
        fill: impl FnOnce(&mut Transaction<'_>, &mut Builder) -> Result<()>,
    ) -> Result<()> {
        self.changed = true;
        self.bulk(tx, |this, tx| {
            let mut builder = Builder::new(this.key.clone(), packed);
            fill(tx, &mut builder)?;
            builder.finish(tx, &mut this.header)
        })
    }

    /// Whether version 3 packs a new generation. Each scattered change rewrites a run, so the runs must fit one program
    /// together. A list has no such changes.
    pub(super) fn packs(&self, tx: &Transaction<'_>) -> bool {
        self.elements_for(self.len()) > BULK_ELEMENTS
            && self.header.largest as usize + RUN_BYTES <= MAX_VALUE_BYTES
            && (self.of() == Type::List || self.generation_bytes(self.len()) <= tx.budget.change_bytes)
    }

    /// Gives each element its own record if the program has no room for the runs of `count` scattered items.
    pub(crate) fn unpack_for(&mut self, tx: &mut Transaction<'_>, count: usize) -> Result<()> {
        if !(tx.is_v3() && self.header.packed) {
            return Ok(());
        }
        let bytes = count.saturating_mul(MAX_RUN_BYTES).min(self.generation_bytes(self.len()));
        if self.can_change(tx, bytes / RUN_BYTES, bytes) {
            return Ok(());
        }
        let source = self.take_source(tx, self.len())?;
        self.build(tx, false, |tx, builder| {
            source.each_kept(tx, source.all_subkeys(), keep_all, |tx, subkey, value| builder.push(tx, &subkey, &value))
        })
    }

    pub(super) fn all_subkeys(&self) -> Vec<Subkeys> {
        let by_name = (self.of() == Type::SortedSet).then_some(members::TAG);
        let [counts, index] =
            [timeline::COUNTS_TAG, timeline::INDEX_TAG].map(|tag| self.has_deadlines().then_some(tag));
        let tags = [counts, by_name, Some(listing_tag(self.of())), index];
        tags.into_iter().flatten().map(|tag| vec![tag]..vec![tag + 1]).collect()
    }

    /// Replaces the value at `name` with a copy of the collection, including its expiry.
    pub(crate) fn copy_to(&self, tx: &mut Transaction<'_>, name: &Bytes) -> Result<()> {
        let mut copy =
            Self { header: self.header, expires_at_ms: self.expires_at_ms, ..Self::empty(tx, name, self.of()) };
        let is_small = self.len() <= MAX_INLINE_ELEMENTS && !(tx.is_v3() && self.estimated_bytes() > SMALL_BYTES);
        let is_by_item = !tx.is_v2() || self.is_inline() || is_small || !copy.can_spill(tx);
        if self.has_deadlines() && (is_by_item || self.has_few_live_fields(tx)?) {
            return self.copy_fields_to(tx, name);
        }
        if is_by_item {
            let items = self.items(tx)?;
            return Self::store(tx, name, self.of(), items, self.expires_at_ms).map(drop);
        }
        copy.fill_from(tx, self, self.all_subkeys(), keep_all)?;
        copy.save(tx)
    }

    /// Whether a copy of the live fields is small, and saves more than half of the work.
    fn has_few_live_fields(&self, tx: &mut Transaction<'_>) -> Result<bool> {
        let live = self.live_len(tx)?;
        Ok(live <= self.len() / 2 && self.generation_bytes(live) <= MAX_RENEWAL_BYTES)
    }

    /// Keeps `len` items: the elements in `subkeys`, with the values that `filter` returns for them.
    pub(super) fn rewrite(
        &mut self,
        tx: &mut Transaction<'_>,
        len: usize,
        subkeys: impl IntoIterator<Item = Subkeys>,
        filter: impl Fn(&Bytes, Bytes) -> Result<Option<Bytes>>,
    ) -> Result<()> {
        let source = self.take_source(tx, len)?;
        self.fill_from(tx, &source, subkeys, filter)
    }

    /// Returns the current generation for reading. The caller replaces it with one of `len` items.
    pub(super) fn take_source(&mut self, tx: &mut Transaction<'_>, len: usize) -> Result<Self> {
        self.flush(tx)?;
        if tx.is_v3() && self.elements_for(self.len()) > BULK_ELEMENTS {
            self.request_sweep(tx)?;
        }
        let source = Self { header: self.header, ..Self::empty(tx, &self.name, self.of()) };
        self.header.len = len;
        Ok(source)
    }

    fn fill_from(
        &mut self,
        tx: &mut Transaction<'_>,
        source: &Self,
        subkeys: impl IntoIterator<Item = Subkeys>,
        filter: impl Fn(&Bytes, Bytes) -> Result<Option<Bytes>>,
    ) -> Result<()> {
        if tx.is_v3() {
            return self.build(tx, self.packs(tx), |tx, builder| {
                source.each_kept(tx, subkeys, filter, |tx, subkey, value| builder.push(tx, &subkey, &value))
            });
        }
        tx.check_budget(self.elements_for(self.len()))?;
        self.start_generation(tx);
        source.each_kept(tx, subkeys, filter, |tx, subkey, value| self.set_element(tx, &subkey, Some(value)))
    }

    fn each_kept(
        &self,
        tx: &mut Transaction<'_>,
        subkeys: impl IntoIterator<Item = Subkeys>,
        filter: impl Fn(&Bytes, Bytes) -> Result<Option<Bytes>>,
        mut emit: impl FnMut(&mut Transaction<'_>, Bytes, Bytes) -> Result<()>,
    ) -> Result<()> {
        subkeys.into_iter().try_for_each(|Range { start, end }| {
            self.walk_elements(tx, &start[..]..&end[..], false, usize::MAX, |tx, subkey, value| {
                if let Some(value) = filter(&subkey, value)? {
                    emit(tx, subkey, value)?;
                }
                Ok(true)
            })
        })
    }

    /// What one element record adds to a program's changes, besides its value.
    fn record_bytes(&self) -> usize {
        CHANGE_OVERHEAD_BYTES + self.key.len() + ELEMENT_OVERHEAD_BYTES + SUBKEY_BYTES
    }

    /// Estimates the changes of a new generation with `len` items, from the largest element.
    fn generation_bytes(&self, len: usize) -> usize {
        let elements = self.elements_for(len);
        let overhead = if elements > BULK_ELEMENTS { SUBKEY_BYTES } else { self.record_bytes() };
        elements.saturating_mul(overhead + self.header.largest as usize)
    }

    /// Whether the program has room to change so many element records, whose values have `bytes` in all.
    pub(super) fn can_change(&self, tx: &Transaction<'_>, records: usize, bytes: usize) -> bool {
        let bytes = records.saturating_mul(self.record_bytes()).saturating_add(bytes);
        self.is_inline() || bytes <= SMALL_BYTES || tx.has_room(&self.key, records, bytes)
    }

    /// Whether the program has room to delete `count` items one by one, and for `bytes` more.
    pub(super) fn can_delete(&self, tx: &Transaction<'_>, count: usize, bytes: usize) -> bool {
        self.can_change(tx, self.elements_for(count), bytes)
    }

    /// Whether to remove `count` items by rewriting the others: if that is cheaper, or if the deletions cannot fit.
    pub(super) fn prefers_rewrite(&self, tx: &Transaction<'_>, count: usize) -> bool {
        let (deletions, budget) = (self.elements_for(count), tx.budget.change_bytes);
        let deleted_bytes = deletions.saturating_mul(self.record_bytes());
        let is_cheaper = self.generation_bytes(self.len().saturating_sub(count)) < deleted_bytes.min(budget);
        let is_forced = deleted_bytes > budget && !self.header.packed;
        (tx.is_v2() && !self.is_inline() && deletions > BULK_ELEMENTS && (is_cheaper || is_forced))
            || (tx.is_v3() && !self.can_delete(tx, count, 0))
    }

    /// Now and then moves a set or sorted set away from its tombstones.
    ///
    /// Pops scan, and a scan steps over every tombstone that compaction has not yet dropped. Renewing with a chance that
    /// is proportional to the removals keeps their expected number proportional to the length, without a stored counter.
    pub(super) fn renew_by_chance(&mut self, tx: &mut Transaction<'_>) -> Result<()> {
        let has_churn = self.removed > 0 && !self.is_inline() && matches!(self.of(), Type::Set | Type::SortedSet);
        let is_affordable = tx.steps <= MAX_STEPS_BEFORE_RENEWAL
            && self.elements_for(self.len()) <= BULK_ELEMENTS
            && self.generation_bytes(self.len()) <= MAX_RENEWAL_BYTES;
        if !(tx.is_v2() && has_churn && is_affordable)
            || tx.random.below(REMOVALS_PER_RENEWAL * self.len()) >= self.removed
        {
            return Ok(());
        }
        // With room to grow, so that a set near the threshold does not move back and forth.
        if self.len() > MAX_INLINE_ELEMENTS / 2 {
            return self.rewrite(tx, self.len(), self.all_subkeys(), keep_all);
        }
        self.inline = self.items(tx)?;
        self.header = Header { len: self.inline.len(), ..Header::empty(self.of()) };
        Ok(())
    }
}
