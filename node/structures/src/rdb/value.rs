//! Reads a value in any of its encodings.

use std::io::Read;

use bytes::Bytes;

use super::input::Input;
use super::packed::Packed;
use super::{Error, Result, Sink, Unsupported, Value, check, tag};
use crate::limits::MAX_VALUE_BYTES;
use crate::portable::{Element, Type};

/// Valkey's format versions start here. Its type codes above 21 differ from those of Redis.
const FIRST_VALKEY_VERSION: u16 = 80;
/// Leaves room for the encoding of an element record.
const MAX_ELEMENT_BYTES: usize = MAX_VALUE_BYTES - 16;
const PLAIN_NODE: u64 = 1;
const PACKED_NODE: u64 = 2;

type Packing = fn(Bytes) -> Result<Packed>;

pub(super) struct ValueReader<'a, R> {
    pub input: &'a mut Input<R>,
    sink: Sink<'a>,
    /// Hash fields that have expired by this time are left out.
    now_ms: u64,
    field_ttls: u64,
}

impl<'a, R: Read> ValueReader<'a, R> {
    pub(super) fn new(input: &'a mut Input<R>, now_ms: u64, sink: Sink<'a>) -> Self {
        Self { input, sink, now_ms, field_ttls: 0 }
    }

    pub(super) fn read(mut self, encoding: u8, version: u16) -> Result<Value> {
        let value = match encoding {
            tag::STRING => match self.input.string()? {
                string if string.len() > MAX_VALUE_BYTES => Value::Unsupported(Unsupported::Oversized),
                string => Value::String(string),
            },
            tag::MODULE => Value::Unsupported(Unsupported::Module(skip_module(self.input)?)),
            _ => {
                let of = self.collection(encoding, version >= FIRST_VALKEY_VERSION)?;
                Value::Collection { of, field_ttls: self.field_ttls }
            }
        };
        Ok(self.input.unsupported.take().map_or(value, Value::Unsupported))
    }

    pub(super) fn emit(&mut self, of: Type, element: Element) -> Result<()> {
        if element.name.len() + element.value.len() > MAX_ELEMENT_BYTES {
            self.input.unsupported = Some(Unsupported::Oversized);
        }
        if self.input.unsupported.is_some() { Ok(()) } else { (self.sink)(of, element) }
    }

    /// Reads a packed string. `None` if the value is being skipped.
    pub(super) fn unpack(&mut self, packing: Packing) -> Result<Option<Packed>> {
        let bytes = self.input.string()?;
        self.input.unsupported.is_none().then(|| packing(bytes)).transpose()
    }

    fn collection(&mut self, encoding: u8, is_valkey: bool) -> Result<Type> {
        match encoding {
            tag::LIST => self.counted(Type::List, Self::member),
            tag::LIST_ZIPLIST => self.packed(Type::List, Packed::ziplist),
            tag::LIST_ZIPLISTS => self.counted(Type::List, |this, of| this.packed(of, Packed::ziplist).map(drop)),
            tag::LIST_LISTPACKS => self.counted(Type::List, |this, of| match this.input.number()? {
                PLAIN_NODE => this.member(of),
                PACKED_NODE => this.packed(of, Packed::listpack).map(drop),
                _ => Err(Error::Corrupt("list node")),
            }),
            tag::SET => self.counted(Type::Set, Self::member),
            tag::SET_INTSET => self.packed(Type::Set, Packed::intset),
            tag::SET_LISTPACK => self.packed(Type::Set, Packed::listpack),
            tag::SORTED_SET => self.sorted_set(|input| input.array().map(f64::from_le_bytes)),
            tag::SORTED_SET_TEXT => self.sorted_set(text_score),
            tag::SORTED_SET_ZIPLIST => self.packed(Type::SortedSet, Packed::ziplist),
            tag::SORTED_SET_LISTPACK => self.packed(Type::SortedSet, Packed::listpack),
            tag::HASH => self.hash(|input| Ok((input.string()?, input.string()?, None))),
            tag::HASH_ZIPLIST => self.packed(Type::Hash, Packed::ziplist),
            tag::HASH_LISTPACK => self.packed(Type::Hash, Packed::listpack),
            tag::VALKEY_HASH_TTLS if is_valkey => {
                self.hash(|input| Ok((input.string()?, input.string()?, input.time_ms()?)))
            }
            tag::REDIS_HASH_TTLS if !is_valkey => self.hash_with_ttls(),
            tag::REDIS_HASH_LISTPACK_TTLS if !is_valkey => self.packed_hash_with_ttls(),
            tag::STREAM_1 | tag::STREAM_2 | tag::STREAM_3 => self.stream(encoding).map(|()| Type::Stream),
            unknown => Err(Error::UnknownType(unknown)),
        }
    }

    /// Reads a count, and then that many parts.
    fn counted(&mut self, of: Type, part: impl Fn(&mut Self, Type) -> Result<()>) -> Result<Type> {
        (0..self.input.number()?).try_for_each(|_| part(self, of))?;
        Ok(of)
    }

    fn packed(&mut self, of: Type, packing: Packing) -> Result<Type> {
        let Some(mut packed) = self.unpack(packing)? else { return Ok(of) };
        while packed.more() {
            let name = packed.string()?;
            match of {
                Type::Hash => self.field(name, packed.string()?, None)?,
                Type::SortedSet => self.scored(name, parse_score(&packed.string()?)?)?,
                _ => self.emit(of, Element { name, ..Element::default() })?,
            }
        }
        Ok(of)
    }

    fn member(&mut self, of: Type) -> Result<()> {
        let name = self.input.string()?;
        self.emit(of, Element { name, ..Element::default() })
    }

    fn sorted_set(&mut self, score: fn(&mut Input<R>) -> Result<f64>) -> Result<Type> {
        self.counted(Type::SortedSet, |this, _| {
            let (name, score) = (this.input.string()?, score(this.input)?);
            this.scored(name, score)
        })
    }

    fn scored(&mut self, name: Bytes, score: f64) -> Result<()> {
        check(!score.is_nan(), "score")?;
        self.emit(Type::SortedSet, Element { name, score, ..Element::default() })
    }

    fn hash(&mut self, field: impl Fn(&mut Input<R>) -> Result<(Bytes, Bytes, Option<u64>)>) -> Result<Type> {
        self.counted(Type::Hash, |this, _| {
            let (name, value, expires_at_ms) = field(this.input)?;
            this.field(name, value, expires_at_ms)
        })
    }

    fn hash_with_ttls(&mut self) -> Result<Type> {
        let earliest_ms = self.input.time_ms()?.unwrap_or(0);
        self.hash(|input| {
            let expires_at_ms = input.number()?.checked_sub(1).map(|after_ms| earliest_ms.saturating_add(after_ms));
            Ok((input.string()?, input.string()?, expires_at_ms))
        })
    }

    fn packed_hash_with_ttls(&mut self) -> Result<Type> {
        let _earliest_ms = self.input.time_ms()?;
        if let Some(mut packed) = self.unpack(Packed::listpack)? {
            while packed.more() {
                self.field(packed.string()?, packed.string()?, Some(packed.integer()?).filter(|at_ms| *at_ms != 0))?;
            }
        }
        Ok(Type::Hash)
    }

    fn field(&mut self, name: Bytes, value: Bytes, expires_at_ms: Option<u64>) -> Result<()> {
        if expires_at_ms.is_some_and(|at_ms| at_ms <= self.now_ms) {
            return Ok(());
        }
        self.field_ttls += u64::from(expires_at_ms.is_some());
        self.emit(Type::Hash, Element { name, value, score: 0.0 })
    }
}

fn text_score(input: &mut Input<impl Read>) -> Result<f64> {
    match input.byte()? {
        253 => Ok(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        len => parse_score(&input.bytes(len.into())?),
    }
}

fn parse_score(text: &[u8]) -> Result<f64> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(Error::Corrupt("score"))
}

/// Skips a module's data, a sequence of tagged integers, floats and strings. Returns the name of its type.
pub(super) fn skip_module(input: &mut Input<impl Read>) -> Result<String> {
    let id = input.number()?;
    loop {
        match input.number()? {
            0 => return Ok(module_name(id)),
            1 | 2 => input.skip_numbers(1)?,
            3 => drop(input.bytes(4)?),
            4 => drop(input.bytes(8)?),
            5 => drop(input.string()?),
            _ => return Err(Error::Corrupt("module data")),
        }
    }
}

/// An id has nine characters of 6 bits, and a version of 10 bits.
fn module_name(id: u64) -> String {
    let alphabet = || ('A'..='Z').chain('a'..='z').chain('0'..='9').chain(['-', '_']);
    (0..9).rev().filter_map(|place| alphabet().nth((id >> (10 + 6 * place)) as usize % 64)).collect()
}
