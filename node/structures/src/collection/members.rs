//! Access by name to hashes, sets and sorted sets.
//!
//! Element records are buckets keyed by the hash of the name. Names of any length therefore fit, a scan cursor is just
//! a hash, and a random member is one seek away.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::elements::numbered;
use super::sorted::{PREFIX_BYTES, without};
use super::{Collection, Item, decode_items, encode_items};
use crate::error::Result;
use crate::layout::{Header, Type, element_key};
use crate::mix::hash;
use crate::parse_integer;
use crate::portable::Element;
use crate::transaction::Transaction;

pub(super) const TAG: u8 = b'm';
/// Leaves 53 bits, so that clients that parse cursors as doubles lose nothing.
const HASH_SHIFT: u32 = 11;
/// The number of hashes.
pub(super) const BUCKETS: u64 = 1 << (u64::BITS - HASH_SHIFT);
/// Extra members read for a sample, which evens out the gaps between hashes.
const SAMPLE_MARGIN: usize = 16;

pub(super) fn bucket_of(name: &[u8]) -> u64 {
    hash(name) >> HASH_SHIFT
}

pub(super) fn subkey(name: &[u8]) -> [u8; 9] {
    numbered(TAG, bucket_of(name))
}

fn find(items: &[Item], name: &Bytes) -> Option<Bytes> {
    items.iter().find(|item| item.0 == name).map(|item| item.1.clone())
}

/// Sets or removes an item, and returns its previous value.
pub(super) fn replace(items: &mut Vec<Item>, name: &Bytes, value: Option<Bytes>) -> Option<Bytes> {
    match (items.iter().position(|item| item.0 == name), value) {
        (Some(at), Some(value)) => items.get_mut(at).map(|item| std::mem::replace(&mut item.1, value)),
        (Some(at), None) => Some(items.remove(at).1),
        (None, value) => {
            items.extend(value.map(|value| (name.clone(), value)));
            None
        }
    }
}

/// The records in which a large hash, set or sorted set finds its members by name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Buckets {
    /// The range of their keys.
    pub keys: Range<Bytes>,
    /// An upper bound on their number.
    pub len: usize,
    /// An upper bound on the size of their keys and values.
    pub bytes: usize,
}

impl Buckets {
    /// The buckets of the head with this key and value. `None` if it has none, or if they are packed.
    pub fn of(key: &[u8], mut head: &[u8]) -> Option<Self> {
        let header = Header::decode(&mut head)?;
        let has_buckets = !header.packed && matches!(header.of, Type::Hash | Type::Set | Type::SortedSet);
        let generation = header.generation.filter(|_| has_buckets)?;
        let keys = element_key(key, generation, &[TAG])..element_key(key, generation, &[TAG + 1]);
        let record_bytes = keys.start.len() + size_of::<u64>() + header.largest as usize;
        Some(Self { keys, len: header.len, bytes: header.len.saturating_mul(record_bytes) })
    }
}

impl Collection {
    /// Announces the members that a command will read or change, so that a remote store needs one call for all.
    pub(crate) fn prefetch<'a>(
        &self,
        tx: &mut Transaction<'_>,
        names: impl IntoIterator<Item = &'a Bytes>,
    ) -> Result<()> {
        let numbers = names.into_iter().flat_map(|name| self.bucket_numbers(bucket_of(name)));
        self.prefetch_elements(tx, numbers.map(|number| numbered(TAG, number)))
    }

    pub(crate) fn get(&self, tx: &mut Transaction<'_>, name: &Bytes) -> Result<Option<Bytes>> {
        if self.has_deadlines() {
            return Ok(self.field(tx, name)?.map(|field| field.value));
        }
        self.charge_lookup(tx, name)?;
        Ok(if self.is_inline() { find(&self.inline, name) } else { find(&self.get_bucket(tx, &subkey(name))?, name) })
    }

    /// Adds or updates a member, and returns whether it is new. A field loses its deadline.
    pub(crate) fn insert(&mut self, tx: &mut Transaction<'_>, name: &Bytes, value: Bytes) -> Result<bool> {
        if self.has_deadlines() {
            return self.insert_field(tx, Element::field(name.clone(), value, 0));
        }
        let added = self.update(tx, name, Some(value))?.is_none();
        self.header.len += usize::from(added);
        // As in Redis, writing a field's current value still aborts the transactions that watch the hash.
        self.changed |= self.of() == Type::Hash;
        self.spill_if_large(tx)?;
        Ok(added)
    }

    /// Removes members, and returns how many existed.
    pub(crate) fn remove<'a>(
        &mut self,
        tx: &mut Transaction<'_>,
        names: impl IntoIterator<Item = &'a Bytes> + Clone,
    ) -> Result<usize> {
        self.unpack_for(tx, names.clone().into_iter().size_hint().0)?;
        self.prefetch(tx, names.clone())?;
        let mut removed = 0;
        if self.has_deadlines() {
            for name in names {
                removed += usize::from(self.replace_field(tx, name, None)?.is_some());
            }
            return Ok(removed);
        }
        for name in names {
            removed += usize::from(self.update(tx, name, None)?.is_some());
        }
        self.header.len = self.len().saturating_sub(removed);
        self.removed += removed;
        Ok(removed)
    }

    /// Removes distinct members that a set or sorted set has. If their deletions do not fit the program, it rewrites the others.
    pub(crate) fn remove_popped<'a>(
        &mut self,
        tx: &mut Transaction<'_>,
        members: impl ExactSizeIterator<Item = &'a Bytes> + Clone,
    ) -> Result<()> {
        let kept = self.len().saturating_sub(members.len());
        if kept == 0 {
            self.clear();
            return Ok(());
        }
        let key_bytes: usize = members.clone().map(|member| member.len().min(PREFIX_BYTES)).sum();
        if !tx.is_v3() || self.can_delete(tx, members.len(), 2 * key_bytes) {
            return self.remove(tx, members).map(drop);
        }
        let (popped, is_sorted) = (BTreeSet::from_iter(members), self.of() == Type::SortedSet);
        self.scores_stale = (is_sorted, is_sorted);
        self.rewrite(tx, kept, self.all_subkeys(), |subkey, value| {
            if is_sorted {
                return without(|position| !popped.contains(&position.member), subkey, value);
            }
            let mut bucket = decode_items(value)?;
            bucket.retain(|(member, _)| !popped.contains(member));
            Ok((!bucket.is_empty()).then(|| encode_items(Vec::new(), &bucket)))
        })
    }

    pub(super) fn charge_lookup(&self, tx: &mut Transaction<'_>, name: &Bytes) -> Result<()> {
        tx.charge(self.inline.len().div_ceil(64), name.len())
    }

    fn update(&mut self, tx: &mut Transaction<'_>, name: &Bytes, value: Option<Bytes>) -> Result<Option<Bytes>> {
        self.charge_lookup(tx, name)?;
        let previous;
        if self.is_inline() {
            previous = replace(&mut self.inline, name, value.clone());
        } else {
            let subkey = subkey(name);
            let mut bucket = self.get_bucket(tx, &subkey)?;
            previous = replace(&mut bucket, name, value.clone());
            if previous != value {
                self.set_bucket(tx, &subkey, &bucket)?;
                self.reindex(tx, name, previous.as_ref(), value.as_ref())?;
            }
        }
        self.changed |= previous != value;
        Ok(previous)
    }

    /// Fills a new generation without reading its buckets.
    pub(super) fn write_members(&mut self, tx: &mut Transaction<'_>, items: Vec<Item>) -> Result<()> {
        let mut buckets = BTreeMap::<_, Vec<Item>>::new();
        for (name, value) in items {
            self.reindex(tx, &name, None, Some(&value))?;
            buckets.entry(subkey(&name)).or_insert_with(|| Vec::with_capacity(1)).push((name, value));
        }
        buckets.iter().try_for_each(|(subkey, bucket)| self.set_bucket(tx, subkey, bucket))
    }

    /// The next cursor, 0 at the end, and about `count` members from `cursor` on. An inline collection returns all.
    pub(crate) fn scan(&self, tx: &mut Transaction<'_>, cursor: u64, count: usize) -> Result<(u64, Vec<Item>)> {
        if self.has_deadlines() {
            return self.scan_fields(tx, cursor, count);
        }
        if self.is_inline() {
            tx.charge(self.len(), 0)?;
            return Ok((0, self.inline_in_reply_order()));
        }
        let (mut next, mut items) = (0, Vec::new());
        self.walk(tx, &numbered(TAG, cursor)[..]..&[TAG + 1], false, count, |tx, hash, _, bucket| {
            tx.hold(1, bucket.len())?;
            items.extend(decode_items(bucket)?);
            if items.len() >= count {
                next = hash.saturating_add(1);
            }
            Ok(next == 0)
        })?;
        Ok((next, items))
    }

    /// The order of Redis's compact encodings. It is unspecified, but applications come to rely on it.
    fn inline_in_reply_order(&self) -> Vec<Item> {
        let mut items = self.inline.clone();
        if self.of() == Type::SortedSet {
            items.sort_by(|a, b| (&a.1, &a.0).cmp(&(&b.1, &b.0)));
        } else if self.of() == Type::Set && items.iter().all(|item| parse_integer(&item.0).is_some()) {
            items.sort_by_cached_key(|item| parse_integer(&item.0));
        }
        items
    }

    /// Up to `count` distinct random members.
    pub(crate) fn sample(&self, tx: &mut Transaction<'_>, count: usize) -> Result<Vec<Item>> {
        let mut pool = self.pool(tx, count)?;
        if count >= pool.len() {
            return Ok(pool);
        }
        Ok((0..count).map(|_| pool.swap_remove(tx.random.below(pool.len()))).collect())
    }

    /// `count` random members, which can repeat.
    pub(crate) fn sample_with_repeats(&self, tx: &mut Transaction<'_>, count: usize) -> Result<Vec<Item>> {
        let pool = self.pool(tx, count)?;
        let count = if pool.is_empty() { 0 } else { count };
        tx.hold(count, 0)?;
        tx.charge(count, 0)?;
        Ok((0..count).filter_map(|_| pool.get(tx.random.below(pool.len())).cloned()).collect())
    }

    /// Candidates for a sample: the members that follow a random hash, wrapping around at the end.
    fn pool(&self, tx: &mut Transaction<'_>, count: usize) -> Result<Vec<Item>> {
        let size = count.saturating_mul(2).saturating_add(SAMPLE_MARGIN);
        if self.has_deadlines() {
            return self.field_pool(tx, size);
        }
        if self.is_inline() || size >= self.len() {
            return self.items(tx);
        }
        let start = tx.random.next() >> HASH_SHIFT;
        let (_, mut pool) = self.scan(tx, start, size)?;
        if pool.len() < size {
            pool.extend(self.scan(tx, 0, size - pool.len())?.1);
        }
        Ok(pool)
    }
}
