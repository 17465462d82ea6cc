//! The payloads of `DUMP` and `FUNCTION DUMP`: a body, the format version and a checksum.
//!
//! Each payload states the version that its body needs, so that older servers accept as much as possible.

use bytes::{BufMut, Bytes};

use super::input::Input;
use super::output::{put_count, put_string};
use super::streams::put_stream;
use super::value::ValueReader;
use super::{CHECKSUM, Error, Result, Sink, Value, tag};
use crate::collection::{Item, Score};
use crate::portable::Type;
use crate::stream::Contents;

const REDIS_5: u16 = 9;
const REDIS_7_0: u16 = 10;
const REDIS_7_2: u16 = 11;
/// Bounds the memory and the time that a compressed payload can take.
const BUDGET_BYTES: u64 = 64 << 20;
/// The memory of a library besides its source.
const LIBRARY_BYTES: u64 = 256;

pub(crate) fn dump_string(string: &[u8]) -> Bytes {
    let mut body = vec![tag::STRING];
    put_string(&mut body, string);
    seal(body, REDIS_5)
}

/// `None` if the items are corrupt.
pub(crate) fn dump_collection(of: Type, items: Vec<Item>) -> Option<Bytes> {
    let mut body = vec![match of {
        Type::Hash => tag::HASH,
        Type::Set => tag::SET,
        Type::SortedSet => tag::SORTED_SET,
        Type::List => tag::LIST,
        Type::Stream => return Contents::from_items(items).as_ref().map(dump_stream),
    }];
    put_count(&mut body, items.len());
    for (name, value) in items {
        put_string(&mut body, &name);
        match of {
            Type::Hash => put_string(&mut body, &value),
            Type::SortedSet => body.put_f64_le(Score::decode(&value).ok()?.value()),
            _ => {}
        }
    }
    Some(seal(body, REDIS_5))
}

/// The payload from which `RESTORE` creates a stream.
pub fn dump_stream(contents: &Contents) -> Bytes {
    let mut body = vec![tag::STREAM_3];
    put_stream(&mut body, contents);
    seal(body, REDIS_7_2)
}

/// The payload of `FUNCTION DUMP`.
pub fn dump_libraries(sources: &[Bytes]) -> Bytes {
    let mut body = Vec::new();
    for source in sources {
        body.push(tag::LIBRARY);
        put_string(&mut body, source);
    }
    seal(body, REDIS_7_0)
}

pub(crate) fn parse_value(payload: &[u8], now_ms: u64, sink: Sink<'_>) -> Result<Value> {
    let (mut input, version) = open(payload).ok_or(Error::Checksum)?;
    let encoding = input.byte()?;
    ValueReader::new(&mut input, now_ms, sink).read(encoding, version)
}

/// The sources in a payload of `FUNCTION DUMP`. `None` if it is invalid.
pub fn parse_libraries(payload: &[u8]) -> Option<Vec<Bytes>> {
    let ((mut input, _), mut sources) = (open(payload)?, Vec::new());
    while let Some(record) = input.optional_byte().ok()? {
        input.reserve(LIBRARY_BYTES).ok().filter(|()| record == tag::LIBRARY)?;
        sources.push(input.string().ok()?);
    }
    input.unsupported.is_none().then_some(sources)
}

/// Appends the version and the checksum.
pub fn seal(mut body: Vec<u8>, version: u16) -> Bytes {
    body.put_u16_le(version);
    body.put_u64_le(CHECKSUM.checksum(&body));
    body.into()
}

/// The body and the version, if the checksum matches.
fn open(payload: &[u8]) -> Option<(Input<&[u8]>, u16)> {
    let (covered, checksum) = payload.split_last_chunk()?;
    let (body, version) = covered.split_last_chunk()?;
    let is_intact = CHECKSUM.checksum(covered) == u64::from_le_bytes(*checksum);
    is_intact.then(|| (Input::new(body, BUDGET_BYTES), u16::from_le_bytes(*version)))
}
