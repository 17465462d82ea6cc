//! The frame format: a kind (1 byte), a request id (8), the payload's length (4) and the payload. Numbers are big-endian. Pure.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thermocline_kv::limits::MAX_MESSAGE_BYTES;
use thermocline_shard::offload::LARGE_BYTES;

pub(super) const HEADER_BYTES: usize = 13;
/// A larger request needs another connection, and a larger response several frames.
pub(super) const MAX_PAYLOAD_BYTES: usize = LARGE_BYTES;

/// The type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// A `ShardCall`, answered by a `ShardAnswer`.
    Call,
    /// An `AppendRequest`, answered by an `AppendAnswer`.
    Append,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Request(Method),
    /// The caller no longer waits, and needs no response.
    Cancel,
    /// The request waits for a retry, an election or a write stall.
    Delayed,
    Response,
    /// A piece of a large response. Other frames may come between its pieces, except those of another large response.
    Part,
    LastPart,
    Ping,
    /// No request follows. The connection closes once the open ones are answered.
    GoAway,
}

impl Kind {
    const fn code(self) -> u8 {
        match self {
            Self::Request(Method::Call) => 1,
            Self::Request(Method::Append) => 2,
            Self::Cancel => 3,
            Self::Delayed => 4,
            Self::Response => 5,
            Self::Part => 6,
            Self::LastPart => 7,
            Self::Ping => 8,
            Self::GoAway => 9,
        }
    }

    fn of_code(code: u8) -> io::Result<Self> {
        Ok(match code {
            1 => Self::Request(Method::Call),
            2 => Self::Request(Method::Append),
            3 => Self::Cancel,
            4 => Self::Delayed,
            5 => Self::Response,
            6 => Self::Part,
            7 => Self::LastPart,
            8 => Self::Ping,
            9 => Self::GoAway,
            _ => return Err(violation(&format!("a frame of the unknown kind {code}"))),
        })
    }
}

pub(super) fn violation(sent: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the peer sent {sent}"))
}

/// Starts a frame, and reserves room for its payload.
pub(super) fn put_header(buffer: &mut Vec<u8>, kind: Kind, id: u64, payload_bytes: usize) {
    buffer.reserve(HEADER_BYTES + payload_bytes);
    buffer.put_u8(kind.code());
    buffer.put_u64(id);
    buffer.put_u32(u32::try_from(payload_bytes).unwrap_or(u32::MAX));
}

/// Splits received bytes into frames, and joins the parts of large responses.
#[derive(Default)]
pub(super) struct Decoder {
    pub(super) input: BytesMut,
    parts: Vec<u8>,
}

impl Decoder {
    /// The next complete frame. Its payload is a copy, so that a key or entry which is kept does not pin the input buffer.
    pub(super) fn next_frame(&mut self) -> io::Result<Option<(Kind, u64, Bytes)>> {
        let Some((mut header, rest)) = self.input.split_at_checked(HEADER_BYTES) else { return Ok(None) };
        let (kind, id, length) = (Kind::of_code(header.get_u8())?, header.get_u64(), header.get_u32() as usize);
        if length > MAX_PAYLOAD_BYTES || self.parts.len() > MAX_MESSAGE_BYTES {
            return Err(violation("a message that is too large"));
        }
        let Some(payload) = rest.get(..length) else { return Ok(None) };
        if matches!(kind, Kind::Part | Kind::LastPart) {
            self.parts.extend_from_slice(payload);
        }
        let payload = match kind {
            Kind::Part => Bytes::new(),
            Kind::LastPart => std::mem::take(&mut self.parts).into_boxed_slice().into(),
            _ => Bytes::copy_from_slice(payload),
        };
        self.input.advance(HEADER_BYTES + length);
        Ok(Some((kind, id, payload)))
    }
}
