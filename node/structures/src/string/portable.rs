//! A large string as elements, for export and import.
//!
//! Each element is a write: its name is a byte offset in decimal, and its value the bytes there. The first one ends the string, so that
//! the length is known at once. The others ascend, and all bytes between them are zero.

use bytes::Bytes;

use super::MAX_STRING_BYTES;
use super::chunk::{self, CHUNK_BYTES};
use super::head::{Chunks, Generation, Head, can_be_large, index_of};
use super::writer::ONE_RECORD;
use crate::limits::MAX_VALUE_BYTES;
use crate::mix::mix;
use crate::portable::Element;
use crate::{Entry, Memory, Program, Protocol, parse_integer, run};

impl Head {
    /// The number of elements of a large string: its [`first_element`], and one for each chunk record.
    pub const fn element_count(&self) -> u64 {
        if let Chunks::Records(generation) = &self.chunks { generation.records as u64 + 1 } else { 0 }
    }
}

/// The element that gives a string its length, which must not be 0.
pub fn first_element(len: usize) -> Element {
    element(len.saturating_sub(1), Bytes::from_static(&[0]))
}

/// The element of a chunk record. `None` if it is corrupt.
pub fn record_element(key: &[u8], value: &[u8]) -> Option<Element> {
    let extents: Vec<_> = chunk::extents(value).collect::<Result<_, _>>().ok()?;
    let ((start, _), (last, bytes)) = (extents.first()?, extents.last()?);
    let stored = Bytes::copy_from_slice(chunk::decode(value).ok()?.get(*start..last + bytes.len())?);
    Some(element(index_of(key)? * CHUNK_BYTES + start, stored))
}

/// All elements of a value.
pub fn elements(value: &Bytes) -> impl Iterator<Item = Element> {
    let stored = value.chunks(CHUNK_BYTES).enumerate().filter(|(_, piece)| !chunk::is_blank(piece));
    let stored = stored.map(|(index, piece)| element(index * CHUNK_BYTES, value.slice_ref(piece)));
    std::iter::once(first_element(value.len())).chain(stored)
}

/// The offset in the name of an element. `None` if it is invalid, or if the element is too long.
pub fn offset_of(name: &[u8], value: &[u8]) -> Option<usize> {
    let offset = usize::try_from(parse_integer(name)?).ok()?;
    (value.len() <= MAX_VALUE_BYTES && offset + value.len() <= MAX_STRING_BYTES).then_some(offset)
}

fn element(offset: usize, value: Bytes) -> Element {
    Element { name: offset.to_string().into(), value, ..Element::default() }
}

/// The commands that write elements to a large string of `len` bytes.
///
/// # Errors
/// The text of the error, if an element is invalid.
pub fn write_commands(
    key: &Bytes,
    len: usize,
    elements: impl IntoIterator<Item = Element>,
) -> Result<Vec<Vec<Bytes>>, String> {
    let command = |Element { name, value, .. }| match offset_of(&name, &value) {
        Some(offset) if offset + value.len() <= len => Ok(vec!["SETRANGE".into(), key.clone(), name, value]),
        _ => Err(format!("each element must be an offset and up to 8 MiB of bytes, within the length of {len}")),
    };
    elements.into_iter().map(command).collect()
}

/// Checks the replies to [`write_commands`], and to other commands that reply with an integer.
///
/// # Errors
/// The text of the first error reply.
pub fn check_replies(replies: &[u8]) -> Result<(), String> {
    let error = replies.split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(b"-"));
    error.map_or(Ok(()), |text| Err(String::from_utf8_lossy(text).trim_start_matches("ERR ").trim_end().to_owned()))
}

/// The records of a new large string with its first elements. They replace any value of the key, because the chunks get a new generation.
///
/// `seed` must be freshly random. `shard_end` is the exclusive end of the key's shard, or empty.
///
/// # Errors
/// The text of the error, if the key or an element is invalid.
pub fn create(key: &Bytes, elements: Vec<Element>, seed: u64, shard_end: &[u8]) -> Result<Vec<(Bytes, Entry)>, String> {
    let len = elements.first().and_then(|first| Some(offset_of(&first.name, &first.value)? + first.value.len()));
    let len =
        len.filter(|len| *len > MAX_VALUE_BYTES).ok_or("its first element must end it, after 8 MiB to 512 MiB")?;
    if !can_be_large(key, |last| shard_end.is_empty() || last < shard_end) {
        return Err(ONE_RECORD.trim_start_matches("ERR ").to_owned());
    }
    let head = Head { len, chunks: Chunks::Records(Generation { number: mix(seed), ..Generation::default() }) };
    let (mut memory, mut program) = (Memory::default(), Program::new(Protocol::Resp2, seed));
    memory.entries.insert(key.clone(), head.entry(0));
    write_commands(key, len, elements)?.iter().for_each(|command| program.push(command));
    let Ok(effects) = run(&program.encode(), 0, &mut memory);
    check_replies(&effects.reply)?;
    memory.apply(effects.changes);
    Ok(memory.entries.into_iter().collect())
}
