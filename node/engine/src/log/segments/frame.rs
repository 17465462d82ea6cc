//! The bytes of a segment: one frame for each batch. Pure.
//!
//! ```text
//! frame    checksum 8 | length of the changes 4 | changes
//! change   kind 1 | key length 1 | value length 4 | key | value
//! ```
//! Kind 1 stores a sealed value. Kind 2 deletes the keys from its key up to its value. The checksum is the xxh3-64 of the rest
//! of the frame, seeded with the checksum of the previous frame, so the old frames of a recycled file are invalid.

use std::io;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::log::batch::Batch;
use crate::log::error::StorageFailure;
use crate::log::format::{FormatError, seal};

const CHECKSUM_BYTES: usize = 8;
const HEADER_BYTES: usize = CHECKSUM_BYTES + 4;
const SET: u8 = 1;
const REMOVE: u8 = 2;

/// A frame under construction.
pub(in crate::log) struct FrameBuilder(Vec<u8>);

impl FrameBuilder {
    /// Reuses the memory of `buffer`.
    pub(in crate::log) fn new(mut buffer: Vec<u8>, capacity: usize) -> Self {
        buffer.clear();
        buffer.reserve_exact(capacity);
        buffer.resize(HEADER_BYTES, 0);
        Self(buffer)
    }

    fn push(&mut self, kind: u8, key: &[u8], head: &[u8], rest: &[u8]) {
        // Keys are short, and `finish` refuses a frame with a value whose length does not fit.
        self.0.extend_from_slice(&[kind, key.len() as u8]);
        self.0.extend_from_slice(&((head.len() + rest.len()) as u32).to_be_bytes());
        for part in [key, head, rest] {
            self.0.extend_from_slice(part);
        }
    }

    /// The frame that follows the one with the checksum `previous`, and its own checksum.
    pub(in crate::log) fn finish(mut self, previous: u64) -> io::Result<(Vec<u8>, u64)> {
        let length = u32::try_from(self.0.len()).map_err(|_| io::Error::other("a batch exceeds 4 GiB"))?;
        self.0[CHECKSUM_BYTES..HEADER_BYTES].copy_from_slice(&(length - HEADER_BYTES as u32).to_be_bytes());
        let checksum = xxh3_64_with_seed(&self.0[CHECKSUM_BYTES..], previous);
        self.0[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_be_bytes());
        Ok((self.0, checksum))
    }
}

impl Batch for FrameBuilder {
    fn set(&mut self, key: &[u8], payload: &[u8]) -> Result<(), StorageFailure> {
        self.push(SET, key, &seal(key, payload), payload);
        Ok(())
    }

    fn remove(&mut self, from: &[u8], end: &[u8]) {
        self.push(REMOVE, from, &[], end);
    }
}

/// The frame at the start of `bytes` and its checksum, if it is whole and follows the frame with the checksum `previous`.
pub(in crate::log) fn parse(bytes: &[u8], previous: u64) -> Option<(&[u8], u64)> {
    let (checksum, rest) = bytes.split_first_chunk::<CHECKSUM_BYTES>()?;
    let length = u32::from_be_bytes(*rest.first_chunk::<4>()?) as usize;
    let frame = bytes.get(..length.checked_add(HEADER_BYTES)?)?;
    let checksum = u64::from_be_bytes(*checksum);
    (xxh3_64_with_seed(&frame[CHECKSUM_BYTES..], previous) == checksum).then_some((frame, checksum))
}

#[derive(Debug, PartialEq, Eq)]
pub(in crate::log) enum Change<'f> {
    /// `offset` is that of the sealed value in the frame.
    Set {
        key: &'f [u8],
        value: &'f [u8],
        offset: usize,
    },
    Remove {
        from: &'f [u8],
        end: &'f [u8],
    },
}

/// The changes of a frame, in order. Ends after an error.
pub(in crate::log) fn changes(frame: &[u8]) -> impl Iterator<Item = Result<Change<'_>, FormatError>> {
    let mut at = HEADER_BYTES;
    std::iter::from_fn(move || {
        if at >= frame.len() {
            return None;
        }
        let found = change_at(frame, at);
        at = found.as_ref().map_or(frame.len(), |(_, next)| *next);
        Some(found.map(|(change, _)| change).ok_or(FormatError::Unknown))
    })
}

fn change_at(frame: &[u8], at: usize) -> Option<(Change<'_>, usize)> {
    let (&[kind, key_bytes], rest) = frame.get(at..)?.split_first_chunk::<2>()?;
    let (value_bytes, rest) = rest.split_first_chunk::<4>()?;
    let (key, rest) = rest.split_at_checked(usize::from(key_bytes))?;
    let value = rest.get(..u32::from_be_bytes(*value_bytes) as usize)?;
    let offset = frame.len() - rest.len();
    let change = match kind {
        SET => Change::Set { key, value, offset },
        REMOVE => Change::Remove { from: key, end: value },
        _ => return None,
    };
    Some((change, offset + value.len()))
}
