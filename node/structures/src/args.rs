//! A cursor over a command's arguments.

use bytes::Bytes;

use crate::error::{Error, Result, ensure};
use crate::number::{parse_double, parse_integer};

/// The arguments after the command's name. A missing argument is a syntax error.
#[derive(Clone, Copy)]
pub(crate) struct Args<'a> {
    /// The command's name in lower case.
    pub command: &'static str,
    /// The arguments not yet consumed.
    pub rest: &'a [Bytes],
}

impl<'a> Args<'a> {
    pub(crate) fn new(command: &'static str, rest: &'a [Bytes]) -> Self {
        Self { command, rest }
    }

    pub(crate) fn more(&self) -> bool {
        !self.rest.is_empty()
    }

    pub(crate) fn end(&self) -> Result<()> {
        ensure(!self.more(), Error::SYNTAX)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a Bytes> {
        self.rest.split_off_first().ok_or(Error::SYNTAX)
    }

    pub(crate) fn several(&mut self, count: usize) -> Result<&'a [Bytes]> {
        self.rest.split_off(..count).ok_or(Error::SYNTAX)
    }

    /// The remaining arguments in pairs.
    pub(crate) fn pairs(&self) -> Result<&'a [[Bytes; 2]]> {
        match self.rest.as_chunks() {
            (pairs, []) => Ok(pairs),
            _ => Err(Error::arity(self.command)),
        }
    }

    pub(crate) fn integer(&mut self) -> Result<i64> {
        parse_integer(self.bytes()?).ok_or(Error::NOT_INTEGER)
    }

    /// The index of one of the first `count` databases.
    pub(crate) fn database(&mut self, count: u8) -> Result<u8> {
        const OUT_OF_RANGE: Error = Error::new("ERR DB index is out of range");
        u8::try_from(self.integer()?).ok().filter(|index| *index < count).ok_or(OUT_OF_RANGE)
    }

    /// An integer that can be negated.
    pub(crate) fn symmetric_integer(&mut self) -> Result<i64> {
        match self.integer()? {
            i64::MIN => Err(format!("ERR value is out of range, value must between -{0} and {0}", i64::MAX).into()),
            value => Ok(value),
        }
    }

    /// An integer of at least `min`; anything else is `error`.
    pub(crate) fn at_least(&mut self, min: usize, error: Error) -> Result<usize> {
        let value = parse_integer(self.bytes()?).and_then(|value| usize::try_from(value).ok());
        value.filter(|value| *value >= min).ok_or(error)
    }

    /// The optional last argument of a pop.
    pub(crate) fn optional_count(&mut self) -> Result<Option<usize>> {
        ensure(self.rest.len() <= 1, Error::SYNTAX)?;
        self.more().then(|| self.at_least(0, Error::NOT_POSITIVE)).transpose()
    }

    pub(crate) fn double(&mut self) -> Result<f64> {
        parse_double(self.bytes()?).ok_or(Error::NOT_FLOAT)
    }

    /// Consumes the next argument if it is `word`, in any case.
    pub(crate) fn flag(&mut self, word: &str) -> bool {
        self.option(word, 0)
    }

    /// Consumes the next argument if it is `word` and at least `values` arguments follow it.
    pub(crate) fn option(&mut self, word: &str, values: usize) -> bool {
        match self.rest {
            [first, rest @ ..] if rest.len() >= values && first.eq_ignore_ascii_case(word.as_bytes()) => {
                self.rest = rest;
                true
            }
            _ => false,
        }
    }

    /// Consumes any of `words` in any order, and returns which were present.
    pub(crate) fn flags<const N: usize>(&mut self, words: [&str; N]) -> [bool; N] {
        let mut present = [false; N];
        while let Some((_, found)) = words.iter().zip(&mut present).find(|(word, _)| self.flag(word)) {
            *found = true;
        }
        present
    }

    /// Consumes one of several words, and returns its meaning.
    pub(crate) fn choice<T: Copy>(&mut self, words: &[(&str, T)]) -> Result<T> {
        words.iter().find(|(word, _)| self.flag(word)).map(|(_, meaning)| *meaning).ok_or(Error::SYNTAX)
    }
}
