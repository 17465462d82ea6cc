//! The payloads of `DUMP` and `FUNCTION DUMP`: a body, the format version and a checksum.
//!
//! Each payload states the version that its body needs, so that older servers accept as much as possible.

use std::io::{Cursor, Read};

use bytes::{BufMut, Bytes};

use super::checksum::CHECKSUM;
use super::input::Input;
use super::output::{Encoding, put_string};
use super::tag::{self, Dialect};
use super::value::{Context, ValueReader};
use super::{Error, Result, Sink, Unsupported, Value, Version, encode_stream, skip};
use crate::portable::{Element, Type};
use crate::stream::Contents;

/// Bounds the memory that a compressed payload can take.
const BUDGET_BYTES: u64 = 64 << 20;
/// The memory of a library besides its source.
const LIBRARY_BYTES: u64 = 256;

pub(crate) fn dump_string(string: &[u8]) -> Bytes {
    let mut body = vec![tag::STRING];
    put_string(&mut body, string);
    seal(body, Version::Redis5.number())
}

/// Fails if the items of a stream are corrupt.
pub(crate) fn dump_collection(of: Type, elements: Vec<Element>) -> Result<Bytes> {
    let Some(encoding) = Encoding::of(of) else {
        let mut stream = encode_stream(elements.into_iter().map(Ok), || Cursor::new(Vec::new()))?;
        let mut body = vec![stream.tag];
        stream.body.read_to_end(&mut body)?;
        return Ok(seal(body, stream.version.number()));
    };
    let has_field_ttls = elements.iter().any(|element| element.expires_at_ms != 0);
    let encoding = if has_field_ttls { Encoding::VALKEY_FIELD_TTLS } else { encoding };
    let mut body = vec![encoding.tag()];
    encoding.put_start(&mut body, elements.len() as u64);
    elements.iter().for_each(|element| encoding.put_element(&mut body, element));
    Ok(seal(body, encoding.version().number()))
}

/// The payload from which `RESTORE` creates a stream. Fails if an entry has no fields, or a field no value.
pub fn dump_stream(contents: Contents) -> Result<Bytes> {
    let items = contents.into_items().into_iter().map(|(name, value)| Element { name, value, ..Element::default() });
    dump_collection(Type::Stream, items.collect())
}

/// The payload of `FUNCTION DUMP`.
pub fn dump_libraries(sources: &[Bytes]) -> Bytes {
    let mut body = Vec::new();
    for source in sources {
        body.push(tag::LIBRARY);
        put_string(&mut body, source);
    }
    seal(body, Version::Redis7_0.number())
}

/// Without `is_v3`, it refuses what the nodes without version 3 programs refuse, so that all replicas agree.
pub fn parse_value(payload: &[u8], now_ms: u64, is_v3: bool, sink: Sink<'_>) -> Result<Value> {
    let (mut input, version) = open(payload).ok_or(Error::Checksum)?;
    let dialect = if version >= Version::Valkey9.number() { Dialect::Valkey } else { Dialect::Redis };
    input.budget_per_element = if is_v3 { BUDGET_BYTES } else { 0 };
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
    let context = Context { checks_stream_length: !is_v3, has_v2_budget: !is_v3, ..Context::new(dialect, now_ms) };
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
