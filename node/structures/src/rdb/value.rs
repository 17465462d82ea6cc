//! Reads a value in any of its encodings.

use std::collections::BTreeMap;
use std::io::Read;

use bytes::Bytes;

use super::input::Input;
use super::packed::Packed;
use super::tag::{self, Dialect};
use super::{Error, Result, Sink, Unsupported, Value, check, skip};
use crate::limits::MAX_VALUE_BYTES;
use crate::portable::{Element, Type};
use crate::string::MAX_STRING_BYTES;

/// Leaves room for the encoding of an element record.
const MAX_ELEMENT_BYTES: usize = MAX_VALUE_BYTES - 16;
const PLAIN_NODE: u64 = 1;
const PACKED_NODE: u64 = 2;

type Packing<T = Packed> = fn(Bytes) -> Result<T>;

/// What reading a value depends on besides its bytes.
pub(super) struct Context {
    pub dialect: Dialect,
    /// Hash fields that have expired by this time are left out.
    pub now_ms: u64,
    /// Whether a stream's stored length must match its entries. A bug of old servers left wrong ones, which all servers load.
    pub checks_stream_length: bool,
    /// Whether pending entries count against the budget as in programs before version 3.
    pub has_v2_budget: bool,
    /// The field names of each hash template, by id.
    pub templates: BTreeMap<u64, Vec<Bytes>>,
}

impl Context {
    pub(super) const fn new(dialect: Dialect, now_ms: u64) -> Self {
        Self { dialect, now_ms, checks_stream_length: false, has_v2_budget: false, templates: BTreeMap::new() }
    }
}

pub(super) struct ValueReader<'a, R> {
    pub input: &'a mut Input<R>,
    pub context: &'a Context,
    sink: Sink<'a>,
}

impl<'a, R: Read> ValueReader<'a, R> {
    pub(super) fn new(input: &'a mut Input<R>, context: &'a Context, sink: Sink<'a>) -> Self {
        Self { input, context, sink }
    }

    /// The dialect must [have](Dialect::has_type) the `encoding`.
    pub(super) fn read(mut self, encoding: u8) -> Result<Value> {
        let value = match encoding {
            tag::STRING => Value::String(self.input.string_within(MAX_STRING_BYTES as u64)?),
            tag::MODULE_PRE_RELEASE => return Err(Error::PreRelease("a module's value")),
            tag::MODULE => Value::Unsupported(Unsupported::Module(skip::module(self.input)?.0)),
            tag::REDIS_ARRAY => skip::array(self.input).map(|()| Value::Unsupported(Unsupported::Array))?,
            _ => Value::Collection { of: self.collection(encoding)? },
        };
        Ok(self.input.unsupported.take().map_or(value, Value::Unsupported))
    }

    pub(super) fn emit(&mut self, of: Type, element: Element) -> Result<()> {
        self.input.end_element();
        if element.name.len() + element.value.len() > MAX_ELEMENT_BYTES {
            self.input.unsupported = Some(Unsupported::Oversized);
        }
        if self.input.unsupported.is_some() { Ok(()) } else { (self.sink)(of, element) }
    }

    /// Reads a packed string. `None` if the value is being skipped.
    pub(super) fn unpack<T>(&mut self, packing: Packing<T>) -> Result<Option<T>> {
        let bytes = self.input.string()?;
        self.input.unsupported.is_none().then(|| packing(bytes)).transpose()
    }

    fn collection(&mut self, encoding: u8) -> Result<Type> {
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
            tag::STREAM_1 | tag::STREAM_2 | tag::STREAM_3 | tag::REDIS_STREAM_4 | tag::REDIS_STREAM_5 => {
                self.stream(encoding).map(|()| Type::Stream)
            }
            _ => self.hash(encoding).map(|()| Type::Hash),
        }
    }

    /// Reads a count, and then that many parts.
    fn counted(&mut self, of: Type, part: impl Fn(&mut Self, Type) -> Result<()>) -> Result<Type> {
        (0..self.input.number()?).try_for_each(|_| part(self, of))?;
        Ok(of)
    }

    pub(super) fn packed(&mut self, of: Type, packing: Packing) -> Result<Type> {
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
