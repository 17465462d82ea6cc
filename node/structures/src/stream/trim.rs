//! Removes a stream's oldest entries.

use super::Stream;
use super::items::{Id, entry_name, successor};
use crate::error::{Error, Result};
use crate::transaction::Transaction;

/// An approximate trim removes whole batches, as Redis removes whole nodes of its radix tree.
const BATCH_ENTRIES: usize = 100;
const BATCH_BYTES: usize = 64 << 10;
/// The default `LIMIT` of an approximate trim.
const DEFAULT_BATCHES: usize = 100;

/// The entries to keep.
#[derive(Clone, Copy)]
pub(crate) enum Threshold {
    MaxLen(usize),
    MinId(Id),
}

#[derive(Clone, Copy)]
pub(crate) struct Trim {
    pub threshold: Threshold,
    pub approximate: bool,
    /// The most entries to remove, if the client chose a number.
    pub limit: Option<usize>,
}

impl Stream {
    /// The number of entries that an approximate trim removes together.
    pub(crate) fn batch_len(&self) -> usize {
        let entry_bytes = self.items.estimated_bytes() / self.items.len().max(1);
        (BATCH_BYTES / entry_bytes.max(1)).clamp(1, BATCH_ENTRIES)
    }

    /// Returns the number of entries removed.
    pub(crate) fn trim(&mut self, tx: &mut Transaction<'_>, trim: Trim) -> Result<usize> {
        self.bulk(tx, |stream, tx| stream.trim_in_bulk(tx, trim))
    }

    fn trim_in_bulk(&mut self, tx: &mut Transaction<'_>, trim: Trim) -> Result<usize> {
        let mut last_doomed = None;
        let batch = if trim.approximate { self.batch_len() } else { 1 };
        let limit = trim.limit.unwrap_or(if trim.approximate { DEFAULT_BATCHES * batch } else { usize::MAX });
        let excess = match trim.threshold {
            Threshold::MaxLen(len) => self.len().saturating_sub(len).min(limit),
            Threshold::MinId(0) => 0,
            Threshold::MinId(id) if id > self.metadata.last_id => self.len().min(limit),
            Threshold::MinId(id) => self.visit(tx, 0..=id - 1, false, limit, |_, id, _| {
                last_doomed = Some(id);
                Ok(())
            })?,
        };
        // Batches count from the first entry ever added, so an exact trim leaves a partial one at the front.
        let gone = self.metadata.entries_added.saturating_sub(self.metadata.length) as usize;
        let partial = gone.saturating_add(excess) % batch;
        let count = if excess == self.len() { excess } else { excess.saturating_sub(partial) };
        if count > 0 {
            self.remove_oldest(tx, count, last_doomed.filter(|_| tx.is_v3() && count == excess))?;
        }
        Ok(count)
    }

    /// The id of the `last` of them saves a scan.
    fn remove_oldest(&mut self, tx: &mut Transaction<'_>, count: usize, last: Option<Id>) -> Result<()> {
        let kept = self.len() - count;
        let (first_id, end) = if kept == 0 {
            (0, successor(entry_name(self.metadata.last_id)))
        } else {
            let first_kept = match last {
                Some(last) => self.after(tx, last, 1)?.pop().map(|entry| entry.id),
                None => self.nth_id(tx, count.min(kept - 1), kept <= count)?,
            };
            first_kept.map(|id| (id, entry_name(id))).ok_or(Error::CORRUPT)?
        };
        let floor = if kept == 0 { self.metadata.last_id.checked_add(1) } else { Some(first_id) };
        match floor.filter(|_| self.items.trims_by_bounds(tx, count)) {
            Some(floor) => self.items.bound_stream(tx, floor, count)?,
            None => self.items.remove_items(tx, &entry_name(self.metadata.first_id)[..]..&end[..], count)?,
        }
        (self.metadata.first_id, self.metadata.length) = (first_id, kept as u64);
        Ok(())
    }
}
