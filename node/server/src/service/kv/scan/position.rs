//! The remainder of a scan.

use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{KeyRange, ScanOptions};
use thermocline_proto::{MAX_KEY_BYTES, v1};

use crate::service::{Rejection, limits};

/// The keys and the number of records that a scan has yet to return.
#[derive(Debug, Clone)]
pub struct Position {
    keys: KeyRange,
    reverse: bool,
    keys_only: bool,
    limit: Option<u64>,
    /// No key is left. `keys` cannot say so, because an empty end means no bound.
    exhausted: bool,
}

impl Position {
    /// The position before the first record.
    pub fn parse(request: &v1::ScanRequest) -> Result<Self, Rejection> {
        for (field, bound) in [("start", &request.start), ("end", &request.end)] {
            limits::at_most(field, "bytes", bound.len(), MAX_KEY_BYTES)?;
        }
        let keys = KeyRange::new(request.start.to_vec(), request.end.to_vec()).ok_or_else(|| Rejection::Unknown {
            field: "end".to_owned(),
            actual: "before start".to_owned(),
            allowed: "a key at or after start, or empty for no upper bound".to_owned(),
        })?;
        let limit = (request.limit > 0).then_some(request.limit);
        Ok(Self { keys, reverse: request.reverse, keys_only: request.keys_only, limit, exhausted: false })
    }

    pub const fn keys(&self) -> &KeyRange {
        &self.keys
    }

    pub const fn is_reverse(&self) -> bool {
        self.reverse
    }

    pub fn is_done(&self) -> bool {
        self.exhausted || self.limit == Some(0) || self.keys.end() == Some(self.keys.start())
    }

    /// The same scan, restricted to a part of its keys.
    pub const fn within(&self, keys: KeyRange) -> Self {
        Self { keys, reverse: self.reverse, keys_only: self.keys_only, limit: self.limit, exhausted: self.exhausted }
    }

    /// Moves past records that were returned.
    pub fn advance(&mut self, records: &[v1::Record]) {
        let Some(last) = records.last() else { return };
        let boundary = if self.reverse { Some(last.key.to_vec()) } else { successor(&last.key) };
        self.move_to(boundary.as_deref(), records.len() as u64);
    }

    /// Moves past a completed part, and past `records` of it that [`advance`](Self::advance) has not seen.
    pub fn pass(&mut self, part: &KeyRange, records: u64) {
        self.move_to(if self.reverse { Some(part.start()) } else { part.end() }, records);
    }

    /// Moves past the records that an interrupted scan [`within`](Self::within) a part has returned.
    pub fn follow(&mut self, part: &Self) {
        self.limit = part.limit;
        if !self.reverse {
            self.keys = self.keys.from_key(part.keys.start());
        } else if let Some(end) = part.keys.end() {
            self.keys = self.keys.until_key(end);
        }
    }

    fn move_to(&mut self, boundary: Option<&[u8]>, records: u64) {
        self.limit = self.limit.map(|limit| limit.saturating_sub(records));
        let rest = boundary.filter(|boundary| !boundary.is_empty()).and_then(|boundary| {
            if self.reverse {
                KeyRange::new(self.keys.start(), boundary)
            } else {
                KeyRange::new(boundary, self.keys.end().unwrap_or_default())
            }
        });
        match rest {
            Some(rest) => self.keys = rest,
            None => self.exhausted = true,
        }
    }

    /// The engine's options for the remainder.
    pub const fn options(&self, max_lifetime: Duration) -> ScanOptions {
        ScanOptions { reverse: self.reverse, limit: self.limit, keys_only: self.keys_only, max_lifetime }
    }

    /// A request for the remainder.
    pub fn request(&self, header: v1::RequestHeader, read: Option<v1::ReadOptions>) -> v1::ScanRequest {
        v1::ScanRequest {
            header: Some(header),
            start: Bytes::copy_from_slice(self.keys.start()),
            end: Bytes::copy_from_slice(self.keys.end().unwrap_or_default()),
            reverse: self.reverse,
            limit: self.limit.unwrap_or(0),
            keys_only: self.keys_only,
            read,
        }
    }
}

/// The smallest valid key after `key`, if there is one.
fn successor(key: &[u8]) -> Option<Vec<u8>> {
    let through_key = if key.len() < MAX_KEY_BYTES { KeyRange::single(key) } else { KeyRange::prefix(key) };
    through_key.end().map(<[u8]>::to_vec)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn whole(reverse: bool, limit: u64) -> Position {
        Position::parse(&v1::ScanRequest { reverse, limit, ..v1::ScanRequest::default() }).unwrap()
    }

    fn record(key: &[u8]) -> v1::Record {
        v1::Record { key: Bytes::copy_from_slice(key), ..v1::Record::default() }
    }

    fn range(start: &str, end: &str) -> KeyRange {
        KeyRange::new(start, end).unwrap()
    }

    #[test]
    fn a_scan_continues_after_its_last_record_until_its_limit() {
        for (reverse, rest) in [(false, range("m\0", "")), (true, range("", "m"))] {
            let mut position = whole(reverse, 2);
            position.advance(&[record(b"m")]);
            assert_eq!((position.keys(), position.is_done()), (&rest, false));
            position.advance(&[record(if reverse { b"a" } else { b"z" })]);
            assert!(position.is_done());
        }
    }

    #[test]
    fn a_scan_is_done_after_the_part_at_the_edge_of_the_key_space() {
        let (left, right) = (range("", "m"), range("m", ""));
        for (reverse, first, last) in [(false, &left, &right), (true, &right, &left)] {
            let mut position = whole(reverse, 0);
            position.pass(first, 7);
            assert_eq!((position.keys(), position.is_done()), (last, false));
            position.pass(last, 0);
            assert!(position.is_done());
        }
    }

    #[test]
    fn the_remainder_after_a_key_of_the_maximum_length_is_a_valid_request() {
        let mut position = whole(false, 0);
        position.advance(&[record(&[&b"a"[..], &[0xff; MAX_KEY_BYTES - 1]].concat())]);
        assert_eq!(position.keys(), &range("b", ""));
        position.advance(&[record(&[0xff; MAX_KEY_BYTES])]);
        assert!(position.is_done());
    }
}
