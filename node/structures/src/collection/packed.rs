//! The elements of a packed collection, whose records are [`runs`].
//!
//! A transaction pays for each record that it writes, so a large collection can be written at once only in this form.
//! A run's own subkey is at least that of its last element, and below those of all later elements. The first record at
//! or after a subkey, among those with the same tag, is therefore the only one that can hold it.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use bytes::Bytes;

use super::{Collection, Item, decode_items, encode_items, runs};
use crate::error::{Error, Result};
use crate::limits::HELD_OVERHEAD_BYTES;
use crate::transaction::Transaction;

const MAX_BUFFERED_BYTES: usize = 16 << 20;
/// Sizes the first page of a scan.
const EXPECTED_RUN_LEN: usize = 64;

/// Lets a command that touches many elements read and write each run once.
#[derive(Default)]
pub(super) struct Buffer {
    /// The runs that were read since the last flush, by their subkeys.
    runs: BTreeMap<Bytes, Bytes>,
    edits: BTreeMap<Bytes, Option<Bytes>>,
    edit_bytes: usize,
}

impl Buffer {
    fn run_for(&self, subkey: &[u8]) -> Option<Item> {
        let (bound, run) = self.runs.range::<[u8], _>((Bound::Included(subkey), Bound::Unbounded)).next()?;
        (runs::first_subkey(run).ok()? <= subkey).then(|| (bound.clone(), run.clone()))
    }
}

impl Collection {
    /// The subkey and the value of the run to which `subkey` belongs. `None` beyond the last run.
    fn seek_run(&self, tx: &mut Transaction<'_>, subkey: &[u8]) -> Result<Option<Item>> {
        let mut found = self.buffer.borrow().run_for(subkey);
        if found.is_none() {
            let next_tag = subkey.first().and_then(|tag| tag.checked_add(1)).ok_or(Error::CORRUPT)?;
            self.walk_records(tx, subkey..&[next_tag], false, 1, |_, bound, run| {
                found = Some((bound, run));
                Ok(false)
            })?;
        }
        Ok(found)
    }

    pub(super) fn get_packed(&self, tx: &mut Transaction<'_>, subkey: &[u8]) -> Result<Option<Bytes>> {
        tx.charge(1, subkey.len())?;
        if let Some(edited) = self.buffer.borrow().edits.get(subkey) {
            return Ok(edited.clone());
        }
        let Some((bound, run)) = self.seek_run(tx, subkey)? else { return Ok(None) };
        if self.buffer.borrow_mut().runs.insert(bound, run.clone()).is_none() {
            tx.hold(1, run.len())?;
        }
        runs::find(&run, subkey)
    }

    pub(super) fn set_packed(&mut self, tx: &mut Transaction<'_>, subkey: &[u8], value: Option<Bytes>) -> Result<()> {
        tx.charge(1, 0)?;
        let buffer = self.buffer.get_mut();
        buffer.edit_bytes += HELD_OVERHEAD_BYTES + subkey.len() + value.as_ref().map_or(0, Bytes::len);
        buffer.edits.insert(Bytes::copy_from_slice(subkey), value);
        if buffer.edit_bytes > MAX_BUFFERED_BYTES { self.flush(tx) } else { Ok(()) }
    }

    /// Writes the buffered edits to the transaction.
    pub(super) fn flush(&self, tx: &mut Transaction<'_>) -> Result<()> {
        let mut edits = std::mem::take(&mut self.buffer.borrow_mut().edits).into_iter().peekable();
        while let Some(first) = edits.peek().map(|(subkey, _)| subkey.clone()) {
            let (bound, run) = self.seek_run(tx, &first)?.unzip();
            let belongs = |(subkey, _): &runs::Edit| match &bound {
                Some(bound) => subkey <= bound,
                None => subkey.first() == first.first(),
            };
            let stored = decode_items(run.unwrap_or_default())?;
            let elements = runs::merge(stored, std::iter::from_fn(|| edits.next_if(belongs)));
            self.write_runs(tx, bound, &elements)?;
        }
        self.buffer.take();
        Ok(())
    }

    /// Replaces the run at `bound`. The last new run takes its place, which avoids a tombstone.
    fn write_runs(&self, tx: &mut Transaction<'_>, mut bound: Option<Bytes>, elements: &[Item]) -> Result<()> {
        let mut runs = runs::split(elements).peekable();
        while let Some(run @ [.., (last, _)]) = runs.next() {
            let inherited = bound.take_if(|_| runs.peek().is_none());
            self.set_record(tx, inherited.as_ref().unwrap_or(last), Some(encode_items(Vec::new(), run)))?;
        }
        bound.map_or(Ok(()), |emptied| self.set_record(tx, &emptied, None))
    }

    pub(super) fn walk_packed(
        &self,
        tx: &mut Transaction<'_>,
        subkeys: Range<&[u8]>,
        reverse: bool,
        expected: usize,
        mut visit: impl FnMut(&mut Transaction<'_>, Bytes, Bytes) -> Result<bool>,
    ) -> Result<()> {
        self.flush(tx)?;
        let mut visit_run = |tx: &mut Transaction<'_>, run: Bytes| -> Result<bool> {
            let mut elements = decode_items(run)?.into_iter().filter(|(subkey, _)| subkeys.contains(&&subkey[..]));
            while let Some((subkey, value)) = if reverse { elements.next_back() } else { elements.next() } {
                tx.charge(1, 0)?;
                if !visit(tx, subkey, value)? {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        // The range's last elements can be in a run whose own subkey lies beyond it.
        let straddling = |tx: &mut Transaction<'_>| -> Result<Bytes> {
            let within_tag = subkeys.start.first() == subkeys.end.first();
            let found = if within_tag { self.seek_run(tx, subkeys.end)? } else { None };
            Ok(found.unwrap_or_default().1)
        };
        let mut more = !reverse || straddling(tx).and_then(|run| visit_run(tx, run))?;
        if more {
            self.walk_records(tx, subkeys.clone(), reverse, expected / EXPECTED_RUN_LEN, |tx, _, run| {
                more = visit_run(tx, run)?;
                Ok(more)
            })?;
        }
        if more && !reverse {
            straddling(tx).and_then(|run| visit_run(tx, run))?;
        }
        Ok(())
    }
}
