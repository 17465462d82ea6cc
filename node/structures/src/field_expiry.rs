//! What the head of a hash says about the deadlines of its fields, and the programs that maintain them. Internal to Thermocline's crates.
//!
//! If every field has a deadline, the head's record expires with the last one, so scans and counts hide the key without knowing about
//! fields. The expiry that clients have given the key is then only in the head's value.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};

use crate::layout::Header;
use crate::wire::{put_len, take_len};
use crate::{Entry, Kind, Program, Protocol, parse_integer};

/// The part of a head that summarises the fields with a deadline. It includes expired fields until they are reclaimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadlines {
    /// The number of these fields, at least one.
    pub fields: usize,
    /// Their first deadline.
    pub earliest_ms: u64,
    /// Their last deadline.
    pub latest_ms: u64,
    /// The key's own expiry; 0 means never.
    pub(crate) key_expires_at_ms: u64,
    /// An import is adding fields, and checks the length between its parts. No field is reclaimed meanwhile.
    pub(crate) is_loading: bool,
}

impl Deadlines {
    /// The summary in the value of a head, if the collection has a field with a deadline.
    pub fn of_head(mut value: &[u8]) -> Option<Self> {
        Header::decode(&mut value)?.deadlines
    }

    /// The time from which [`reclaim_program`] finds a field to delete.
    pub fn reclaimable_ms(&self) -> Option<u64> {
        (!self.is_loading).then_some(self.earliest_ms)
    }

    /// Whether a deadline may lie within these times.
    pub fn overlaps(&self, times: &RangeInclusive<u64>) -> bool {
        !times.is_empty() && self.earliest_ms <= *times.end() && *times.start() <= self.latest_ms
    }

    /// Adds a field to a summary.
    pub(crate) fn with_field(summary: Option<Self>, at_ms: u64) -> Self {
        let empty = Self { fields: 0, earliest_ms: at_ms, latest_ms: at_ms, key_expires_at_ms: 0, is_loading: false };
        let old = summary.unwrap_or(empty);
        Self {
            fields: old.fields + 1,
            earliest_ms: old.earliest_ms.min(at_ms),
            latest_ms: old.latest_ms.max(at_ms),
            ..old
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_len(out, self.fields);
        [self.earliest_ms, self.latest_ms, self.key_expires_at_ms].into_iter().for_each(|time| out.put_u64(time));
        out.push(self.is_loading.into());
    }

    /// Consumes the summary of a hash with `len` fields.
    pub(crate) fn decode(input: &mut impl Buf, len: usize) -> Option<Self> {
        Some(Self {
            fields: take_len(input).filter(|fields| (1..=len).contains(fields))?,
            earliest_ms: input.try_get_u64().ok()?,
            latest_ms: input.try_get_u64().ok()?,
            key_expires_at_ms: input.try_get_u64().ok()?,
            is_loading: input.try_get_u8().ok().filter(|flag| *flag <= 1)? == 1,
        })
    }
}

impl Header {
    /// The time at which the last field expires, if all do.
    pub(crate) fn emptied_at_ms(&self) -> Option<u64> {
        self.deadlines.filter(|all| all.fields == self.len && !all.is_loading).map(|all| all.latest_ms)
    }

    /// The key's own expiry, given that of the head's record.
    pub(crate) fn key_expiry(&self, record_ms: u64) -> u64 {
        self.deadlines
            .filter(|_| self.emptied_at_ms() == Some(record_ms))
            .map_or(record_ms, |all| all.key_expires_at_ms)
    }

    /// Sets the key's own expiry, and returns that of the head's record.
    pub(crate) fn set_key_expiry(&mut self, at_ms: u64) -> u64 {
        if let Some(deadlines) = &mut self.deadlines {
            deadlines.key_expires_at_ms = at_ms;
        }
        self.emptied_at_ms().filter(|emptied_ms| at_ms == 0 || *emptied_ms < at_ms).unwrap_or(at_ms)
    }
}

/// The header of a hash that has a field with a deadline, and the bytes after it.
fn split_head(entry: &Entry) -> Option<(Header, &[u8])> {
    let mut rest = (entry.kind == Kind::Collection).then_some(&entry.value[..])?;
    Some((Header::decode(&mut rest).filter(|header| header.deadlines.is_some())?, rest))
}

/// The expiry that clients have given the key of any record; 0 means never.
pub fn key_expiry(entry: &Entry) -> u64 {
    split_head(entry).map_or(entry.expires_at_ms, |(header, _)| header.key_expiry(entry.expires_at_ms))
}

/// Any record, with another [`key_expiry`].
pub fn with_key_expiry(entry: Entry, at_ms: u64) -> Entry {
    edit_head(entry, at_ms, |_| {})
}

/// As [`with_key_expiry`], for a head that [`create`](crate::portable::create) has made, if no further part follows.
pub fn completed(entry: Entry, at_ms: u64) -> Entry {
    edit_head(entry, at_ms, |deadlines| deadlines.is_loading = false)
}

fn edit_head(entry: Entry, at_ms: u64, edit: impl FnMut(&mut Deadlines)) -> Entry {
    let Some((mut header, rest)) = split_head(&entry) else { return Entry { expires_at_ms: at_ms, ..entry } };
    header.deadlines.iter_mut().for_each(edit);
    let expires_at_ms = header.set_key_expiry(at_ms);
    Entry { value: [&header.encode()[..], rest].concat().into(), expires_at_ms, ..entry }
}

/// A program that deletes a batch of expired fields from the hashes at these stored keys, in order.
///
/// Its [`integer_replies`] are the numbers of deleted fields. A hash has no expired field left once its number is 0.
pub fn reclaim_program(keys: &[Bytes]) -> Program {
    on_stored_keys(keys.iter().map(|key| vec!["HRECLAIM".into(), key.clone()]))
}

/// A program that moves a batch of the deadlines within `times` back by `by_ms`, in the hash at a stored key.
///
/// Its [reply](integer_replies) is the start of `times` for the next batch, or 0 if it has found no such deadline.
pub fn shift_program(key: &Bytes, times: &RangeInclusive<u64>, by_ms: u64) -> Program {
    let numbers = [*times.start(), *times.end(), by_ms].map(|ms| ms.min(i64::MAX.unsigned_abs()).to_string().into());
    on_stored_keys([[&["HSHIFT".into(), key.clone()], &numbers[..]].concat()])
}

/// Version 1 maps no names. These commands start no generation, so they need no seed.
fn on_stored_keys(commands: impl IntoIterator<Item = Vec<Bytes>>) -> Program {
    let mut program = Program::new(Protocol::Resp2, 0);
    commands.into_iter().for_each(|words| program.push(&words));
    program
}

/// For each command of one of these programs, its number or the text of its error.
pub fn integer_replies(replies: &[u8]) -> impl Iterator<Item = Result<u64, String>> {
    replies.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end).map(|line| {
        let number = line.strip_prefix(b":").and_then(parse_integer).and_then(|number| u64::try_from(number).ok());
        number.ok_or_else(|| String::from_utf8_lossy(line).trim_start_matches("-ERR ").to_owned())
    })
}
