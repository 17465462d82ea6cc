//! Access to the fields of a hash with their deadlines.
//!
//! A field with a deadline is *volatile*. In element records, volatile fields have buckets of their own after the others, and a
//! [`timeline`](super::timeline) orders and counts them. No read has to step over many expired fields, so any number may expire at once.
//!
//! An expired field is hidden, but stays stored and counted in the header until a write or the sweeper reclaims it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::elements::numbered;
use super::members::{self, BUCKETS, TAG, bucket_of};
use super::{Collection, Item, decode_items, encode_items};
use crate::error::{Error, Result, ensure};
use crate::field_expiry::Deadlines;
use crate::layout::{Header, Type};
use crate::portable::Element;
use crate::transaction::Transaction;
use crate::wire::leading_u64;

/// Set in the number of a bucket of volatile fields.
pub(super) const VOLATILE: u64 = 1 << 63;

/// What an open hash knows about deadlines besides its header.
#[derive(Default)]
pub(super) struct Expiry {
    /// The deadlines of inline fields. The header summarises them only as of the last save.
    pub inline: BTreeMap<Bytes, u64>,
    /// By deadline, the change in the number of fields that the timeline's counts still lack.
    pub uncounted: BTreeMap<u64, isize>,
    /// The time of the hash's shard, if the stored hash has a deadline.
    pub clock_ms: Option<u64>,
    /// See [`Deadlines::is_loading`]. Any other write ends the import.
    pub is_loading: bool,
    /// Maintenance adds nothing, and leaves an inline hash inline whatever its size.
    pub is_maintenance: bool,
}

/// An item whose value starts with the deadline.
pub(super) fn stamped(name: &Bytes, value: &[u8], at_ms: u64) -> Item {
    (name.clone(), [&at_ms.to_be_bytes(), value].concat().into())
}

/// The fields of encoded items. Their values start with a deadline if they `are_stamped`.
pub(crate) fn decode_fields(items: Bytes, are_stamped: bool) -> Result<Vec<Element>> {
    let field = |(name, value): Item| {
        if !are_stamped {
            return Ok(Element::field(name, value, 0));
        }
        let at_ms = leading_u64(&value).ok_or(Error::CORRUPT)?;
        Ok(Element::field(name, value.slice(size_of::<u64>()..), at_ms))
    };
    decode_items(items)?.into_iter().map(field).collect()
}

/// The fields of a bucket. `number` is its subkey after the tag.
pub(crate) fn bucket_fields(number: &[u8], bucket: Bytes) -> Result<Vec<Element>> {
    decode_fields(bucket, leading_u64(number).ok_or(Error::CORRUPT)? >= VOLATILE)
}

/// The items of one of the two buckets for these fields.
fn bucket_items(fields: &[Element], is_volatile: bool) -> Vec<Item> {
    let item = |field: &Element| match field.expires_at_ms {
        0 => (field.name.clone(), field.value.clone()),
        at_ms => stamped(&field.name, &field.value, at_ms),
    };
    fields.iter().filter(|field| (field.expires_at_ms != 0) == is_volatile).map(item).collect()
}

fn into_item(field: Element) -> Item {
    (field.name, field.value)
}

impl Collection {
    /// Replaces the value at `key` with a hash of the `fields` that have not expired, and returns their number. Names must be distinct.
    pub(crate) fn store_fields(
        tx: &mut Transaction<'_>,
        key: &Bytes,
        mut fields: Vec<Element>,
        expires_at_ms: u64,
    ) -> Result<usize> {
        fields.retain(|field| !field.has_expired(tx.now_ms.unsigned_abs()));
        let len = fields.len();
        let volatile = fields.iter().filter(|field| field.expires_at_ms != 0);
        let inline: BTreeMap<_, _> = volatile.map(|field| (field.name.clone(), field.expires_at_ms)).collect();
        ensure(inline.is_empty() || tx.is_v3(), Error::NEEDS_V3)?;
        Self::store_with_deadlines(tx, key, fields.into_iter().map(into_item).collect(), inline, expires_at_ms)?;
        Ok(len)
    }

    /// Replaces the value at `name` with the live fields of this hash, and gives it the same expiry.
    pub(super) fn copy_fields_to(&self, tx: &mut Transaction<'_>, name: &Bytes) -> Result<()> {
        let fields = self.fields(tx)?;
        let volatile = fields.iter().filter(|field| field.expires_at_ms != 0);
        let inline = volatile.map(|field| (field.name.clone(), field.expires_at_ms)).collect();
        Self::store_with_deadlines(tx, name, fields.into_iter().map(into_item).collect(), inline, self.expires_at_ms)
    }

    fn store_with_deadlines(
        tx: &mut Transaction<'_>,
        key: &Bytes,
        items: Vec<Item>,
        deadlines: BTreeMap<Bytes, u64>,
        expires_at_ms: u64,
    ) -> Result<()> {
        let changed = !items.is_empty() || tx.metadata(key)?.is_some();
        let header = Header { len: items.len(), ..Header::empty(Type::Hash) };
        let expiry = Expiry { inline: deadlines, ..Expiry::default() };
        Self { header, inline: items, expiry, expires_at_ms, changed, ..Self::empty(tx, key, Type::Hash) }.save(tx)
    }

    /// Whether a stored field has a deadline.
    pub(crate) fn has_deadlines(&self) -> bool {
        if self.is_inline() { !self.expiry.inline.is_empty() } else { self.header.deadlines.is_some() }
    }

    /// The number of volatile fields in element records.
    pub(super) fn volatile_len(&self) -> usize {
        self.header.deadlines.filter(|_| !self.is_inline()).map_or(0, |deadlines| deadlines.fields)
    }

    /// The time by which fields expire.
    pub(super) fn clock_ms(&self, tx: &Transaction<'_>) -> u64 {
        self.expiry.clock_ms.unwrap_or_else(|| tx.now_ms.unsigned_abs())
    }

    /// Whether a field that a read has come across may be shown.
    fn shows(&self, tx: &mut Transaction<'_>, field: &Element) -> bool {
        let has_expired = field.has_expired(self.clock_ms(tx));
        if has_expired {
            tx.note_deadline(field.expires_at_ms);
        }
        !has_expired
    }

    /// The number of items that have not expired.
    pub(crate) fn live_len(&self, tx: &mut Transaction<'_>) -> Result<usize> {
        if self.is_inline() && self.has_deadlines() {
            return Ok(self.fields(tx)?.len());
        }
        Ok(self.len().saturating_sub(self.expired_len(tx)?))
    }

    /// A field, unless it has expired.
    pub(crate) fn field(&self, tx: &mut Transaction<'_>, name: &Bytes) -> Result<Option<Element>> {
        self.charge_lookup(tx, name)?;
        let stored = if self.is_inline() {
            self.inline.iter().find(|item| item.0 == name).map(|item| self.inline_field(item))
        } else {
            self.colliding(tx, bucket_of(name))?.into_iter().find(|field| field.name == name)
        };
        Ok(self.if_live(tx, stored))
    }

    /// The command names this field, so its result holds only until the field's deadline.
    fn if_live(&self, tx: &mut Transaction<'_>, stored: Option<Element>) -> Option<Element> {
        let field = stored?;
        if field.expires_at_ms != 0 {
            tx.note_deadline(field.expires_at_ms);
        }
        (!field.has_expired(self.clock_ms(tx))).then_some(field)
    }

    fn inline_field(&self, (name, value): &Item) -> Element {
        Element::field(name.clone(), value.clone(), self.expiry.inline.get(name).copied().unwrap_or(0))
    }

    /// The numbers of the buckets that can hold the fields with this hash.
    pub(super) fn bucket_numbers(&self, hash: u64) -> impl Iterator<Item = u64> + use<> {
        let volatile = self.volatile_len();
        [(volatile == 0 || volatile < self.len()).then_some(hash), (volatile > 0).then_some(VOLATILE | hash)]
            .into_iter()
            .flatten()
    }

    /// The stored fields with this hash, nearly always one or none.
    pub(super) fn colliding(&self, tx: &mut Transaction<'_>, hash: u64) -> Result<Vec<Element>> {
        let mut fields = Vec::new();
        for number in self.bucket_numbers(hash) {
            let bucket = self.get_element(tx, &numbered(TAG, number))?.unwrap_or_default();
            fields.extend(decode_fields(bucket, number >= VOLATILE)?);
        }
        Ok(fields)
    }

    /// Adds or updates a field with its deadline, and returns whether it is new.
    pub(crate) fn insert_field(&mut self, tx: &mut Transaction<'_>, field: Element) -> Result<bool> {
        if field.expires_at_ms == 0 && !self.has_deadlines() {
            return self.insert(tx, &field.name, field.value);
        }
        let previous = self.replace_field(tx, &field.name.clone(), Some(field))?;
        self.spill_if_large(tx)?;
        Ok(previous.is_none())
    }

    /// Sets or removes a field, and returns the previous one unless that had expired.
    pub(super) fn replace_field(
        &mut self,
        tx: &mut Transaction<'_>,
        name: &Bytes,
        field: Option<Element>,
    ) -> Result<Option<Element>> {
        self.charge_lookup(tx, name)?;
        let before = if self.is_inline() {
            self.inline.iter().filter(|item| item.0 == name).map(|item| self.inline_field(item)).collect()
        } else {
            self.colliding(tx, bucket_of(name))?
        };
        let stored = before.iter().find(|field| field.name == name).cloned();
        let (was_stored, previous) = (stored.is_some(), self.if_live(tx, stored));
        if previous.is_none() && field.is_none() {
            return Ok(None);
        }
        if was_stored && previous.is_none() {
            tx.notify(&self.name, "hexpired");
        }
        if self.is_inline() {
            match field.as_ref().map(|field| field.expires_at_ms) {
                None | Some(0) => self.expiry.inline.remove(name),
                Some(at_ms) => self.expiry.inline.insert(name.clone(), at_ms),
            };
            members::replace(&mut self.inline, name, field.map(|field| field.value));
            (self.header.len, self.changed) = (self.inline.len(), true);
        } else {
            let after: Vec<_> = before.iter().filter(|field| field.name != name).cloned().chain(field).collect();
            self.replace_colliding(tx, bucket_of(name), &before, &after)?;
        }
        Ok(previous)
    }

    /// Replaces all [`colliding`](Self::colliding) fields of a hash.
    pub(super) fn replace_colliding(
        &mut self,
        tx: &mut Transaction<'_>,
        hash: u64,
        before: &[Element],
        after: &[Element],
    ) -> Result<()> {
        (self.header.len, self.changed) = ((self.len() + after.len()).saturating_sub(before.len()), true);
        for (number, is_volatile) in [(hash, false), (VOLATILE | hash, true)] {
            let items = bucket_items(after, is_volatile);
            if items != bucket_items(before, is_volatile) {
                self.set_bucket(tx, &numbered(TAG, number), &items)?;
            }
        }
        self.reschedule(tx, hash, before, after)
    }

    /// Fills a new generation with the volatile ones of the former inline `items`, and returns the others.
    pub(super) fn write_volatile(&mut self, tx: &mut Transaction<'_>, items: Vec<Item>) -> Result<Vec<Item>> {
        let deadlines = std::mem::take(&mut self.expiry.inline);
        self.header.deadlines = None;
        let (mut buckets, mut others) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (name, value) in items {
            match deadlines.get(&name) {
                Some(at_ms) => buckets.entry(bucket_of(&name)).or_default().push(Element::field(name, value, *at_ms)),
                None => others.push((name, value)),
            }
        }
        // Buckets first: a packed collection writes each run once only if it is filled in order.
        for (hash, fields) in &buckets {
            self.set_bucket(tx, &numbered(TAG, VOLATILE | hash), &bucket_items(fields, true))?;
        }
        buckets.iter().try_for_each(|(hash, fields)| self.reschedule(tx, *hash, &[], fields))?;
        self.flush_counts(tx)?;
        Ok(others)
    }

    /// All fields that have not expired.
    pub(crate) fn fields(&self, tx: &mut Transaction<'_>) -> Result<Vec<Element>> {
        if self.is_inline() {
            tx.charge(self.len(), 0)?;
            let fields = self.inline.iter().map(|item| self.inline_field(item));
            return Ok(fields.filter(|field| self.shows(tx, field)).collect());
        }
        let expired = self.expired_len(tx)?;
        tx.check_budget(self.len().saturating_sub(expired))?;
        let mut fields = self.scan_buckets(tx, 0, 0, usize::MAX)?.1;
        fields.extend(if self.is_mostly(expired) {
            self.next_to_expire(tx, usize::MAX)?
        } else {
            self.scan_buckets(tx, VOLATILE, 0, usize::MAX)?.1
        });
        Ok(fields)
    }

    /// Whether so many expired fields make a scan of the volatile buckets dearer than a lookup of each live field.
    fn is_mostly(&self, expired: usize) -> bool {
        expired > self.volatile_len() / 2
    }

    /// Reads `count` buckets of one `section`, 0 or [`VOLATILE`], from the hash `cursor` on. Returns the next cursor, or `None` at the
    /// end, and their live fields.
    fn scan_buckets(
        &self,
        tx: &mut Transaction<'_>,
        section: u64,
        cursor: u64,
        count: usize,
    ) -> Result<(Option<u64>, Vec<Element>)> {
        let (mut next, mut fields, mut read) = (None, Vec::new(), 0);
        if self.bucket_numbers(0).any(|number| number == section) {
            let (start, end) = (numbered(TAG, section | cursor.min(BUCKETS)), numbered(TAG, section | BUCKETS));
            self.walk(tx, &start[..]..&end[..], false, count, |tx, number, _, bucket| {
                for field in decode_fields(bucket, section == VOLATILE)? {
                    if self.shows(tx, &field) {
                        tx.hold(1, field.name.len() + field.value.len())?;
                        fields.push(field);
                    }
                }
                read += 1;
                next = (read >= count).then_some((number & !VOLATILE) + 1);
                Ok(next.is_none())
            })?;
        }
        Ok((next, fields))
    }

    /// As [`scan`](Self::scan). One cursor covers both sections, so a field that gains or loses its deadline is not missed.
    pub(super) fn scan_fields(&self, tx: &mut Transaction<'_>, cursor: u64, count: usize) -> Result<(u64, Vec<Item>)> {
        if self.is_inline() || count == usize::MAX {
            return Ok((0, self.fields(tx)?.into_iter().map(into_item).collect()));
        }
        let (next, fields) = self.scan_buckets(tx, 0, cursor, count)?;
        let (next_volatile, volatile) = self.scan_buckets(tx, VOLATILE, cursor, count)?;
        let next = next.into_iter().chain(next_volatile).min();
        let covered =
            fields.into_iter().chain(volatile).filter(|field| next.is_none_or(|next| bucket_of(&field.name) < next));
        Ok((next.unwrap_or(0), covered.map(into_item).collect()))
    }

    /// At least `size` candidates for a sample, or all live fields. Each section contributes in proportion to its live fields.
    pub(super) fn field_pool(&self, tx: &mut Transaction<'_>, size: usize) -> Result<Vec<Item>> {
        let expired = self.expired_len(tx)?;
        let live = self.len().saturating_sub(expired);
        if self.is_inline() || size >= live {
            return self.items(tx);
        }
        let share = |fields: usize| size.saturating_mul(fields).div_ceil(live);
        let volatile_share = share(self.volatile_len().saturating_sub(expired));
        let mut pool = self.following_random(tx, 0, share(self.len().saturating_sub(self.volatile_len())))?;
        pool.extend(if self.is_mostly(expired) {
            self.next_to_expire(tx, volatile_share)?
        } else {
            self.following_random(tx, VOLATILE, volatile_share)?
        });
        Ok(pool.into_iter().map(into_item).collect())
    }

    /// At least `count` distinct live fields of a section that follow a random hash, wrapping around at the end.
    fn following_random(&self, tx: &mut Transaction<'_>, section: u64, count: usize) -> Result<Vec<Element>> {
        let (start, mut found) = (tx.random.next() % BUCKETS, Vec::new());
        for hashes in [start..BUCKETS, 0..start] {
            let mut cursor = Some(hashes.start);
            while let Some(from) = cursor.filter(|from| hashes.contains(from) && found.len() < count) {
                let (next, fields) = self.scan_buckets(tx, section, from, count)?;
                found.extend(fields.into_iter().filter(|field| hashes.contains(&bucket_of(&field.name))));
                cursor = next;
            }
        }
        Ok(found)
    }

    /// Takes the deadlines out of the inline items of a head that has just been read.
    pub(super) fn open_deadlines(&mut self, tx: &mut Transaction<'_>) -> Result<()> {
        if self.header.deadlines.is_none() {
            return Ok(());
        }
        self.expiry.clock_ms = Some(tx.field_clock(&self.key)?);
        self.expires_at_ms = self.header.key_expiry(self.expires_at_ms);
        for (name, value) in &mut self.inline {
            let at_ms = leading_u64(value).ok_or(Error::CORRUPT)?;
            *value = value.slice(size_of::<u64>()..);
            self.expiry.inline.extend((at_ms != 0).then(|| (name.clone(), at_ms)));
        }
        Ok(())
    }

    /// Before a save: completes the timeline, and drops the expired fields that cost no write of their own.
    pub(super) fn settle_deadlines(&mut self, tx: &mut Transaction<'_>) -> Result<()> {
        self.flush_counts(tx)?;
        let (len, now_ms) = (self.len(), self.clock_ms(tx));
        if self.expiry.is_loading {
            return Ok(());
        }
        if self.is_inline() {
            self.drop_expired_inline(now_ms);
        } else if self.header.deadlines.is_some_and(|all| all.fields == len && all.latest_ms <= now_ms) {
            self.clear();
        }
        if self.len() < len {
            tx.notify(&self.name, "hexpired");
        }
        Ok(())
    }

    /// Returns their number.
    pub(super) fn drop_expired_inline(&mut self, now_ms: u64) -> usize {
        let expired: BTreeMap<_, _> = self.expiry.inline.extract_if(.., |_, at_ms| *at_ms <= now_ms).collect();
        if !expired.is_empty() {
            self.inline.retain(|(name, _)| !expired.contains_key(name));
            (self.header.len, self.changed) = (self.inline.len(), true);
        }
        expired.len()
    }

    /// The value of the head, and the expiry of its record.
    pub(super) fn encode_head(&mut self) -> (Bytes, u64) {
        if self.is_inline() {
            let deadlines = self.expiry.inline.values();
            self.header.deadlines = deadlines.fold(None, |summary, at_ms| Some(Deadlines::with_field(summary, *at_ms)));
        }
        let Some(deadlines) = &mut self.header.deadlines else {
            return (encode_items(self.header.encode(), &self.inline), self.expires_at_ms);
        };
        deadlines.is_loading = self.expiry.is_loading;
        let expires_at_ms = self.header.set_key_expiry(self.expires_at_ms);
        let fields = self.inline.iter().map(|item| self.inline_field(item));
        let items: Vec<_> = fields.map(|field| stamped(&field.name, &field.value, field.expires_at_ms)).collect();
        (encode_items(self.header.encode(), &items), expires_at_ms)
    }

    /// Makes the next save start or end an import.
    pub(crate) fn set_loading(&mut self, is_loading: bool) {
        self.expiry.is_loading = is_loading;
        self.changed |= self.header.deadlines.is_some_and(|deadlines| deadlines.is_loading != is_loading);
    }

    /// Makes the next save write or delete the head, so that notifications and watchers see the command.
    pub(crate) fn touch(&mut self) {
        self.changed = true;
    }
}
