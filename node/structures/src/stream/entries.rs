//! An open stream and its entries.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::items::{Id, METADATA, Metadata, decode_fields, entry_item, entry_name, id_in, successor};
use crate::collection::{Collection, Item};
use crate::error::{Error, Result};
use crate::layout::Type;
use crate::transaction::Transaction;

pub(crate) const ALL_IDS: RangeInclusive<Id> = 0..=Id::MAX;

pub(crate) struct StreamEntry {
    pub id: Id,
    /// Alternating fields and values.
    pub fields: Vec<Bytes>,
}

impl StreamEntry {
    fn decode(tx: &mut Transaction<'_>, id: Id, value: Bytes) -> Result<Self> {
        let fields = decode_fields(value).ok_or(Error::CORRUPT)?;
        tx.hold(1 + fields.len() / 2, 0)?;
        Ok(Self { id, fields })
    }
}

/// An open stream. A missing key opens as an empty one, which [`save`](Self::save) creates if it was changed.
pub(crate) struct Stream {
    pub(super) items: Collection,
    pub metadata: Metadata,
    stored: Option<Metadata>,
}

impl Stream {
    pub(crate) fn open(tx: &mut Transaction<'_>, key: &Bytes) -> Result<Self> {
        let items = Collection::open(tx, key, Type::Stream)?;
        let read = || items.item(tx, &[METADATA])?.and_then(Metadata::decode).ok_or(Error::CORRUPT);
        let stored = (!items.is_empty()).then(read).transpose()?;
        Ok(Self { items, metadata: stored.unwrap_or_default(), stored })
    }

    pub(crate) fn exists(&self) -> bool {
        self.stored.is_some()
    }

    pub(crate) fn len(&self) -> usize {
        usize::try_from(self.metadata.length).unwrap_or(usize::MAX)
    }

    pub(crate) fn save(mut self, tx: &mut Transaction<'_>) -> Result<()> {
        if self.metadata != self.stored.unwrap_or_default() {
            self.items.set_item(tx, &[METADATA], Some(self.metadata.encode()), self.exists())?;
        }
        self.items.save(tx)
    }

    /// Runs work whose length depends on the size of the stream. See [`Transaction::bulk`].
    pub(super) fn bulk<T>(
        &mut self,
        tx: &mut Transaction<'_>,
        work: impl FnOnce(&mut Self, &mut Transaction<'_>) -> Result<T>,
    ) -> Result<T> {
        tx.bulk(&tx.stored(self.items.name()), |tx| work(self, tx))
    }

    pub(super) fn put(&mut self, tx: &mut Transaction<'_>, (name, value): Item, existed: bool) -> Result<()> {
        self.items.set_item(tx, &name, Some(value), existed)
    }

    /// Adds an entry. `id` must exceed the last id.
    pub(crate) fn append(&mut self, tx: &mut Transaction<'_>, id: Id, fields: &[Bytes]) -> Result<()> {
        let metadata = &mut self.metadata;
        if metadata.length == 0 {
            metadata.first_id = id;
        }
        metadata.last_id = id;
        metadata.length = metadata.length.saturating_add(1);
        metadata.entries_added = metadata.entries_added.saturating_add(1);
        self.put(tx, entry_item(id, fields), false)
    }

    /// Removes entries, and returns how many existed.
    pub(crate) fn delete(&mut self, tx: &mut Transaction<'_>, ids: &[Id]) -> Result<usize> {
        let before = self.len();
        self.items.unpack_for(tx, ids.len())?;
        for &id in ids {
            if self.contains(tx, id)? {
                self.items.set_item(tx, &entry_name(id), None, true)?;
                self.metadata.length = self.metadata.length.saturating_sub(1);
                self.metadata.max_deleted_id = self.metadata.max_deleted_id.max(id);
            }
        }
        if ids.contains(&self.metadata.first_id) {
            self.metadata.first_id = self.nth_id(tx, 0, false)?.unwrap_or(0);
        }
        Ok(before - self.len())
    }

    pub(crate) fn contains(&self, tx: &mut Transaction<'_>, id: Id) -> Result<bool> {
        tx.transient(|tx| Ok(self.items.item(tx, &entry_name(id))?.is_some()))
    }

    pub(crate) fn entry(&self, tx: &mut Transaction<'_>, id: Id) -> Result<Option<StreamEntry>> {
        self.items.item(tx, &entry_name(id))?.map(|value| StreamEntry::decode(tx, id, value)).transpose()
    }

    /// The first `count` entries in `ids`, or the last ones in descending order.
    pub(crate) fn range(
        &self,
        tx: &mut Transaction<'_>,
        ids: RangeInclusive<Id>,
        reverse: bool,
        count: usize,
    ) -> Result<Vec<StreamEntry>> {
        let mut entries = Vec::new();
        self.visit(tx, ids, reverse, count, |tx, id, value| {
            tx.hold(0, value.len())?;
            entries.push(StreamEntry::decode(tx, id, value)?);
            Ok(())
        })?;
        Ok(entries)
    }

    /// The first `count` entries with an id above `id`.
    pub(crate) fn after(&self, tx: &mut Transaction<'_>, id: Id, count: usize) -> Result<Vec<StreamEntry>> {
        id.checked_add(1).map_or(Ok(Vec::new()), |start| self.range(tx, start..=Id::MAX, false, count))
    }

    /// The id of the entry at `index`, counted from the newest if `reverse`.
    pub(crate) fn nth_id(&self, tx: &mut Transaction<'_>, index: usize, reverse: bool) -> Result<Option<Id>> {
        let mut last = None;
        let visited = self.visit(tx, ALL_IDS, reverse, index.saturating_add(1), |_, id, _| {
            last = Some(id);
            Ok(())
        })?;
        Ok(last.filter(|_| visited > index))
    }

    /// Passes up to `count` entries to `emit`, and returns their number.
    pub(super) fn visit(
        &self,
        tx: &mut Transaction<'_>,
        ids: RangeInclusive<Id>,
        reverse: bool,
        count: usize,
        mut emit: impl FnMut(&mut Transaction<'_>, Id, Bytes) -> Result<()>,
    ) -> Result<usize> {
        let (first, last) = (self.metadata.first_id.max(*ids.start()), self.metadata.last_id.min(*ids.end()));
        let (count, mut visited) = (count.min(self.len()), 0);
        if count > 0 && first <= last {
            let (start, end) = (entry_name(first), successor(entry_name(last)));
            self.items.walk_items(tx, &start[..]..&end[..], reverse, count, |tx, (name, value)| {
                emit(tx, id_in(&name).ok_or(Error::CORRUPT)?, value)?;
                visited += 1;
                Ok(visited < count)
            })?;
        }
        Ok(visited)
    }
}
