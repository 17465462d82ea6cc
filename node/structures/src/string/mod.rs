//! Strings in their three forms. Internal to Thermocline's crates.
//!
//! | Form | Used for | Records |
//! |---|---|---|
//! | plain | Up to 8 MiB | The value |
//! | sparse | A bitmap of up to 8 MiB that is mostly zeros | A [`Head`] that holds the chunks |
//! | large | Up to 512 MiB | A [`Head`], and an element record for each chunk that is not all zeros |
//!
//! Up to 8 MiB, one record determines the whole value, so each change in the feed does too. Only version 3 programs turn a plain
//! string into another form.

pub(crate) mod chunk;
mod chunked;
mod head;
pub mod portable;
#[cfg(test)]
mod tests;
mod writer;

use std::ops::Range;

use bytes::Bytes;

use self::chunk::{Extent, paste};
use self::chunked::Chunked;
pub use self::head::{Head, is_head};
pub(crate) use self::writer::Writer;
use crate::error::{Error, Result, ensure};
use crate::limits::{COPY_DISCOUNT, MAX_REPLY_BYTES, MAX_VALUE_BYTES};
use crate::transaction::Transaction;
use crate::{Entry, Kind};

/// The limit of Redis, and the rest of a `BITFIELD` that starts at its last bit.
pub const MAX_STRING_BYTES: usize = (512 << 20) + 8;
/// The longest string, or part of one, that a command reads at once.
pub const MAX_READ_BYTES: usize = MAX_REPLY_BYTES;
const NO_PATCH: Extent<'_> = (0, &[]);

/// Whether a record is a string of any form.
pub(crate) fn is_string(entry: &Entry) -> bool {
    entry.kind == Kind::Plain || (entry.kind == Kind::Collection && is_head(&entry.value))
}

/// The record that gives a name this value, without an expiry. It writes the chunks of a large one.
pub(crate) fn entry_for(tx: &mut Transaction<'_>, name: &Bytes, value: &Bytes) -> Result<Entry> {
    if value.len() <= MAX_VALUE_BYTES || !tx.is_v3() {
        return Ok(Entry::new(Kind::Plain, value.clone(), 0));
    }
    ensure(value.len() <= MAX_STRING_BYTES, Error::limit("ERR value exceeds the limit of 512 MiB"))?;
    let mut writer = Writer::new(tx, name, value.len())?;
    writer.push(tx, (0, value))?;
    Ok(writer.finish(tx)?.entry(0))
}

/// The record of a bitmap of up to 8 MiB.
pub(crate) fn bitmap_entry(tx: &Transaction<'_>, value: Vec<u8>, expires_at_ms: u64) -> Entry {
    match tx.is_v3().then(|| Head::sparse(&value)).flatten() {
        Some(head) => head.entry(expires_at_ms),
        None => Entry::new(Kind::Plain, value.into(), expires_at_ms),
    }
}

/// An open string. It hides the form from the commands.
pub(crate) struct StringValue {
    name: Bytes,
    expires_at_ms: u64,
    form: Form,
    /// A write may make it sparse.
    is_bitmap: bool,
}

enum Form {
    Plain(Bytes),
    Chunked(Chunked),
}

impl StringValue {
    pub(crate) fn decode(tx: &mut Transaction<'_>, name: &Bytes, entry: Entry) -> Result<Self> {
        ensure(is_string(&entry), Error::WRONG_TYPE)?;
        let form = match entry.kind {
            Kind::Plain => Form::Plain(entry.value),
            _ => Form::Chunked(Chunked::new(tx, name, Head::decode(&entry.value).ok_or(Error::CORRUPT)?)?),
        };
        Ok(Self { name: name.clone(), expires_at_ms: entry.expires_at_ms, form, is_bitmap: false })
    }

    /// A missing key opens as an empty string.
    pub(crate) fn open(tx: &mut Transaction<'_>, name: &Bytes) -> Result<Self> {
        let entry = tx.get(name)?;
        Self::decode_or_empty(tx, name, entry)
    }

    /// As [`open`](Self::open), to access a few bits. A Bloom filter does so many times in one script or `MULTI` block.
    pub(crate) fn open_bitmap(tx: &mut Transaction<'_>, name: &Bytes) -> Result<Self> {
        let entry = tx.get_cached(name)?;
        Ok(Self { is_bitmap: true, ..Self::decode_or_empty(tx, name, entry)? })
    }

    fn decode_or_empty(tx: &mut Transaction<'_>, name: &Bytes, entry: Option<Entry>) -> Result<Self> {
        Self::decode(tx, name, entry.unwrap_or_else(|| Entry::new(Kind::Plain, Bytes::new(), 0)))
    }

    pub(crate) const fn len(&self) -> usize {
        match &self.form {
            Form::Plain(value) => value.len(),
            Form::Chunked(chunked) => chunked.head.len,
        }
    }

    pub(crate) const fn is_plain(&self) -> bool {
        matches!(self.form, Form::Plain(_))
    }

    pub(crate) const fn is_large(&self) -> bool {
        self.len() > MAX_VALUE_BYTES
    }

    /// The size of the stored value, without the keys of its chunk records.
    pub(crate) fn value_bytes(&self) -> usize {
        match &self.form {
            Form::Plain(value) => value.len(),
            Form::Chunked(chunked) => chunked.head.chunk_bytes(),
        }
    }

    /// The size of its keys and values.
    pub(crate) fn stored_bytes(&self) -> usize {
        let chunk_keys = match &self.form {
            Form::Plain(_) => 0,
            Form::Chunked(chunked) => chunked.head.chunk_key_bytes(&chunked.key),
        };
        self.name.len() + self.value_bytes() + chunk_keys
    }

    /// Calls `visit` with the stored bytes of a range, in order, until it returns `false`. All other bytes are zero.
    pub(crate) fn visit(
        &mut self,
        tx: &mut Transaction<'_>,
        range: Range<usize>,
        mut visit: impl FnMut(&mut Transaction<'_>, Extent<'_>) -> Result<bool>,
    ) -> Result<()> {
        let range = range.start..range.end.min(self.len());
        match &mut self.form {
            _ if range.is_empty() => Ok(()),
            Form::Plain(value) => visit(tx, (range.start, value.get(range).unwrap_or_default())).map(drop),
            Form::Chunked(chunked) => chunked.visit(tx, range, visit),
        }
    }

    /// As [`visit`](Self::visit), for a caller that keeps none of the bytes. The length of the range is then no limit.
    pub(crate) fn scan(
        &mut self,
        tx: &mut Transaction<'_>,
        range: Range<usize>,
        mut visit: impl FnMut(Extent<'_>) -> bool,
    ) -> Result<()> {
        let key = tx.stored(&self.name);
        tx.bulk(&key, |tx| self.visit(tx, range, |_, extent| Ok(visit(extent))))
    }

    /// A copy of a range. Bytes beyond the end are zero.
    pub(crate) fn copy(&mut self, tx: &mut Transaction<'_>, range: Range<usize>) -> Result<Vec<u8>> {
        let (start, mut copy) = (range.start, vec![0; range.len()]);
        self.visit(tx, range, |_, (offset, bytes)| {
            paste(&mut copy, (offset - start, bytes));
            Ok(true)
        })?;
        Ok(copy)
    }

    /// A range within the string, for a reply.
    pub(crate) fn read(mut self, tx: &mut Transaction<'_>, range: Range<usize>) -> Result<Bytes> {
        if let Form::Plain(value) = &self.form {
            return Ok(value.slice(range));
        }
        ensure(range.len() <= MAX_READ_BYTES, Error::REPLY_TOO_LARGE)?;
        tx.hold(0, range.len())?;
        tx.charge(0, range.len() / COPY_DISCOUNT)?;
        self.copy(tx, range).map(Bytes::from)
    }

    pub(crate) fn read_all(self, tx: &mut Transaction<'_>) -> Result<Bytes> {
        let len = self.len();
        self.read(tx, 0..len)
    }

    /// Pads the string to `len` bytes, and overwrites some. The patches must ascend, and end within that length.
    pub(crate) fn write(mut self, tx: &mut Transaction<'_>, len: usize, mut patches: &[Extent<'_>]) -> Result<()> {
        if len > MAX_VALUE_BYTES {
            ensure(tx.is_v3() || !self.is_plain(), Error::VALUE_TOO_LARGE)?;
            // In place, a long patch would exceed the limit on changes.
            let long = patches.split_first().filter(|((_, bytes), _)| bytes.len() > MAX_VALUE_BYTES);
            if long.is_some() || !self.is_large() {
                let (name, (merged, rest)) = (self.name.clone(), long.unwrap_or((&NO_PATCH, patches)));
                let head = self.rewrite(tx, &name, len, *merged)?;
                (self.form, patches) = (Form::Chunked(Chunked::new(tx, &name, head)?), rest);
            }
        }
        let entry = match self.form {
            Form::Plain(previous) => {
                let mut value = Vec::with_capacity(len);
                value.extend_from_slice(&previous);
                value.resize(len, 0);
                patches.iter().for_each(|patch| paste(&mut value, *patch));
                // The check reads the whole value, so a program repeats it only after much growth.
                if self.is_bitmap && (len > 2 * previous.len() || !tx.has_changed(&self.name)) {
                    bitmap_entry(tx, value, self.expires_at_ms)
                } else {
                    Entry::new(Kind::Plain, value.into(), self.expires_at_ms)
                }
            }
            Form::Chunked(mut chunked) => {
                chunked.head.len = len;
                chunked.patch(tx, patches)?;
                if chunked.head.is_dense() {
                    Entry::new(Kind::Plain, chunked.head.expand().ok_or(Error::CORRUPT)?, self.expires_at_ms)
                } else {
                    chunked.head.entry(self.expires_at_ms)
                }
            }
        };
        tx.put(&self.name, entry)
    }

    /// Replaces the value at `name` with a copy of the string, including its expiry.
    pub(crate) fn copy_to(mut self, tx: &mut Transaction<'_>, name: &Bytes) -> Result<()> {
        let entry = match &self.form {
            Form::Plain(value) => Entry::new(Kind::Plain, value.clone(), self.expires_at_ms),
            Form::Chunked(chunked) if !chunked.head.is_large() => chunked.head.entry(self.expires_at_ms),
            Form::Chunked(_) => self.rewrite(tx, name, self.len(), NO_PATCH)?.entry(self.expires_at_ms),
        };
        tx.put(name, entry)
    }

    /// Writes the string with one patch into a new generation of `name`.
    fn rewrite(&mut self, tx: &mut Transaction<'_>, name: &Bytes, len: usize, patch: Extent<'_>) -> Result<Head> {
        let (mut writer, key) = (Writer::new(tx, name, len)?, tx.stored(name));
        tx.bulk(&key, |tx| {
            self.visit(tx, 0..patch.0, |tx, extent| writer.push(tx, extent).map(|()| true))?;
            writer.push(tx, patch)?;
            self.visit(tx, patch.0 + patch.1.len()..len, |tx, extent| writer.push(tx, extent).map(|()| true))?;
            writer.finish(tx)
        })
    }
}
