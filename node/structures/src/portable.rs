//! Collections as plain elements, without their stored encoding: for export and import. Internal to Thermocline's crates.

use std::convert::Infallible;

use bytes::Bytes;

use crate::collection::{Item, Score, decode_items, listed_items, listing_tag};
pub use crate::layout::Type;
use crate::layout::{Header, element_key};
use crate::number::format_double;
use crate::{Entry, Program, Protocol, Records, parse_integer, run};

/// An element of a collection.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Element {
    /// A hash's field, a member, a list's element, or the name of a stream's item.
    pub name: Bytes,
    /// The value of a hash's field or of a stream's item.
    pub value: Bytes,
    /// The score of a sorted set's member.
    pub score: f64,
}

/// The head of a collection. Its methods leave out corrupt elements, so compare their number with [`Self::element_count`].
#[derive(Clone, Debug)]
pub struct Head {
    header: Header,
    inline: Bytes,
}

impl Head {
    /// `None` if the bytes are no head.
    pub fn parse(mut value: Bytes) -> Option<Self> {
        Some(Self { header: Header::decode(&mut value)?, inline: value })
    }

    /// The type of the collection.
    pub fn of(&self) -> Type {
        self.header.of
    }

    /// The length of the collection.
    pub fn element_count(&self) -> u64 {
        self.header.len as u64
    }

    /// The elements that the head itself holds.
    pub fn inline_elements(&self) -> Vec<Element> {
        let mut items = decode_items(self.inline.clone()).unwrap_or_default();
        if self.of() == Type::SortedSet {
            items.sort_by(|a, b| (&a.1, &a.0).cmp(&(&b.1, &b.0)));
        }
        self.elements(items)
    }

    /// The key prefix of the records that hold each element once, in order. `None` if the elements are inline.
    pub fn record_prefix(&self, key: &[u8]) -> Option<Bytes> {
        Some(element_key(key, self.header.generation?, &[listing_tag(self.of())]))
    }

    /// The elements of one record. `suffix` is its key after the [`Self::record_prefix`].
    pub fn record_elements(&self, suffix: Bytes, value: Bytes) -> Vec<Element> {
        let listed = |suffix, value| listed_items(self.of(), suffix, value).unwrap_or_default();
        if !self.header.packed {
            return self.elements(listed(suffix, value));
        }
        let run = decode_items(value).unwrap_or_default().into_iter().filter(|(subkey, _)| !subkey.is_empty());
        self.elements(run.flat_map(|(subkey, value)| listed(subkey.slice(1..), value)).collect())
    }

    fn elements(&self, items: Vec<Item>) -> Vec<Element> {
        let element = |(name, value): Item| match self.of() {
            Type::SortedSet => Some(Element { name, score: Score::decode(&value).ok()?.value(), value: Bytes::new() }),
            Type::Hash | Type::Set | Type::List | Type::Stream => Some(Element { name, value, score: 0.0 }),
        };
        items.into_iter().filter_map(element).collect()
    }
}

/// The command that adds elements to a collection.
pub fn add_command(key: &Bytes, of: Type, elements: impl IntoIterator<Item = Element>) -> Vec<Bytes> {
    let command = match of {
        Type::Hash => "HSET",
        Type::Set => "SADD",
        Type::SortedSet => "ZADD",
        Type::List => "RPUSH",
        Type::Stream => "XLOAD",
    };
    let mut words = vec![Bytes::from(command), key.clone()];
    for Element { name, value, score } in elements {
        match of {
            Type::Hash | Type::Stream => words.extend([name, value]),
            Type::SortedSet => words.extend([Bytes::from(format_double(score)), name]),
            Type::Set | Type::List => words.push(name),
        }
    }
    words
}

/// The length of a collection after an [`add_command`], from its length before and the replies that start with the command's.
///
/// # Errors
/// The text of an error reply.
pub fn length_after(of: Type, before: u64, replies: &[u8]) -> Result<u64, String> {
    let line = replies.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let count = line.strip_prefix(b":").and_then(parse_integer).and_then(|count| u64::try_from(count).ok());
    let count = count.ok_or_else(|| String::from_utf8_lossy(line).trim_start_matches("-ERR ").to_owned())?;
    Ok(if of == Type::List { count } else { before + count })
}

/// The length and the records of a new collection. They replace any value of the key, because the elements get a new generation.
///
/// `seed` must be freshly random. `shard_end` is the exclusive end of the key's shard, or empty.
///
/// # Errors
/// The text of the error, if the key or an element is invalid or there are too many.
pub fn create(
    key: &Bytes,
    of: Type,
    elements: impl IntoIterator<Item = Element>,
    seed: u64,
    shard_end: &[u8],
) -> Result<(u64, Vec<(Bytes, Entry)>), String> {
    let mut program = Program::new(Protocol::Resp2, seed);
    program.push(&add_command(key, of, elements));
    let Ok(effects) = run(&program.encode(), 0, &mut EmptyShard { end: shard_end });
    let length = length_after(of, 0, &effects.reply)?;
    Ok((length, effects.changes.into_iter().filter_map(|(key, entry)| Some((key, entry?))).collect()))
}

struct EmptyShard<'a> {
    end: &'a [u8],
}

impl Records for EmptyShard<'_> {
    type Error = Infallible;

    fn get(&mut self, _: &[u8]) -> Result<Option<Entry>, Infallible> {
        Ok(None)
    }

    fn scan(&mut self, _: &[u8], _: &[u8], _: bool, _: usize) -> Result<Vec<(Bytes, Entry)>, Infallible> {
        Ok(Vec::new())
    }

    fn owns(&self, key: &[u8]) -> bool {
        self.end.is_empty() || key < self.end
    }
}
