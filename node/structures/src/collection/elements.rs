//! Reads and writes a collection's elements by subkey.

use std::ops::Range;

use bytes::Bytes;

use super::runs::MAX_RUN_BYTES;
use super::{Collection, Item, Window, decode_items, encode_items};
use crate::error::{Error, Result, ensure};
use crate::layout::{ELEMENT_OVERHEAD_BYTES, element_key};
use crate::transaction::Transaction;
use crate::{Entry, Kind};

const MAX_PAGE_RECORDS: usize = 1024;
const MAX_PAGE_BYTES: usize = 16 << 20;

/// A subkey made of a tag and a number, ordered by the number.
pub(super) fn numbered(tag: u8, number: u64) -> [u8; 9] {
    let [a, b, c, d, e, f, g, h] = number.to_be_bytes();
    [tag, a, b, c, d, e, f, g, h]
}

impl Collection {
    fn element_key(&self, subkey: &[u8]) -> Bytes {
        element_key(&self.key, self.header.generation.unwrap_or(0), subkey)
    }

    pub(super) fn get_element(&self, tx: &mut Transaction<'_>, subkey: &[u8]) -> Result<Option<Bytes>> {
        if self.header.is_trimmed(subkey) {
            return Ok(None);
        }
        if self.header.packed {
            return self.get_packed(tx, subkey);
        }
        Ok(tx.get_record_if(&self.element_key(subkey), self.has_stored_elements(tx))?.map(|entry| entry.value))
    }

    /// Announces the elements that [`get_element`](Self::get_element) will be asked for.
    pub(super) fn prefetch_elements(
        &self,
        tx: &mut Transaction<'_>,
        subkeys: impl Iterator<Item = [u8; 9]>,
    ) -> Result<()> {
        if self.header.packed || !self.has_stored_elements(tx) {
            return Ok(());
        }
        tx.prefetch(subkeys.map(|subkey| self.element_key(&subkey)))
    }

    fn has_stored_elements(&self, tx: &Transaction<'_>) -> bool {
        self.header.generation.is_some_and(|generation| tx.spilled.get(&generation) != Some(&self.key))
    }

    /// Writes an element, or deletes it if `value` is `None`.
    pub(super) fn set_element(&mut self, tx: &mut Transaction<'_>, subkey: &[u8], value: Option<Bytes>) -> Result<()> {
        let bytes = value.as_ref().map_or(0, Bytes::len);
        self.header.largest = self.header.largest.max(u32::try_from(bytes).unwrap_or(u32::MAX));
        if self.header.packed { self.set_packed(tx, subkey, value) } else { self.set_record(tx, subkey, value) }
    }

    pub(super) fn set_record(&self, tx: &mut Transaction<'_>, subkey: &[u8], value: Option<Bytes>) -> Result<()> {
        let key = self.element_key(subkey);
        ensure(tx.owns(&key), Error::DIVIDED_COLLECTION)?;
        let Some(value) = value else { return tx.delete_record(&key) };
        tx.put_record(&key, Entry::new(Kind::Element, value, 0))
    }

    /// Reads a bucket: an element with the items that share a subkey, nearly always one.
    pub(super) fn get_bucket(&self, tx: &mut Transaction<'_>, subkey: &[u8]) -> Result<Vec<Item>> {
        decode_items(self.get_element(tx, subkey)?.unwrap_or_default())
    }

    pub(super) fn set_bucket(&mut self, tx: &mut Transaction<'_>, subkey: &[u8], items: &[Item]) -> Result<()> {
        self.set_element(tx, subkey, (!items.is_empty()).then(|| encode_items(Vec::new(), items)))
    }

    pub(super) fn max_page_records(&self) -> usize {
        (MAX_PAGE_BYTES / MAX_RUN_BYTES.max(self.header.largest as usize)).clamp(1, MAX_PAGE_RECORDS)
    }

    /// Calls `visit` with the number in each subkey, the rest of the subkey and the value, until it returns `false`.
    /// Pages start at `expected` records and double.
    pub(super) fn walk(
        &self,
        tx: &mut Transaction<'_>,
        subkeys: Range<&[u8]>,
        reverse: bool,
        expected: usize,
        mut visit: impl FnMut(&mut Transaction<'_>, u64, Bytes, Bytes) -> Result<bool>,
    ) -> Result<()> {
        self.walk_elements(tx, subkeys, reverse, expected, |tx, subkey, value| {
            let (number, rest) = subkey.get(1..).and_then(<[u8]>::split_first_chunk).ok_or(Error::CORRUPT)?;
            visit(tx, u64::from_be_bytes(*number), subkey.slice_ref(rest), value)
        })
    }

    /// As [`walk`](Self::walk), with whole subkeys.
    pub(super) fn walk_elements(
        &self,
        tx: &mut Transaction<'_>,
        subkeys: Range<&[u8]>,
        reverse: bool,
        expected: usize,
        mut visit: impl FnMut(&mut Transaction<'_>, Bytes, Bytes) -> Result<bool>,
    ) -> Result<()> {
        let mut walk = |tx: &mut Transaction<'_>, subkeys: Range<&[u8]>| -> Result<bool> {
            let mut more = true;
            let visit =
                |tx: &mut Transaction<'_>, subkey, value| visit(tx, subkey, value).inspect(|wanted| more = *wanted);
            if self.header.packed {
                self.walk_packed(tx, subkeys, reverse, expected, visit)?;
            } else {
                self.walk_records(tx, subkeys, reverse, expected, visit)?;
            }
            Ok(more)
        };
        if !self.header.trimmed {
            return walk(tx, subkeys).map(drop);
        }
        for part in (Window { reverse, ..Window::ALL }).apply(self.header.untrimmed(subkeys)) {
            if !walk(tx, &part.start[..]..&part.end[..])? {
                break;
            }
        }
        Ok(())
    }

    pub(super) fn walk_records(
        &self,
        tx: &mut Transaction<'_>,
        subkeys: Range<&[u8]>,
        reverse: bool,
        expected: usize,
        mut visit: impl FnMut(&mut Transaction<'_>, Bytes, Bytes) -> Result<bool>,
    ) -> Result<()> {
        let (mut start, mut end) = (self.element_key(subkeys.start), self.element_key(subkeys.end));
        let max_limit = self.max_page_records();
        let mut limit = expected.clamp(1, max_limit);
        let subkey_at = self.key.len() + ELEMENT_OVERHEAD_BYTES;
        while start < end {
            let page = tx.page(&start, &end, reverse, limit)?;
            for (key, value) in page.records {
                let subkey = key.get(subkey_at..).ok_or(Error::CORRUPT)?;
                if !visit(tx, key.slice_ref(subkey), value)? {
                    return Ok(());
                }
            }
            match page.last {
                Some(last) if reverse => end = last,
                Some(last) => start = [&last[..], &[0]].concat().into(),
                None => break,
            }
            limit = max_limit.min(limit * 2);
        }
        Ok(())
    }
}
