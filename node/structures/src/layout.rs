//! The keys of element records and the header of a collection's head. See `docs/internals/redis-format.md`.

use bytes::{Buf, BufMut, Bytes};

use crate::error::{self, Error, ensure};
use crate::field_expiry::Deadlines;
use crate::limits::{MAX_ELEMENTS, MAX_KEY_BYTES};
use crate::wire::{leading_u64, put_len, take_len};
use crate::{Entry, Kind, Reply, string};

/// Sorts elements directly after their head, before any key that an application is likely to use.
const GAP: [u8; 32] = [0; 32];
const MARKER: [u8; 4] = [0x01, b'T', b'C', b'E'];
const SEPARATOR_BYTES: usize = GAP.len() + MARKER.len();
/// The bytes between the collection's key and the subkey: separator and generation.
pub(crate) const ELEMENT_OVERHEAD_BYTES: usize = SEPARATOR_BYTES + 8;
const HEAD_VERSION: u8 = 1;
const INLINE: u8 = 0;
const EXTERNAL: u8 = 1;
const PACKED: u8 = 2;
/// A flag in the storage byte: [`Deadlines`] follow the length.
const HAS_DEADLINES: u8 = 0x10;
/// Another one: see [`Header::trimmed`].
const TRIMMED: u8 = 0x20;

/// The type of a collection. The discriminants are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// Fields with values.
    Hash = 1,
    /// Distinct members.
    Set = 2,
    /// Distinct members with scores.
    SortedSet = 3,
    /// A sequence.
    List = 4,
    /// A log with consumer groups.
    Stream = 5,
}

/// The fixed fields of a head. Those from `packed` to `scores` are stored only with a `generation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub of: Type,
    pub len: usize,
    /// Names the element records. `None` if the elements follow the header.
    pub generation: Option<u64>,
    /// Each element record holds a run of elements instead of one.
    pub packed: bool,
    /// The size of the largest element so far, which determines the page size of scans.
    pub largest: u32,
    /// The position of a list's first element.
    pub first: u64,
    /// The lowest and highest encoded score of a sorted set. Scans start there, past the tombstones of earlier pops.
    pub scores: (u64, u64),
    /// Set if a field of a hash has a deadline.
    pub deadlines: Option<Deadlines>,
    /// The generation of a list or stream may have elements beyond its bounds.
    pub trimmed: bool,
    /// The entries of a trimmed stream start at this id.
    pub floor: u128,
}

impl Header {
    pub(crate) fn empty(of: Type) -> Self {
        Self {
            of,
            len: 0,
            generation: None,
            packed: false,
            largest: 0,
            first: 1 << 63,
            scores: (u64::MAX, 0),
            deadlines: None,
            trimmed: false,
            floor: 0,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let storage = match self.generation {
            None => INLINE,
            Some(_) if self.packed => PACKED,
            Some(_) => EXTERNAL,
        };
        let flags = self.deadlines.map_or(0, |_| HAS_DEADLINES) | if self.trimmed { TRIMMED } else { 0 };
        let mut out = vec![HEAD_VERSION, self.of as u8, storage | flags];
        put_len(&mut out, self.len);
        self.deadlines.iter().for_each(|deadlines| deadlines.encode(&mut out));
        if let Some(generation) = self.generation {
            out.put_u64(generation);
            out.put_u32(self.largest);
            match self.of {
                Type::List => out.put_u64(self.first),
                Type::SortedSet => {
                    out.put_u64(self.scores.0);
                    out.put_u64(self.scores.1);
                }
                Type::Stream if self.trimmed => out.put_u128(self.floor),
                Type::Hash | Type::Set | Type::Stream => {}
            }
        }
        out
    }

    /// Consumes a header. It rejects lengths and positions that arithmetic could overflow on.
    pub(crate) fn decode(input: &mut impl Buf) -> Option<Self> {
        input.try_get_u8().ok().filter(|version| *version == HEAD_VERSION)?;
        let (tag, mut storage) = (input.try_get_u8().ok()?, input.try_get_u8().ok()?);
        let of = [Type::Hash, Type::Set, Type::SortedSet, Type::List, Type::Stream]
            .into_iter()
            .find(|of| *of as u8 == tag)?;
        let mut header =
            Self { len: take_len(input).filter(|len| (1..=MAX_ELEMENTS).contains(len))?, ..Self::empty(of) };
        if of == Type::Hash && storage & HAS_DEADLINES != 0 {
            header.deadlines = Some(Deadlines::decode(input, header.len)?);
            storage &= !HAS_DEADLINES;
        }
        match storage {
            INLINE => return Some(header),
            EXTERNAL | PACKED => header.packed = storage == PACKED,
            _ if matches!((of, storage ^ TRIMMED), (Type::List | Type::Stream, EXTERNAL | PACKED)) => {
                (header.packed, header.trimmed) = (storage ^ TRIMMED == PACKED, true);
            }
            _ => return None,
        }
        header.generation = Some(input.try_get_u64().ok()?);
        header.largest = input.try_get_u32().ok()?;
        match of {
            Type::List => header.first = input.try_get_u64().ok().filter(|first| (1 << 62..3 << 62).contains(first))?,
            Type::SortedSet => header.scores = (input.try_get_u64().ok()?, input.try_get_u64().ok()?),
            Type::Stream if header.trimmed => header.floor = input.try_get_u128().ok()?,
            Type::Hash | Type::Set | Type::Stream => {}
        }
        Some(header)
    }
}

pub(crate) fn element_key(key: &[u8], generation: u64, subkey: &[u8]) -> Bytes {
    [key, &GAP, &MARKER, &generation.to_be_bytes(), subkey].concat().into()
}

/// The key of an empty orphan, whose write makes the sweeper visit the collection at `key` soon.
pub(crate) fn sweep_marker(key: &[u8]) -> Bytes {
    element_key(key, 0, &[])
}

/// Whether the write of this key asks for a sweep of its collection. Internal to Thermocline's crates.
pub fn is_sweep_marker(key: &[u8]) -> bool {
    key.ends_with(&[0; 8]) && generation_prefix(key) == Some(key)
}

/// A key before all element records of the collection at `key`, and after all other keys that precede them.
pub fn elements_start(key: &[u8]) -> Bytes {
    [key, &GAP, &MARKER].concat().into()
}

/// The first key after all element records of the collection at `key`, of any generation.
pub fn elements_end(key: &[u8]) -> Bytes {
    let [a, b, c, last] = MARKER;
    [key, &GAP, &[a, b, c, last + 1]].concat().into()
}

/// The key of the collection that an element key belongs to; `None` for other keys.
pub fn head_of(key: &[u8]) -> Option<&[u8]> {
    let at = key.windows(SEPARATOR_BYTES).position(|window| window.ends_with(&MARKER) && window.starts_with(&GAP))?;
    key.get(..at)
}

/// The prefix that an element key shares with all elements of its generation. [`is_orphan`] reads only this part.
pub fn generation_prefix(element_key: &[u8]) -> Option<&[u8]> {
    element_key.get(..head_of(element_key)?.len() + ELEMENT_OVERHEAD_BYTES)
}

/// Whether an element record is garbage, given the live record at [`head_of`] its key.
///
/// An orphan stays one, because generations are not reused. Elements under an unreadable head are kept.
pub fn is_orphan(element_key: &[u8], head: Option<&Entry>) -> bool {
    let Some(key) = head_of(element_key) else { return false };
    let Some(head) = head.filter(|head| head.kind == Kind::Collection) else { return true };
    let generation = element_key.get(key.len() + SEPARATOR_BYTES..).and_then(leading_u64);
    if string::is_head(&head.value) {
        return string::Head::decode(&head.value).is_some_and(|head| head.generation() != generation);
    }
    Header::decode(&mut head.value.as_ref()).is_some_and(|header| header.generation != generation)
}

/// Whether the value of a head names element records.
pub fn has_elements(mut head: &[u8]) -> bool {
    Header::decode(&mut head).is_some_and(|header| header.generation.is_some())
}

/// A key at or before `key` at which a split separates no head from its elements. It can be empty.
pub fn split_point(key: &[u8]) -> &[u8] {
    let gap = key.windows(GAP.len()).position(|window| window == GAP);
    let mut point = gap.and_then(|at| key.get(..at)).unwrap_or(key);
    while let [rest @ .., 0] = point {
        point = rest;
    }
    point
}

/// The name that `TYPE` reports for a record.
pub fn type_name(kind: Kind, mut value: &[u8]) -> &'static str {
    match kind {
        Kind::Plain => "string",
        Kind::Element => "none",
        Kind::Collection if string::is_head(value) => "string",
        Kind::Collection => match Header::decode(&mut value).map(|header| header.of) {
            Some(Type::Hash) => "hash",
            Some(Type::Set) => "set",
            Some(Type::SortedSet) => "zset",
            Some(Type::List) => "list",
            Some(Type::Stream) => "stream",
            None => "unknown",
        },
    }
}

/// Checks that a command may name `key`, and returns the error reply otherwise.
pub fn check_key(key: &[u8]) -> Result<(), Reply> {
    validate_key(key).map_err(Reply::from)
}

pub(crate) fn validate_key(key: &[u8]) -> error::Result<()> {
    ensure(!key.is_empty(), Error::new("ERR the empty key is not supported"))?;
    ensure(key.len() <= MAX_KEY_BYTES, Error::new("ERR key exceeds the limit of 4096 bytes"))?;
    ensure(!key.starts_with(&[0xff, 0xff]), Error::new("ERR keys that start with \\xff\\xff are reserved"))?;
    ensure(head_of(key).is_none(), Error::new("ERR key contains the separator reserved for collection elements"))
}
