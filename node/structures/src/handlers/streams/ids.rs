//! Entry ids in arguments and replies.

use bytes::Bytes;

use crate::Reply;
use crate::error::{Error, Result, ensure};
use crate::stream::Id;

const INVALID: Error = Error::new("ERR Invalid stream ID specified as stream command argument");
const MAX_TEXT_BYTES: usize = 127;

fn join(ms: u64, sequence: u64) -> Id {
    Id::from(ms) << 64 | Id::from(sequence)
}

pub(super) fn text(id: Id) -> Bytes {
    format!("{}-{}", id >> 64, id as u64).into()
}

pub(super) fn reply(id: Id) -> Reply {
    Reply::Bulk(text(id))
}

fn number(text: &[u8]) -> Result<u64> {
    str::from_utf8(text.trim_ascii_start()).ok().and_then(|text| text.parse().ok()).ok_or(INVALID)
}

fn parse_with(text: &[u8], default_sequence: u64) -> Result<Id> {
    ensure(text.len() <= MAX_TEXT_BYTES, INVALID)?;
    let mut parts = text.splitn(2, |byte| *byte == b'-').map(number);
    Ok(join(parts.next().ok_or(INVALID)??, parts.next().unwrap_or(Ok(default_sequence))?))
}

/// `ms` or `ms-sequence`.
pub(super) fn parse(text: &[u8]) -> Result<Id> {
    parse_with(text, 0)
}

pub(super) fn parse_all(texts: &[Bytes]) -> Result<Vec<Id>> {
    texts.iter().map(|text| parse(text)).collect()
}

/// An id, `-` or `+`.
pub(super) fn parse_bound(text: &[u8], default_sequence: u64) -> Result<Id> {
    match text {
        b"-" => Ok(0),
        b"+" => Ok(Id::MAX),
        _ => parse_with(text, default_sequence),
    }
}

/// The first id of a range. `(` makes the bound exclusive.
pub(super) fn parse_start(text: &[u8]) -> Result<Id> {
    const LAST: Error = Error::new("ERR invalid start ID for the interval");
    match text {
        [b'(', id @ ..] => parse(id)?.checked_add(1).ok_or(LAST),
        _ => parse_bound(text, 0),
    }
}

/// The last id of a range.
pub(super) fn parse_end(text: &[u8]) -> Result<Id> {
    const FIRST: Error = Error::new("ERR invalid end ID for the interval");
    match text {
        [b'(', id @ ..] => parse_with(id, u64::MAX)?.checked_sub(1).ok_or(FIRST),
        _ => parse_bound(text, u64::MAX),
    }
}

/// The id argument of `XADD`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Requested {
    Automatic,
    Millisecond(u64),
    Exact(Id),
}

impl Requested {
    pub(super) fn parse(text: &[u8]) -> Result<Self> {
        match text {
            b"*" => Ok(Self::Automatic),
            [ms @ .., b'-', b'*'] => number(ms).map(Self::Millisecond),
            _ => parse(text).map(Self::Exact),
        }
    }

    pub(super) fn resolve(self, last_id: Id, now_ms: u64) -> Result<Id> {
        const EXHAUSTED: Error =
            Error::new("ERR The stream has exhausted the last possible ID, unable to add more items");
        const TOO_SMALL: Error =
            Error::new("ERR The ID specified in XADD is equal or smaller than the target stream top item");
        let (lowest, highest) = match self {
            Self::Automatic => (join(now_ms, 0), Id::MAX),
            Self::Millisecond(ms) => (join(ms, 0), join(ms, u64::MAX)),
            Self::Exact(id) => (id, id),
        };
        let id = last_id.checked_add(1).ok_or(EXHAUSTED)?.max(lowest);
        ensure(id <= highest, TOO_SMALL).map(|()| id)
    }
}
