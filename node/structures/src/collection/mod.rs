//! Collections in their three representations: inline in the head, a record for each element, or [`packed`].
//!
//! This module hides the representation from the commands. [`members`] gives access by name, [`sorted`] by score and
//! rank, [`list`] by index, [`ordered`] by ranges of names, and [`fields`] with deadlines.

mod builder;
#[cfg(test)]
mod bulk_tests;
mod elements;
mod fields;
mod list;
mod list_edits;
mod load;
mod members;
mod ordered;
mod packed;
mod rewrite;
mod runs;
mod sorted;
mod sorted_removal;
#[cfg(test)]
mod tests;
mod timeline;
mod trimmed;

use std::cell::RefCell;

use bytes::Bytes;

pub(crate) use fields::{bucket_fields, decode_fields};
pub use members::Buckets;
pub(crate) use ordered::MAX_NAME_BYTES;
pub(crate) use sorted::{Position, Score, Window};
pub(crate) use timeline::{count_subkeys, decode_counts};

use crate::error::{Error, Result, ensure};
use crate::layout::{ELEMENT_OVERHEAD_BYTES, Header, Type, element_key};
use crate::limits::{
    MAX_ELEMENTS, MAX_INLINE_BYTES, MAX_INLINE_ELEMENTS, MAX_INLINE_FIELDS, MAX_KEY_BYTES, MAX_UNSPILLED_ELEMENTS,
};
use crate::string::is_string;
use crate::transaction::Transaction;
use crate::wire::{put_bytes, take_bytes};
use crate::{Entry, Kind, parse_integer};

/// A field with its value, or a member with its encoded score. In sets and lists the second part is empty.
pub(crate) type Item = (Bytes, Bytes);

/// An open collection. A missing key opens as an empty one. After a change, [`save`](Self::save) writes the head.
pub(crate) struct Collection {
    /// The key as the client names it.
    name: Bytes,
    /// The stored key of the head.
    key: Bytes,
    header: Header,
    /// The key's own expiry. The head's record may expire earlier, with the last field.
    expires_at_ms: u64,
    expiry: fields::Expiry,
    /// The items in insertion or list order, or sorted in a stream, unless the header has a generation.
    inline: Vec<Item>,
    /// It was not read from a head.
    created: bool,
    changed: bool,
    /// The number of members that were removed one by one.
    removed: usize,
    /// Whether a member with the lowest score was removed, and whether one with the highest.
    scores_stale: (bool, bool),
    buffer: RefCell<packed::Buffer>,
}

impl Collection {
    fn empty(tx: &Transaction<'_>, name: &Bytes, of: Type) -> Self {
        Self {
            name: name.clone(),
            key: tx.stored(name),
            header: Header::empty(of),
            expires_at_ms: 0,
            expiry: fields::Expiry::default(),
            inline: Vec::new(),
            created: true,
            changed: false,
            removed: 0,
            scores_stale: (false, false),
            buffer: RefCell::default(),
        }
    }

    pub(crate) fn open(tx: &mut Transaction<'_>, key: &Bytes, of: Type) -> Result<Self> {
        Self::open_any(tx, key, of, &[])
    }

    /// Opens a collection of type `of` or of one of the `others`.
    pub(crate) fn open_any(tx: &mut Transaction<'_>, key: &Bytes, of: Type, others: &[Type]) -> Result<Self> {
        let Some(entry) = tx.get(key)? else { return Ok(Self::empty(tx, key, of)) };
        let found = Self::decode(tx, key, entry)?;
        ensure(found.of() == of || others.contains(&found.of()), Error::WRONG_TYPE)?;
        Ok(found)
    }

    pub(crate) fn decode(tx: &mut Transaction<'_>, key: &Bytes, mut head: Entry) -> Result<Self> {
        ensure(head.kind == Kind::Collection && !is_string(&head), Error::WRONG_TYPE)?;
        let header = Header::decode(&mut head.value).ok_or(Error::CORRUPT)?;
        if header.generation.is_none() {
            tx.hold(header.len, 0)?;
        }
        let inline = decode_items(head.value)?;
        tx.charge(inline.len() / 4, 0)?;
        ensure(inline.len() == if header.generation.is_some() { 0 } else { header.len }, Error::CORRUPT)?;
        let mut collection = Self {
            header,
            inline,
            expires_at_ms: head.expires_at_ms,
            created: false,
            ..Self::empty(tx, key, header.of)
        };
        collection.open_deadlines(tx)?;
        Ok(collection)
    }

    /// Replaces the value at `key` with a collection of `items`, and returns their number. Names must be distinct,
    /// except in a list. Those of a stream must be sorted.
    pub(crate) fn store(
        tx: &mut Transaction<'_>,
        key: &Bytes,
        of: Type,
        items: Vec<Item>,
        expires_at_ms: u64,
    ) -> Result<usize> {
        let len = items.len();
        let changed = len > 0 || tx.metadata(key)?.is_some();
        let header = Header { len, ..Header::empty(of) };
        Self { header, inline: items, expires_at_ms, changed, ..Self::empty(tx, key, of) }.save(tx)?;
        Ok(len)
    }

    pub(crate) fn name(&self) -> &Bytes {
        &self.name
    }

    pub(crate) fn of(&self) -> Type {
        self.header.of
    }

    /// The number of stored items. [`live_len`](Self::live_len) leaves out the expired fields of a hash.
    pub(crate) fn len(&self) -> usize {
        self.header.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn is_inline(&self) -> bool {
        self.header.generation.is_none()
    }

    /// The name of the Redis encoding that is closest to the representation.
    pub(crate) fn encoding(&self) -> &'static str {
        match (self.of(), self.is_inline()) {
            (Type::Stream, _) => "stream",
            (Type::Set, true) if self.inline.iter().all(|item| parse_integer(&item.0).is_some()) => "intset",
            (Type::Hash, _) if self.has_deadlines() => "hashtable",
            (_, true) => "listpack",
            (Type::Hash | Type::Set, false) => "hashtable",
            (Type::SortedSet, false) => "skiplist",
            (Type::List, false) => "quicklist",
        }
    }

    /// The size of the keys and values, estimated from the head alone: every element counts as the largest one.
    pub(crate) fn estimated_bytes(&self) -> usize {
        let head = self.key.len() + self.header.encode().len();
        if self.is_inline() {
            return head + payload_bytes(&self.inline) + 2 * self.len();
        }
        let key_bytes = if self.header.packed { 0 } else { self.key.len() + ELEMENT_OVERHEAD_BYTES };
        self.elements_for(self.len()).saturating_mul(key_bytes + self.header.largest as usize).saturating_add(head)
    }

    /// The number of elements that so many items take outside the head.
    fn elements_for(&self, items: usize) -> usize {
        items.saturating_mul(if self.of() == Type::SortedSet || self.has_deadlines() { 2 } else { 1 })
    }

    /// All items. Those of lists, sorted sets and streams are in order.
    pub(crate) fn items(&self, tx: &mut Transaction<'_>) -> Result<Vec<Item>> {
        tx.check_budget(self.len().saturating_sub(self.volatile_len()))?;
        match self.of() {
            Type::List => Ok(self.slice(tx, 0..self.len())?.into_iter().map(bare).collect()),
            Type::SortedSet => {
                Ok(self.by_rank(tx, 0..self.len(), false)?.into_iter().map(Position::into_item).collect())
            }
            Type::Hash | Type::Set => Ok(self.scan(tx, 0, usize::MAX)?.1),
            Type::Stream => self.items_in(tx, ordered::ALL_NAMES),
        }
    }

    /// The first parts of all items.
    pub(crate) fn names(&self, tx: &mut Transaction<'_>) -> Result<Vec<Bytes>> {
        Ok(self.items(tx)?.into_iter().map(|(name, _)| name).collect())
    }

    /// Removes all items in constant time.
    pub(crate) fn clear(&mut self) {
        self.changed |= !self.is_empty();
        self.header = Header::empty(self.of());
        self.inline.clear();
        self.expiry = fields::Expiry::default();
        self.buffer.take();
    }

    /// Writes the head if the collection changed, or deletes it if the collection became empty.
    pub(crate) fn save(mut self, tx: &mut Transaction<'_>) -> Result<()> {
        if !self.changed {
            return Ok(());
        }
        if !self.is_empty() {
            self.settle_deadlines(tx)?;
        }
        if self.is_empty() {
            return tx.delete(&self.name);
        }
        ensure(self.len() <= MAX_ELEMENTS, Error::limit("ERR collection exceeds the limit of 4294967295 elements"))?;
        self.renew_by_chance(tx)?;
        self.spill_if_large(tx)?;
        self.flush(tx)?;
        self.narrow_scores(tx)?;
        ensure(self.inline.len() <= MAX_UNSPILLED_ELEMENTS, Error::TOO_MANY_UNSPILLED)?;
        let (value, expires_at_ms) = self.encode_head();
        if self.created && matches!(self.of(), Type::List | Type::SortedSet | Type::Stream) {
            tx.wake(&self.name);
        }
        tx.put(&self.name, Entry::new(Kind::Collection, value, expires_at_ms))
    }

    fn can_spill(&self, tx: &Transaction<'_>) -> bool {
        let fits = self.key.len() + ELEMENT_OVERHEAD_BYTES + sorted::MAX_SUBKEY_BYTES <= MAX_KEY_BYTES;
        // A shard that has the head and the last possible element key has all keys between them.
        fits && tx.owns(&element_key(&self.key, u64::MAX, &[u8::MAX]))
    }

    /// Moves the inline items to element records of a new generation.
    fn spill_if_large(&mut self, tx: &mut Transaction<'_>) -> Result<()> {
        let max_len = if self.of() == Type::Hash && tx.is_v3() { MAX_INLINE_FIELDS } else { MAX_INLINE_ELEMENTS };
        let large = self.inline.len() > max_len || payload_bytes(&self.inline) > MAX_INLINE_BYTES;
        if !(large && self.can_spill(tx)) || self.expiry.is_maintenance {
            return Ok(());
        }
        self.start_generation(tx);
        tx.spilled.extend(self.header.generation.map(|generation| (generation, self.key.clone())));
        let mut items = std::mem::take(&mut self.inline);
        if self.of() == Type::Hash {
            items = self.write_volatile(tx, items)?;
        }
        match self.of() {
            Type::List => self.write_from(tx, 0, items.into_iter().map(|(element, _)| element)),
            Type::Stream => self.write_ordered(tx, items),
            Type::Hash | Type::Set | Type::SortedSet => self.write_members(tx, items),
        }
    }
}

/// The first byte of the subkeys that hold each item once, in the order of the type if it has one.
pub(crate) const fn listing_tag(of: Type) -> u8 {
    match of {
        Type::Hash | Type::Set => members::TAG,
        Type::SortedSet => sorted::TAG,
        Type::List => list::TAG,
        Type::Stream => ordered::TAG,
    }
}

/// The items of a record under the [`listing_tag`]. `rest` is its subkey after the tag.
pub(crate) fn listed_items(of: Type, mut rest: Bytes, value: Bytes) -> Result<Vec<Item>> {
    match of {
        Type::Hash | Type::Set => decode_items(value),
        Type::List => Ok(vec![bare(value)]),
        Type::Stream => Ok(vec![(rest, value)]),
        Type::SortedSet => {
            let score = Score::decode(&rest)?.encode();
            let prefix = rest.split_off(score.len());
            Ok(sorted::indexed_members(prefix, value, false)?.map(|member| (member, score.clone())).collect())
        }
    }
}

/// The item of a set member or list element.
pub(crate) fn bare(name: Bytes) -> Item {
    (name, Bytes::new())
}

fn payload_bytes(items: &[Item]) -> usize {
    items.iter().map(|(name, value)| name.len() + value.len()).sum()
}

fn encode_items(mut out: Vec<u8>, items: &[Item]) -> Bytes {
    out.reserve_exact(payload_bytes(items) + 8 * items.len());
    for (name, value) in items {
        put_bytes(&mut out, name);
        put_bytes(&mut out, value);
    }
    out.into()
}

pub(crate) fn decode_items(mut input: Bytes) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    while !input.is_empty() {
        items.push(take_bytes(&mut input).zip(take_bytes(&mut input)).ok_or(Error::CORRUPT)?);
    }
    Ok(items)
}
