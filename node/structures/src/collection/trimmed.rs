//! Trims a list or a stream by moving a bound in its head, whatever the number of elements.
//!
//! The elements beyond the bounds stay in their generation until the sweeper deletes them. No read may return them.

use std::ops::Range;

use super::elements::numbered;
use super::rewrite::{BULK_ELEMENTS, Subkeys, keep_all};
use super::{Collection, list, ordered, runs};
use crate::error::Result;
use crate::layout::{Header, Type, sweep_marker};
use crate::stream::entry_name;
use crate::transaction::Transaction;
use crate::{Entry, Kind};

impl Header {
    /// The ascending ranges of subkeys that hold only trimmed elements.
    pub(crate) fn trimmed_subkeys(&self) -> Vec<Subkeys> {
        let position = |position| numbered(list::TAG, position).to_vec();
        let entry = |id| ordered::subkey(&entry_name(id));
        match self.of {
            Type::List if self.trimmed => {
                vec![position(0)..position(self.first), position(self.first + self.len as u64)..position(u64::MAX)]
            }
            Type::Stream if self.trimmed => Vec::from([entry(0)..entry(self.floor)]),
            _ => Vec::new(),
        }
    }

    pub(crate) fn is_trimmed(&self, subkey: &[u8]) -> bool {
        self.trimmed && self.trimmed_subkeys().iter().any(|range| contains(range, subkey))
    }

    /// If a record holds only trimmed elements, the end of their range.
    pub(crate) fn trimmed_until(&self, subkey: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let range = self.trimmed_subkeys().into_iter().find(|range| contains(range, subkey))?;
        (!self.packed || contains(&range, runs::first_subkey(value).ok()?)).then_some(range.end)
    }

    /// The parts of a range without trimmed elements, ascending.
    pub(super) fn untrimmed(&self, subkeys: Range<&[u8]>) -> Vec<Subkeys> {
        let (mut parts, mut start) = (Vec::new(), subkeys.start.to_vec());
        for trimmed in self.trimmed_subkeys() {
            parts.push(start.clone()..trimmed.start.min(subkeys.end.to_vec()));
            start = start.max(trimmed.end);
        }
        parts.push(start..subkeys.end.to_vec());
        parts.retain(|part| part.start < part.end);
        parts
    }
}

fn contains(range: &Subkeys, subkey: &[u8]) -> bool {
    (&range.start[..]..&range.end[..]).contains(&subkey)
}

impl Collection {
    /// Whether to remove `count` elements at the ends by moving the bounds.
    pub(crate) fn trims_by_bounds(&self, tx: &Transaction<'_>, count: usize) -> bool {
        tx.is_v3() && !self.is_inline() && (count > BULK_ELEMENTS || !self.can_delete(tx, count, 0))
    }

    /// Keeps only a range of a list, which must not be empty.
    pub(super) fn bound_list(&mut self, tx: &mut Transaction<'_>, kept: Range<usize>) -> Result<()> {
        self.header.first += kept.start as u64;
        self.bound(tx, kept.len())
    }

    /// Removes the `count` entries of a stream that precede `id`.
    pub(crate) fn bound_stream(&mut self, tx: &mut Transaction<'_>, id: u128, count: usize) -> Result<()> {
        self.header.floor = id;
        self.bound(tx, self.len().saturating_sub(count))
    }

    fn bound(&mut self, tx: &mut Transaction<'_>, len: usize) -> Result<()> {
        (self.header.len, self.header.trimmed, self.changed) = (len, true, true);
        self.request_sweep(tx)
    }

    /// Must precede the write of a stream's item. `XSETID` lets an empty stream reuse the ids of trimmed entries.
    pub(super) fn untrim(&mut self, tx: &mut Transaction<'_>, subkey: &[u8]) -> Result<()> {
        if self.header.is_trimmed(subkey) { self.rewrite(tx, self.len(), self.all_subkeys(), keep_all) } else { Ok(()) }
    }

    /// Tells the sweeper that the collection leaves much garbage, which the write of its head does not show.
    pub(super) fn request_sweep(&self, tx: &mut Transaction<'_>) -> Result<()> {
        tx.put_record(&sweep_marker(&self.key), Entry::new(Kind::Element, bytes::Bytes::new(), 0))
    }
}
