//! The volatile [`fields`](super::fields) of a hash in the order of their deadlines.
//!
//! The *index* has an empty element for each deadline and bucket, which leads to expired or to live fields without a scan of the others.
//! The *counts* have an element for each slot of about a second, so the length of a hash costs one read for each slot that has passed.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;

use super::Collection;
use super::elements::numbered;
use crate::error::{Error, Result};
use crate::field_expiry::Deadlines;
use crate::portable::Element;
use crate::transaction::Transaction;
use crate::wire::{leading_u64, put_len, take_len};

pub(crate) const COUNTS_TAG: u8 = b'c';
pub(super) const INDEX_TAG: u8 = b't';
pub(super) const SLOT_MS: u64 = 1024;
/// A batch of maintenance ends at this many buckets, or once its program has done this much work. Clients wait for it.
const BATCH_BUCKETS: usize = 1024;
const BATCH_STEPS: usize = 40_000;

pub(super) fn index_subkey(at_ms: u64, hash: u64) -> Vec<u8> {
    [&numbered(INDEX_TAG, at_ms)[..], &hash.to_be_bytes()].concat()
}

/// The subkeys of the counts for these deadlines.
pub(crate) fn count_subkeys(times: RangeInclusive<u64>) -> Range<[u8; 9]> {
    numbered(COUNTS_TAG, times.start() / SLOT_MS)..numbered(COUNTS_TAG, times.end() / SLOT_MS + 1)
}

/// The deadlines of a slot in ascending order, each with its number of fields.
pub(crate) fn decode_counts(slot: u64, mut value: &[u8]) -> Result<Vec<(u64, usize)>> {
    let mut counts = Vec::new();
    while !value.is_empty() {
        let (offset, count) = take_len(&mut value).zip(take_len(&mut value)).ok_or(Error::CORRUPT)?;
        counts.push((slot.saturating_mul(SLOT_MS).saturating_add(offset as u64), count));
    }
    Ok(counts)
}

pub(super) fn encode_counts(counts: &[(u64, usize)]) -> Option<Bytes> {
    let mut out = Vec::new();
    for (at_ms, count) in counts.iter().filter(|(_, count)| *count > 0) {
        put_len(&mut out, (at_ms % SLOT_MS) as usize);
        put_len(&mut out, *count);
    }
    (!out.is_empty()).then(|| out.into())
}

fn deadlines_of(fields: &[Element]) -> impl Iterator<Item = u64> {
    fields.iter().map(|field| field.expires_at_ms).filter(|at_ms| *at_ms != 0)
}

impl Collection {
    /// Follows a change to the fields with one hash. The counts follow with [`flush_counts`](Self::flush_counts).
    pub(super) fn reschedule(
        &mut self,
        tx: &mut Transaction<'_>,
        hash: u64,
        before: &[Element],
        after: &[Element],
    ) -> Result<()> {
        if deadlines_of(before).eq(deadlines_of(after)) {
            return Ok(());
        }
        for at_ms in deadlines_of(after) {
            self.header.deadlines = Some(Deadlines::with_field(self.header.deadlines, at_ms));
            *self.expiry.uncounted.entry(at_ms).or_default() += 1;
        }
        for at_ms in deadlines_of(before) {
            let others = self.header.deadlines.filter(|all| all.fields > 1);
            self.header.deadlines = others.map(|all| Deadlines { fields: all.fields - 1, ..all });
            *self.expiry.uncounted.entry(at_ms).or_default() -= 1;
        }
        let (old, new): (BTreeSet<_>, BTreeSet<_>) = (deadlines_of(before).collect(), deadlines_of(after).collect());
        old.symmetric_difference(&new).try_for_each(|at_ms| {
            self.set_element(tx, &index_subkey(*at_ms, hash), new.contains(at_ms).then(Bytes::new))
        })
    }

    /// Writes each changed slot once, and makes the header's first and last deadline exact again.
    pub(super) fn flush_counts(&mut self, tx: &mut Transaction<'_>) -> Result<()> {
        let uncounted = std::mem::take(&mut self.expiry.uncounted);
        // Counts are no sample of the elements' sizes.
        let (largest, mut changes) = (self.header.largest, uncounted.iter().peekable());
        while let Some(slot) = changes.peek().map(|(at_ms, _)| **at_ms / SLOT_MS) {
            let subkey = numbered(COUNTS_TAG, slot);
            let stored = tx.transient(|tx| self.get_element(tx, &subkey))?;
            let mut counts = decode_counts(slot, &stored.unwrap_or_default())?;
            while let Some((at_ms, change)) = changes.next_if(|(at_ms, _)| **at_ms / SLOT_MS == slot) {
                let at = counts.partition_point(|(counted_ms, _)| counted_ms < at_ms);
                match counts.get_mut(at).filter(|(counted_ms, _)| counted_ms == at_ms) {
                    Some((_, count)) => *count = count.saturating_add_signed(*change),
                    None => counts.insert(at, (*at_ms, 0_usize.saturating_add_signed(*change))),
                }
            }
            self.set_element(tx, &subkey, encode_counts(&counts))?;
        }
        self.header.largest = largest;
        let Some(all) = self.header.deadlines else { return Ok(()) };
        let mut narrowed = |bound_ms, reverse| match uncounted.get(&bound_ms) {
            Some(..=0) => self.outermost(tx, all.earliest_ms..=all.latest_ms, reverse),
            _ => Ok(bound_ms),
        };
        let (earliest_ms, latest_ms) = (narrowed(all.earliest_ms, false)?, narrowed(all.latest_ms, true)?);
        self.header.deadlines = Some(Deadlines { earliest_ms, latest_ms, ..all });
        Ok(())
    }

    /// The first deadline, or the last one if `reverse` is set. All lie within `times`.
    fn outermost(&self, tx: &mut Transaction<'_>, times: RangeInclusive<u64>, reverse: bool) -> Result<u64> {
        let (Range { start, end }, mut found) = (count_subkeys(times), None);
        self.walk(tx, &start[..]..&end[..], reverse, 1, |_, slot, _, value| {
            let counts = decode_counts(slot, &value)?;
            found = if reverse { counts.last() } else { counts.first() }.map(|(at_ms, _)| *at_ms);
            Ok(false)
        })?;
        found.ok_or(Error::CORRUPT)
    }

    /// The deadlines of the expired fields in element records lie within these times. `None` if there is no such field.
    fn passed(&self, tx: &Transaction<'_>) -> Option<RangeInclusive<u64>> {
        let all = self.header.deadlines.filter(|_| !self.is_inline())?;
        Some(all.earliest_ms..=self.clock_ms(tx).min(all.latest_ms)).filter(|times| !times.is_empty())
    }

    /// The number of expired fields in element records.
    pub(super) fn expired_len(&self, tx: &mut Transaction<'_>) -> Result<usize> {
        let Some(passed) = self.passed(tx) else { return Ok(0) };
        if self.header.deadlines.is_some_and(|all| passed.contains(&all.latest_ms)) {
            tx.note_deadline(*passed.end());
            return Ok(self.volatile_len());
        }
        let (Range { start, end }, mut expired) = (count_subkeys(passed.clone()), 0_usize);
        self.walk(tx, &start[..]..&end[..], false, 4, |tx, slot, _, value| {
            for (at_ms, count) in decode_counts(slot, &value)?.into_iter().filter(|(at_ms, _)| passed.contains(at_ms)) {
                expired = expired.saturating_add(count);
                tx.note_deadline(at_ms);
            }
            Ok(true)
        })?;
        Ok(expired)
    }

    /// The first `limit` entries of the index within these times, each a deadline and the hash of a bucket.
    fn index(&self, tx: &mut Transaction<'_>, times: RangeInclusive<u64>, limit: usize) -> Result<Vec<(u64, u64)>> {
        let (start, end, mut found) =
            (index_subkey(*times.start(), 0), index_subkey(*times.end(), u64::MAX), Vec::new());
        if limit > 0 && !times.is_empty() {
            self.walk(tx, &start[..]..&end[..], false, limit, |_, at_ms, hash, _| {
                found.push((at_ms, leading_u64(&hash).ok_or(Error::CORRUPT)?));
                Ok(found.len() < limit)
            })?;
        }
        Ok(found)
    }

    /// The live fields of the first `limit` entries of the index that have not passed.
    pub(super) fn next_to_expire(&self, tx: &mut Transaction<'_>, limit: usize) -> Result<Vec<Element>> {
        let (Some(all), Some(from_ms)) = (self.header.deadlines, self.clock_ms(tx).checked_add(1)) else {
            return Ok(Vec::new());
        };
        let mut fields = Vec::new();
        for (at_ms, hash) in self.index(tx, from_ms..=all.latest_ms, limit)? {
            tx.hold(1, 0)?;
            fields.extend(self.colliding(tx, hash)?.into_iter().filter(|field| field.expires_at_ms == at_ms));
        }
        Ok(fields)
    }

    /// Replaces or removes a batch of the first fields whose deadlines lie within `times`. Returns the last deadline that it has reached.
    fn edit_batch(
        &mut self,
        tx: &mut Transaction<'_>,
        times: RangeInclusive<u64>,
        edit: impl Fn(Element) -> Option<Element>,
    ) -> Result<Option<u64>> {
        let mut reached_ms = None;
        let limit = if tx.steps > BATCH_STEPS { 1 } else { BATCH_BUCKETS };
        for (at_ms, hash) in self.index(tx, times, limit)? {
            let before = tx.transient(|tx| self.colliding(tx, hash))?;
            let edited = |field: Element| if field.expires_at_ms == at_ms { edit(field) } else { Some(field) };
            let after: Vec<_> = before.iter().cloned().filter_map(edited).collect();
            if after == before {
                return Err(Error::CORRUPT);
            }
            self.replace_colliding(tx, hash, &before, &after)?;
            reached_ms = Some(at_ms);
            if tx.steps > BATCH_STEPS {
                break;
            }
        }
        Ok(reached_ms)
    }

    /// Deletes a batch of expired fields, and returns their number. It is 0 only if none can be reclaimed.
    pub(crate) fn reclaim_expired(&mut self, tx: &mut Transaction<'_>) -> Result<usize> {
        let len = self.len();
        if self.header.deadlines.is_none_or(|all| all.is_loading) {
            return Ok(0);
        }
        self.expiry.is_maintenance = true;
        if self.is_inline() {
            self.drop_expired_inline(self.clock_ms(tx));
        } else if let Some(passed) = self.passed(tx) {
            self.edit_batch(tx, passed, |_| None)?;
        }
        Ok(len.saturating_sub(self.len()))
    }

    /// Moves a batch of the deadlines within `times` back by `by_ms`. Returns the start of `times` for the next batch, or `None` if
    /// there was no such deadline. The moved deadlines lie before that start, so none moves twice.
    pub(crate) fn shift_deadlines(
        &mut self,
        tx: &mut Transaction<'_>,
        times: RangeInclusive<u64>,
        by_ms: u64,
    ) -> Result<Option<u64>> {
        let moved = |at_ms: u64| at_ms.saturating_sub(by_ms).max(1);
        self.expiry.is_maintenance = true;
        self.expiry.is_loading = self.header.deadlines.is_some_and(|all| all.is_loading);
        if !self.is_inline() {
            return self
                .edit_batch(tx, times, |field| Some(Element { expires_at_ms: moved(field.expires_at_ms), ..field }));
        }
        let mut reached_ms = None;
        for at_ms in self.expiry.inline.values_mut().filter(|at_ms| times.contains(at_ms)) {
            reached_ms = reached_ms.max(Some(*at_ms));
            *at_ms = moved(*at_ms);
        }
        self.changed |= reached_ms.is_some();
        Ok(reached_ms)
    }
}
