//! Collections as plain elements, without their stored encoding: for export and import. Internal to Thermocline's crates.

use std::convert::Infallible;
use std::ops::Range;

use bytes::Bytes;

use crate::collection::{
    Item, Score, bucket_fields, count_subkeys, decode_counts, decode_fields, decode_items, listed_items, listing_tag,
};
pub use crate::layout::Type;
use crate::layout::{Header, element_key, generation_prefix};
use crate::number::format_double;
use crate::wire::leading_u64;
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
    /// The Unix time at which a hash's field expires; 0 means never.
    pub expires_at_ms: u64,
}

impl Element {
    /// A field of a hash.
    pub const fn field(name: Bytes, value: Bytes, expires_at_ms: u64) -> Self {
        Self { name, value, score: 0.0, expires_at_ms }
    }

    /// Whether it is a field whose deadline has passed.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        (1..=now_ms).contains(&self.expires_at_ms)
    }
}

/// The head of a collection. Its methods leave out corrupt elements, so compare their number with [`Self::element_count`].
/// Both include the expired fields of a hash until they are reclaimed.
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

    /// Whether it is a hash with a field that has a deadline.
    pub fn has_deadlines(&self) -> bool {
        self.header.deadlines.is_some()
    }

    /// The expiry that clients have given the key, from that of the head's record.
    pub fn key_expiry(&self, record_ms: u64) -> u64 {
        self.header.key_expiry(record_ms)
    }

    /// The keys of the records whose [`Self::expired_count`] adds up to the number of expired fields outside the head.
    pub fn count_keys(&self, key: &[u8], now_ms: u64) -> Option<Range<Bytes>> {
        let (generation, all) =
            self.header.generation.zip(self.header.deadlines.filter(|all| all.earliest_ms <= now_ms))?;
        let Range { start, end } = count_subkeys(all.earliest_ms..=now_ms);
        // A run can lie beyond the subkeys of its elements.
        let end = if self.header.packed { count_subkeys(0..=u64::MAX).end } else { end };
        Some(element_key(key, generation, &start)..element_key(key, generation, &end))
    }

    /// The number of expired fields that one of the [`Self::count_keys`] counts.
    pub fn expired_count(&self, key: &Bytes, value: Bytes, now_ms: u64) -> u64 {
        let slots =
            if self.header.packed { decode_items(value).unwrap_or_default() } else { vec![(key.clone(), value)] };
        let counts = slots
            .into_iter()
            .filter_map(|(key, value)| decode_counts(leading_u64(key.last_chunk::<8>()?)?, &value).ok());
        counts.flatten().filter(|(at_ms, _)| *at_ms <= now_ms).map(|(_, count)| count as u64).sum()
    }

    /// The elements that the head itself holds.
    pub fn inline_elements(&self) -> Vec<Element> {
        if self.has_deadlines() {
            return decode_fields(self.inline.clone(), true).unwrap_or_default();
        }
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
        let is_trimmed = |suffix: &[u8]| self.header.is_trimmed(&[&[listing_tag(self.of())], suffix].concat());
        let listed = |suffix: Bytes, value| match self.of() {
            _ if self.header.trimmed && is_trimmed(&suffix) => Vec::new(),
            Type::Hash => bucket_fields(&suffix, value).unwrap_or_default(),
            of => self.elements(listed_items(of, suffix, value).unwrap_or_default()),
        };
        if !self.header.packed {
            return listed(suffix, value);
        }
        let run = decode_items(value).unwrap_or_default().into_iter().filter(|(subkey, _)| !subkey.is_empty());
        run.flat_map(|(subkey, value)| listed(subkey.slice(1..), value)).collect()
    }

    /// If a trim has removed all elements of a record of this generation: the key up to which that holds for all records.
    pub fn trimmed_until(&self, key: &[u8], value: &[u8]) -> Option<Bytes> {
        let (prefix, subkey) = self.split_if_trimmed(key)?;
        Some([prefix, &self.header.trimmed_until(subkey, value)?].concat().into())
    }

    /// The first key after one of this generation whose record may hold only trimmed elements.
    pub fn next_trimmed(&self, key: &[u8]) -> Option<Bytes> {
        let (prefix, subkey) = self.split_if_trimmed(key)?;
        let next = [subkey, &[0]].concat();
        let range = self.header.trimmed_subkeys().into_iter().find(|range| next < range.end)?;
        Some([prefix, &range.start.max(next)].concat().into())
    }

    fn split_if_trimmed<'a>(&self, key: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        if self.header.trimmed { key.split_at_checked(generation_prefix(key)?.len()) } else { None }
    }

    fn elements(&self, items: Vec<Item>) -> Vec<Element> {
        let element = |(name, value): Item| match self.of() {
            Type::SortedSet => Some(Element { name, score: Score::decode(&value).ok()?.value(), ..Element::default() }),
            Type::Hash | Type::Set | Type::List | Type::Stream => Some(Element { name, value, ..Element::default() }),
        };
        items.into_iter().filter_map(element).collect()
    }
}

/// The command that adds elements without deadlines to a collection.
pub fn add_command(key: &Bytes, of: Type, elements: impl IntoIterator<Item = Element>) -> Vec<Bytes> {
    let command = match of {
        Type::Hash => "HSET",
        Type::Set => "SADD",
        Type::SortedSet => "ZADD",
        Type::List => "RPUSH",
        Type::Stream => "XLOAD",
    };
    let mut words = vec![Bytes::from(command), key.clone()];
    for Element { name, value, score, .. } in elements {
        match of {
            Type::Hash | Type::Stream => words.extend([name, value]),
            Type::SortedSet => words.extend([Bytes::from(format_double(score)), name]),
            Type::Set | Type::List => words.push(name),
        }
    }
    words
}

/// The command that adds fields with their deadlines to a hash. None is reclaimed until such a command without fields, or another write.
///
/// Every node must support version 3 programs, although a program of any version runs it.
pub fn load_command(key: &Bytes, fields: impl IntoIterator<Item = Element>) -> Vec<Bytes> {
    let words = fields.into_iter().flat_map(|field| [field.name, field.value, field.expires_at_ms.to_string().into()]);
    ["HLOAD".into(), key.clone()].into_iter().chain(words).collect()
}

/// The length of a collection after an [`add_command`] or a [`load_command`], from its length before and the replies that start with the command's.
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
/// A hash with deadlines is made by a [`load_command`], so its head is not yet [`completed`](crate::field_expiry::completed).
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
    let elements: Vec<_> = elements.into_iter().collect();
    let has_deadlines = of == Type::Hash && elements.iter().any(|field| field.expires_at_ms != 0);
    program.push(&if has_deadlines { load_command(key, elements) } else { add_command(key, of, elements) });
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
