//! Lua 5.1 patterns. The C matcher recurses without a limit and cannot be interrupted; this one has both bounds.

use std::ops::Range;

use mlua::{Error, Lua, Result};

use crate::budget::{self, Meter};

const MAX_CAPTURES: usize = 32;
/// The limit of Lua 5.2 and later.
const MAX_DEPTH: usize = 200;
/// Ordinary patterns stay within this depth, and skip the stack check.
const UNCHECKED_DEPTH: usize = 16;

#[derive(Clone)]
pub(super) enum Capture {
    Open(usize),
    Text(Range<usize>),
    /// From `()`.
    Position(usize),
}

/// The bytes that one item of a pattern accepts.
#[derive(Clone, Copy)]
enum Class<'a> {
    Any,
    Literal(u8),
    /// The byte after `%`.
    Escape(u8),
    Set {
        members: &'a [u8],
        negated: bool,
    },
}

impl<'a> Class<'a> {
    /// The class that starts with `first`, and the pattern after it.
    fn parse(first: u8, rest: &'a [u8]) -> Result<(Self, &'a [u8])> {
        match (first, rest) {
            (b'.', _) => Ok((Self::Any, rest)),
            (b'%', [letter, rest @ ..]) => Ok((Self::Escape(*letter), rest)),
            (b'%', []) => Err(Error::runtime("malformed pattern (ends with '%')")),
            (b'[', [b'^', rest @ ..]) => Self::parse_set(rest, true),
            (b'[', _) => Self::parse_set(rest, false),
            _ => Ok((Self::Literal(first), rest)),
        }
    }

    fn parse_set(pattern: &'a [u8], negated: bool) -> Result<(Self, &'a [u8])> {
        let mut length = 0;
        loop {
            length += match pattern.split_at_checked(length) {
                Some((members, [b']', rest @ ..])) if length > 0 => return Ok((Self::Set { members, negated }, rest)),
                Some((_, [b'%', ..])) => 2,
                Some(_) => 1,
                None => return Err(Error::runtime("malformed pattern (missing ']')")),
            };
        }
    }

    fn contains(self, byte: u8) -> bool {
        match self {
            Self::Any => true,
            Self::Literal(literal) => byte == literal,
            Self::Escape(letter) => escape_contains(letter, byte),
            Self::Set { members, negated } => set_contains(members, byte) != negated,
        }
    }

    /// The bytes of the pattern that [`Self::contains`] reads.
    fn cost(self) -> usize {
        if let Self::Set { members, .. } = self { members.len() } else { 0 }
    }
}

fn escape_contains(letter: u8, byte: u8) -> bool {
    let contains = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b'\t'..=b'\r' | b' '),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == letter,
    };
    contains == letter.is_ascii_lowercase()
}

fn set_contains(mut members: &[u8], byte: u8) -> bool {
    let mut found = false;
    while !found {
        (found, members) = match members {
            [] => return false,
            [b'%', letter, rest @ ..] => (escape_contains(*letter, byte), rest),
            [low, b'-', high, rest @ ..] => ((low..=high).contains(&&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
    }
    true
}

/// A backtracking matcher. Its private methods return the offset at which the match ends, if there is one.
pub(super) struct Matcher<'a> {
    pub(super) subject: &'a [u8],
    /// The captures of the last match.
    pub(super) captures: Vec<Capture>,
    meter: Meter<'a>,
    depth: usize,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(lua: &'a Lua, subject: &'a [u8]) -> Self {
        Self { subject, captures: Vec::new(), meter: Meter::new(lua), depth: 0 }
    }

    /// The first match that starts at `from` or, unless `anchored`, after it.
    pub(super) fn find(&mut self, pattern: &[u8], from: usize, anchored: bool) -> Result<Option<Range<usize>>> {
        self.captures.clear();
        for start in from..=self.subject.len() {
            let end = self.sequence(start, pattern)?;
            if end.is_some() || anchored {
                return Ok(end.map(|end| start..end));
            }
        }
        Ok(None)
    }

    pub(super) fn find_plain(&mut self, needle: &[u8], from: usize) -> Result<Option<Range<usize>>> {
        for start in from..=self.subject.len() {
            if needle.first().is_none_or(|first| self.subject.get(start) == Some(first))
                && let Some(end) = self.literal(start, needle)?
            {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Tries one alternative. If it fails, the captures are as before.
    fn attempt(&mut self, at: usize, pattern: &[u8]) -> Result<Option<usize>> {
        if self.depth == MAX_DEPTH {
            return Err(Error::runtime("pattern too complex"));
        }
        if self.depth >= UNCHECKED_DEPTH {
            budget::check_stack(self.meter.lua)?;
        }
        self.depth += 1;
        let end = self.sequence(at, pattern);
        self.depth -= 1;
        end
    }

    fn sequence(&mut self, mut at: usize, mut pattern: &[u8]) -> Result<Option<usize>> {
        loop {
            let (end, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), at, rest),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest),
                [b')', rest @ ..] => return self.close(at, rest),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close), rest),
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', b'[', rest @ ..] => {
                    let (class, rest) = Class::parse(b'[', rest)?;
                    (self.frontier(at, class), rest)
                }
                [b'%', b'f', ..] => return Err(Error::runtime("missing '[' after '%f' in pattern")),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.back_reference(at, *digit), rest),
                [first, rest @ ..] => match Class::parse(*first, rest)? {
                    (class, [b'?', rest @ ..]) => return self.greedy(at, class, 0..2, rest),
                    (class, [b'*', rest @ ..]) => return self.greedy(at, class, 0..usize::MAX, rest),
                    (class, [b'+', rest @ ..]) => return self.greedy(at, class, 1..usize::MAX, rest),
                    (class, [b'-', rest @ ..]) => return self.lazy(at, class, rest),
                    (class, rest) => (self.single(at, class), rest),
                },
            };
            let Some(end) = end? else { return Ok(None) };
            (at, pattern) = (end, rest);
        }
    }

    fn single(&mut self, at: usize, class: Class<'_>) -> Result<Option<usize>> {
        self.meter.step(class.cost())?;
        Ok(self.subject.get(at).is_some_and(|&byte| class.contains(byte)).then_some(at + 1))
    }

    fn literal(&mut self, at: usize, text: &[u8]) -> Result<Option<usize>> {
        self.meter.step(text.len())?;
        let end = at + text.len();
        Ok((self.subject.get(at..end) == Some(text)).then_some(end))
    }

    fn greedy(&mut self, at: usize, class: Class<'_>, counts: Range<usize>, rest: &[u8]) -> Result<Option<usize>> {
        let mut longest = 0;
        while longest + 1 < counts.end && self.single(at + longest, class)?.is_some() {
            longest += 1;
        }
        for count in (counts.start..=longest).rev() {
            if let Some(end) = self.attempt(at + count, rest)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn lazy(&mut self, mut at: usize, class: Class<'_>, rest: &[u8]) -> Result<Option<usize>> {
        loop {
            let end = self.attempt(at, rest)?;
            if self.single(at, class)?.is_none() || end.is_some() {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8]) -> Result<Option<usize>> {
        if self.captures.len() == MAX_CAPTURES {
            return Err(Error::runtime("too many captures"));
        }
        self.meter.step(0)?;
        self.captures.push(capture);
        let end = self.attempt(at, rest)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8]) -> Result<Option<usize>> {
        let innermost = self.captures.iter().enumerate().rfind(|(_, capture)| matches!(capture, Capture::Open(_)));
        let Some((index, &Capture::Open(start))) = innermost else {
            return Err(Error::runtime("invalid pattern capture"));
        };
        self.captures[index] = Capture::Text(start..at);
        let end = self.attempt(at, rest)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn balanced(&mut self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        let Some(inside) = self.single(at, Class::Literal(open))? else { return Ok(None) };
        let mut nested = 0_usize;
        for (offset, &byte) in (inside..).zip(&self.subject[inside..]) {
            self.meter.step(0)?;
            match (byte == close, nested) {
                (true, 0) => return Ok(Some(offset + 1)),
                (true, _) => nested -= 1,
                (false, _) => nested += usize::from(byte == open),
            }
        }
        Ok(None)
    }

    /// Both ends of the subject count as a zero byte.
    fn frontier(&mut self, at: usize, class: Class<'_>) -> Result<Option<usize>> {
        self.meter.step(class.cost())?;
        let contains = |offset: usize| class.contains(self.subject.get(offset).copied().unwrap_or(0));
        Ok((!contains(at.wrapping_sub(1)) && contains(at)).then_some(at))
    }

    fn back_reference(&mut self, at: usize, digit: u8) -> Result<Option<usize>> {
        match digit.checked_sub(b'1').and_then(|index| self.captures.get(usize::from(index))).cloned() {
            Some(Capture::Text(range)) => self.literal(at, &self.subject[range]),
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Open(_)) | None => Err(Error::runtime("invalid capture index")),
        }
    }
}
