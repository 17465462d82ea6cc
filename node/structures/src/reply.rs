//! Replies and their encoding in RESP2 and RESP3.

use bytes::{BufMut, Bytes};

use crate::number::{format_double, parse_integer};

/// The version of RESP that a connection uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The protocol of a new connection.
    #[default]
    Resp2,
    /// The protocol after `HELLO 3`.
    Resp3,
}

/// A reply, independent of the protocol.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Reply {
    /// A simple string.
    Status(&'static str),
    /// An error text that starts with its code, such as `ERR`. Line breaks are sent as spaces.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A binary string.
    Bulk(Bytes),
    /// A double; a bulk string in RESP2.
    Double(f64),
    /// Null; the null bulk string in RESP2.
    Null,
    /// Null; the null array in RESP2.
    NullArray,
    /// An array.
    Array(Vec<Self>),
    /// A set; an array in RESP2.
    Set(Vec<Self>),
    /// An out-of-band message; an array in RESP2.
    Push(Vec<Self>),
    /// A map; a flat array in RESP2.
    Map(Vec<(Self, Self)>),
    /// An array of two-element arrays; a flat array in RESP2.
    Pairs(Vec<(Self, Self)>),
    /// Plain text for display; a bulk string in RESP2.
    Verbatim(Bytes),
    /// A simple string that is not a constant. Line breaks are sent as spaces.
    Text(String),
    /// A boolean; 1 or 0 in RESP2.
    Bool(bool),
}

impl Reply {
    /// `+OK`.
    pub const OK: Self = Self::Status("OK");

    /// A bulk string.
    pub fn bulk(value: impl Into<Bytes>) -> Self {
        Self::Bulk(value.into())
    }

    /// An error. `text` starts with the error code.
    pub fn error(text: impl Into<String>) -> Self {
        Self::Error(text.into())
    }

    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    pub(crate) fn optional(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bulk)
    }

    pub(crate) fn bulks(values: impl IntoIterator<Item = Bytes>) -> Self {
        Self::Array(values.into_iter().map(Self::Bulk).collect())
    }

    /// Appends the encoded reply to `out`.
    pub fn encode(&self, protocol: Protocol, out: &mut impl BufMut) {
        let resp3 = protocol == Protocol::Resp3;
        match self {
            Self::Status(text) => line(b"+", text.as_bytes(), out),
            Self::Error(text) => line(b"-", text.replace(['\r', '\n'], " ").as_bytes(), out),
            Self::Text(text) => line(b"+", text.replace(['\r', '\n'], " ").as_bytes(), out),
            Self::Bool(value) if resp3 => line(b"#", if *value { b"t" } else { b"f" }, out),
            Self::Bool(value) => number(b":", u64::from(*value), out),
            Self::Integer(value) => number(if *value < 0 { b":-" } else { b":" }, value.unsigned_abs(), out),
            Self::Verbatim(text) if resp3 => {
                number(b"=", text.len() as u64 + 4, out);
                line(b"txt:", text, out);
            }
            Self::Bulk(value) | Self::Verbatim(value) => bulk(value, out),
            Self::Double(value) if resp3 => line(b",", format_double(*value).as_bytes(), out),
            Self::Double(value) => bulk(format_double(*value).as_bytes(), out),
            Self::Null | Self::NullArray if resp3 => out.put_slice(b"_\r\n"),
            Self::Null => out.put_slice(b"$-1\r\n"),
            Self::NullArray => out.put_slice(b"*-1\r\n"),
            Self::Set(items) if resp3 => sequence(b"~", items, protocol, out),
            Self::Push(items) if resp3 => sequence(b">", items, protocol, out),
            Self::Array(items) | Self::Set(items) | Self::Push(items) => sequence(b"*", items, protocol, out),
            Self::Map(pairs) | Self::Pairs(pairs) => {
                let (tag, per_pair, opening): (_, _, &[u8]) = match self {
                    _ if !resp3 => (b"*", 2, b""),
                    Self::Map(_) => (b"%", 1, b""),
                    _ => (b"*", 1, b"*2\r\n"),
                };
                number(tag, pairs.len() as u64 * per_pair, out);
                for (first, second) in pairs {
                    out.put_slice(opening);
                    first.encode(protocol, out);
                    second.encode(protocol, out);
                }
            }
        }
    }

    /// The bytes of all strings in the reply: a lower bound on its encoded size.
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            Self::Bulk(value) | Self::Verbatim(value) => value.len(),
            Self::Text(text) | Self::Error(text) => text.len(),
            Self::Array(items) | Self::Set(items) | Self::Push(items) => items.iter().map(Self::payload_bytes).sum(),
            Self::Map(pairs) | Self::Pairs(pairs) => {
                pairs.iter().map(|(first, second)| first.payload_bytes() + second.payload_bytes()).sum()
            }
            _ => 0,
        }
    }
}

fn line(tag: &[u8], text: &[u8], out: &mut impl BufMut) {
    out.put_slice(tag);
    out.put_slice(text);
    out.put_slice(b"\r\n");
}

fn number(tag: &[u8], mut value: u64, out: &mut impl BufMut) {
    let mut buffer = [0; 20];
    let (digits, _) = buffer.split_at_mut(value.checked_ilog10().unwrap_or(0) as usize + 1);
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (value % 10) as u8;
        value /= 10;
    }
    line(tag, digits, out);
}

fn bulk(value: &[u8], out: &mut impl BufMut) {
    number(b"$", value.len() as u64, out);
    line(b"", value, out);
}

fn sequence(tag: &[u8], items: &[Reply], protocol: Protocol, out: &mut impl BufMut) {
    number(tag, items.len() as u64, out);
    for item in items {
        item.encode(protocol, out);
    }
}

/// The length of the first encoded reply in `bytes`; `None` if it is incomplete or malformed.
pub fn reply_len(bytes: &[u8]) -> Option<usize> {
    let (mut rest, mut pending) = (bytes, 1usize);
    while pending > 0 {
        let (line, after) = rest.split_at_checked(rest.iter().position(|byte| *byte == b'\n')? + 1)?;
        let (tag, text) = line.strip_suffix(b"\r\n")?.split_first()?;
        (rest, pending) = (after, pending - 1);
        let len = || usize::try_from(parse_integer(text)?).ok();
        match tag {
            _ if text == b"-1" => {}
            b'$' | b'=' => rest = rest.get(len()?.checked_add(2)?..)?,
            b'*' | b'~' | b'>' => pending = pending.checked_add(len()?)?,
            b'%' => pending = pending.checked_add(len()?.checked_mul(2)?)?,
            _ => {}
        }
    }
    Some(bytes.len() - rest.len())
}
