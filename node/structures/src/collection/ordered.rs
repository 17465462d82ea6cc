//! Access to an ordered map of names to values, which is how a stream is stored.

use std::ops::Range;

use bytes::Bytes;

use super::rewrite::keep_all;
use super::{Collection, Item};
use crate::error::{Error, Result, ensure};
use crate::transaction::Transaction;

pub(super) const TAG: u8 = b'x';
pub(crate) const MAX_NAME_BYTES: usize = 1024;
pub(super) const ALL_NAMES: Range<&[u8]> = &[]..&[u8::MAX];

pub(super) fn subkey(name: &[u8]) -> Vec<u8> {
    [&[TAG], name].concat()
}

fn check_name(name: &[u8]) -> Result<()> {
    ensure(name.len() <= MAX_NAME_BYTES && ALL_NAMES.contains(&name), Error::CORRUPT)
}

impl Collection {
    /// The index of the first inline item at or after `name`.
    fn lower_bound(&self, name: &[u8]) -> usize {
        self.inline.partition_point(|item| item.0 < *name)
    }

    pub(crate) fn item(&self, tx: &mut Transaction<'_>, name: &[u8]) -> Result<Option<Bytes>> {
        if !self.is_inline() {
            return self.get_element(tx, &subkey(name));
        }
        tx.charge(1, name.len())?;
        Ok(self.inline.get(self.lower_bound(name)).filter(|item| item.0 == name).map(|item| item.1.clone()))
    }

    /// Sets or removes an item. The caller knows whether it `existed`, which saves a read.
    pub(crate) fn set_item(
        &mut self,
        tx: &mut Transaction<'_>,
        name: &[u8],
        value: Option<Bytes>,
        existed: bool,
    ) -> Result<()> {
        check_name(name)?;
        if self.header.trimmed {
            self.untrim(tx, &subkey(name))?;
        }
        self.changed = true;
        self.header.len = (self.len() + usize::from(value.is_some())).saturating_sub(usize::from(existed));
        if !self.is_inline() {
            return self.set_element(tx, &subkey(name), value);
        }
        let at = self.lower_bound(name);
        tx.charge(1 + (self.inline.len() - at) / 64, name.len())?;
        ensure(self.inline.get(at).is_some_and(|item| item.0 == name) == existed, Error::CORRUPT)?;
        self.inline.splice(at..at + usize::from(existed), value.map(|value| (Bytes::copy_from_slice(name), value)));
        Ok(())
    }

    /// Removes the items in a range of names. The caller knows their `count`.
    pub(crate) fn remove_items(&mut self, tx: &mut Transaction<'_>, names: Range<&[u8]>, count: usize) -> Result<()> {
        if count == 0 {
            return Ok(());
        }
        if self.prefers_rewrite(tx, count) {
            let kept = [vec![TAG]..subkey(names.start), subkey(names.end)..vec![TAG + 1]];
            return self.rewrite(tx, self.len().saturating_sub(count), kept, keep_all);
        }
        let mut doomed = Vec::new();
        self.walk_items(tx, names, false, count, |tx, (name, _)| {
            tx.hold(1, 0)?;
            doomed.push(name.to_vec());
            Ok(doomed.len() < count)
        })?;
        ensure(doomed.len() == count, Error::CORRUPT)?;
        doomed.iter().rev().try_for_each(|name| self.set_item(tx, name, None, true))
    }

    /// Removes the `count` items that are `doomed` by rewriting the others, if that is better than deleting them. Returns whether it did.
    pub(crate) fn try_rewrite_without(
        &mut self,
        tx: &mut Transaction<'_>,
        count: usize,
        doomed: impl Fn(Item) -> bool,
    ) -> Result<bool> {
        if !(tx.is_v3() && self.prefers_rewrite(tx, count)) {
            return Ok(false);
        }
        let filter = |subkey: &Bytes, value: Bytes| Ok((!doomed((subkey.slice(1..), value.clone()))).then_some(value));
        self.rewrite(tx, self.len().saturating_sub(count), self.all_subkeys(), filter).map(|()| true)
    }

    /// Calls `visit` with the items in a range of names, until it returns `false`. It is `expected` to take so many.
    pub(crate) fn walk_items(
        &self,
        tx: &mut Transaction<'_>,
        names: Range<&[u8]>,
        reverse: bool,
        expected: usize,
        mut visit: impl FnMut(&mut Transaction<'_>, Item) -> Result<bool>,
    ) -> Result<()> {
        if !self.is_inline() {
            let (start, end) = (subkey(names.start), subkey(names.end));
            return self.walk_elements(tx, &start[..]..&end[..], reverse, expected, |tx, subkey, value| {
                visit(tx, (subkey.slice(1..), value))
            });
        }
        let indexes = self.lower_bound(names.start)..self.lower_bound(names.end);
        let mut items = self.inline.get(indexes).unwrap_or_default().iter();
        while let Some(item) = if reverse { items.next_back() } else { items.next() } {
            tx.charge(1, 0)?;
            if !visit(tx, item.clone())? {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn items_in(&self, tx: &mut Transaction<'_>, names: Range<&[u8]>) -> Result<Vec<Item>> {
        let mut items = Vec::new();
        self.walk_items(tx, names, false, self.len(), |tx, item| {
            // A name is a slice of its record's key, which it keeps alive.
            tx.hold(1, self.key.len() + item.0.len() + item.1.len())?;
            items.push(item);
            Ok(true)
        })?;
        Ok(items)
    }

    /// Fills a new generation.
    pub(super) fn write_ordered(&mut self, tx: &mut Transaction<'_>, items: Vec<Item>) -> Result<()> {
        items.into_iter().try_for_each(|(name, value)| {
            check_name(&name)?;
            self.set_element(tx, &subkey(&name), Some(value))
        })
    }
}
