//! Reads the encodings of hashes.
//!
//! From Redis 8.10 on, hashes can share their field names in a *template*. A file lists its templates before the keys that refer
//! to them, and a payload includes its own.

use std::io::Read;

use bytes::Bytes;

use super::input::Input;
use super::packed::{Packed, zipmap};
use super::tag::{self, Dialect};
use super::value::ValueReader;
use super::{Error, Result, check};
use crate::portable::{Element, Type};

/// The memory of a template's field besides its name.
const FIELD_BYTES: u64 = 64;
const PACKED_TEMPLATE: u64 = 0;
const PLAIN_TEMPLATE: u64 = 1;
const BAD_TEMPLATE: Error = Error::Corrupt("hash template");

impl<R: Read> ValueReader<'_, R> {
    pub(super) fn hash(&mut self, encoding: u8) -> Result<()> {
        let context = self.context;
        let template = |id: u64| context.templates.get(&id).ok_or(BAD_TEMPLATE);
        match encoding {
            tag::HASH => self.fields_with(|input| Ok((input.string()?, input.string()?, None))),
            tag::HASH_ZIPMAP => self.unpack(zipmap)?.into_iter().flatten().try_for_each(|field| {
                let (name, value) = field?;
                self.field(name, value, None)
            }),
            tag::HASH_ZIPLIST => self.packed(Type::Hash, Packed::ziplist).map(drop),
            tag::HASH_LISTPACK => self.packed(Type::Hash, Packed::listpack).map(drop),
            tag::VALKEY_HASH_TTLS if context.dialect == Dialect::Valkey => {
                self.fields_with(|input| Ok((input.string()?, input.string()?, input.time_ms()?)))
            }
            // Its times are absolute.
            tag::REDIS_HASH_TTLS_PRE_RELEASE => self.fields_expiring_from(1),
            tag::REDIS_HASH_TTLS => {
                let earliest_ms = self.input.time_ms()?.unwrap_or(0);
                self.fields_expiring_from(earliest_ms)
            }
            tag::REDIS_HASH_LISTPACK_TTLS_PRE_RELEASE => self.packed_expiring_fields(),
            tag::REDIS_HASH_LISTPACK_TTLS => {
                let _earliest_ms = self.input.time_ms()?;
                self.packed_expiring_fields()
            }
            tag::REDIS_HASH_TEMPLATE_LISTPACK => {
                let names = self.own_template()?;
                self.packed_values(|_| Ok(&names))
            }
            tag::REDIS_HASH_TEMPLATE_LISTPACK_REF => self.packed_values(template),
            tag::REDIS_HASH_TEMPLATE_ARRAY => self.own_template().and_then(|names| self.values(&names)),
            tag::REDIS_HASH_TEMPLATE_ARRAY_REF => self.input.number().and_then(|id| self.values(template(id)?)),
            unknown => Err(Error::UnknownType(unknown)),
        }
    }

    pub(super) fn field(&mut self, name: Bytes, value: Bytes, expires_at_ms: Option<u64>) -> Result<()> {
        if expires_at_ms.is_some_and(|at_ms| at_ms <= self.context.now_ms) {
            return Ok(());
        }
        let expires_at_ms = expires_at_ms.unwrap_or(0);
        check(i64::try_from(expires_at_ms).is_ok(), "expiry of a hash field")?;
        self.emit(Type::Hash, Element::field(name, value, expires_at_ms))
    }

    fn fields_with(&mut self, read: impl Fn(&mut Input<R>) -> Result<(Bytes, Bytes, Option<u64>)>) -> Result<()> {
        (0..self.input.number()?).try_for_each(|_| {
            let (name, value, expires_at_ms) = read(self.input)?;
            self.field(name, value, expires_at_ms)
        })
    }

    /// Each field starts with 0 if it has no TTL, and otherwise with 1 more than its distance from `earliest_ms`.
    fn fields_expiring_from(&mut self, earliest_ms: u64) -> Result<()> {
        self.fields_with(|input| {
            let expires_at_ms = input.number()?.checked_sub(1).map(|after_ms| earliest_ms.saturating_add(after_ms));
            Ok((input.string()?, input.string()?, expires_at_ms))
        })
    }

    fn packed_expiring_fields(&mut self) -> Result<()> {
        let Some(mut packed) = self.unpack(Packed::listpack)? else { return Ok(()) };
        while packed.more() {
            self.field(packed.string()?, packed.string()?, Some(packed.integer()?).filter(|at_ms| *at_ms != 0))?;
        }
        Ok(())
    }

    fn own_template(&mut self) -> Result<Vec<Bytes>> {
        match self.input.number()? {
            PACKED_TEMPLATE => {
                let (mut packed, mut names) = (self.unpack(Packed::listpack)?.ok_or(Error::TooLarge)?, Vec::new());
                while packed.more() {
                    self.input.reserve(FIELD_BYTES)?;
                    names.push(packed.string()?);
                }
                Ok(names)
            }
            PLAIN_TEMPLATE => read_template(self.input),
            _ => Err(BAD_TEMPLATE),
        }
    }

    fn values(&mut self, names: &[Bytes]) -> Result<()> {
        names.iter().try_for_each(|name| self.input.string().and_then(|value| self.field(name.clone(), value, None)))
    }

    /// The listpack starts with the id of its template.
    fn packed_values<'t>(&mut self, template: impl FnOnce(u64) -> Result<&'t Vec<Bytes>>) -> Result<()> {
        let Some(mut packed) = self.unpack(Packed::listpack)? else { return Ok(()) };
        for name in template(packed.integer()?)? {
            self.field(name.clone(), packed.string()?, None)?;
        }
        check(!packed.more(), "hash template")
    }
}

/// Reads a count, and then that many field names.
pub(super) fn read_template(input: &mut Input<impl Read>) -> Result<Vec<Bytes>> {
    let names = (0..input.number()?).map(|_| input.reserve(FIELD_BYTES).and_then(|()| input.string()));
    let names = names.collect::<Result<_>>()?;
    if input.unsupported.is_some() { Err(Error::TooLarge) } else { Ok(names) }
}
