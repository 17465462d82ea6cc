//! The payloads of `DUMP` and `FUNCTION DUMP`: a body, the format version and a checksum.
//!
//! Each payload states the version that its body needs, so that older servers accept as much as possible.

use bytes::{BufMut, Bytes};

use super::input::Input;
use super::output::{put_count, put_string};
use super::streams::put_stream;
use super::tag::{self, Dialect};
use super::value::{Context, ValueReader};
use super::{CHECKSUM, Error, Result, Sink, Unsupported, Value, skip};
use crate::collection::{Item, Score};
use crate::portable::Type;
use crate::stream::Contents;

const REDIS_5: u16 = 9;
const REDIS_7_0: u16 = 10;
const REDIS_7_2: u16 = 11;
const FIRST_VALKEY_VERSION: u16 = 80;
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

/// Without `is_v3`, it refuses what the nodes without version 3 programs refuse, so that all replicas agree.
pub(crate) fn parse_value(payload: &[u8], now_ms: u64, is_v3: bool, sink: Sink<'_>) -> Result<Value> {
    let (mut input, version) = open(payload).ok_or(Error::Checksum)?;
    let dialect = if version >= FIRST_VALKEY_VERSION { Dialect::Valkey } else { Dialect::Redis };
    let mut encoding = input.byte()?;
    if !is_v3 && needs_v3(dialect, encoding) {
        return Err(Error::NeedsUpgrade(encoding));
    }
    if (dialect, encoding) == (Dialect::Redis, tag::REDIS_KEY_METADATA) {
        if !skip::key_metadata(&mut input)? {
            return Ok(Value::Unsupported(Unsupported::KeyMetadata));
        }
        encoding = input.byte()?;
    }
    if !dialect.has_type(encoding) {
        return Err(Error::UnknownType(encoding));
    }
    let context = Context { checks_stream_length: !is_v3, ..Context::new(dialect, now_ms) };
    ValueReader::new(&mut input, &context, sink).read(encoding)
}

const fn needs_v3(dialect: Dialect, encoding: u8) -> bool {
    matches!(
        (dialect, encoding),
        (_, tag::HASH_ZIPMAP)
            | (
                Dialect::Redis,
                tag::REDIS_HASH_TTLS_PRE_RELEASE | tag::REDIS_HASH_LISTPACK_TTLS_PRE_RELEASE | tag::REDIS_STREAM_4
                    ..=tag::REDIS_HASH_TEMPLATE_ARRAY_REF | tag::REDIS_KEY_METADATA
            )
    )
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
