//! Parses requests incrementally: arrays of bulk strings, and inline commands. Pure.

pub mod fuzz;
mod inline;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use thermocline_structures::parse_integer;

use crate::error::{Error, Result};
use crate::memory::ITEM_OVERHEAD;

pub(crate) const MAX_ARGUMENT_BYTES: usize = 8 << 20;
/// The limit on the values of the [`STRING_WRITERS`] that exceed [`MAX_ARGUMENT_BYTES`], together.
pub(crate) const MAX_STRING_BYTES: usize = 64 << 20;
/// The commands that store a value as a string, or restore one.
const STRING_WRITERS: [&str; 10] =
    ["append", "getset", "mset", "msetnx", "psetex", "restore", "set", "setex", "setnx", "setrange"];
/// The payload of a string exceeds it by up to this much.
const PAYLOAD_FRAMING_BYTES: usize = 16;
/// The limit on the other arguments of a command, and of the commands of a transaction together.
pub(crate) const MAX_COMMAND_BYTES: usize = 32 << 20;
const MAX_INLINE_BYTES: usize = 64 << 10;
const MAX_HEADER_BYTES: usize = 32;
/// Up to these sizes, a command that exceeds a limit is skipped and the connection stays open.
const MAX_SKIPPED_BYTES: usize = 512 << 20;
const MAX_SKIPPED_ARGUMENTS: usize = i32::MAX as usize;
/// The limit on a command before the login.
const MAX_ANONYMOUS_BYTES: usize = 8 << 10;

/// A command's name and arguments, or the reason why they were skipped.
pub(crate) type Request = Result<Vec<Bytes>>;

/// Input after which the start of the next command is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed(pub(crate) &'static str);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Start,
    BulkHeader,
    /// This many bytes of an argument are missing.
    Bulk(usize),
    /// These bytes must follow the argument.
    Terminator(&'static [u8]),
}

#[derive(Debug, Default)]
pub(crate) struct Parser {
    /// Applies the limits for a client that has not logged in.
    pub(crate) is_restricted: bool,
    /// The current limit on strings, up to [`MAX_STRING_BYTES`]. It never lowers [`MAX_ARGUMENT_BYTES`].
    pub(crate) max_string_bytes: usize,
    state: State,
    line: Vec<u8>,
    argument: Vec<u8>,
    arguments: Vec<Bytes>,
    missing_arguments: usize,
    announced_bytes: usize,
    /// The part of them that arguments over [`MAX_ARGUMENT_BYTES`] take.
    large_bytes: usize,
    skipping: Option<Error>,
}

impl Parser {
    /// Consumes `input` up to the end of the next command. `None` if all of it is consumed before that.
    pub(crate) fn parse(&mut self, input: &mut &[u8]) -> Result<Option<Request>, Malformed> {
        while !input.is_empty() {
            let request = match self.state {
                State::Start => self.start(input)?,
                State::BulkHeader => self.bulk_header(input).map(|()| None)?,
                State::Bulk(missing) => {
                    self.bulk(input, missing);
                    None
                }
                State::Terminator(expected) => self.terminator(input, expected)?,
            };
            if request.is_some() {
                return Ok(request);
            }
        }
        Ok(None)
    }

    /// The memory of the incomplete command, including the rest of its current argument.
    pub(crate) const fn held_bytes(&self) -> usize {
        self.announced_bytes
    }

    /// Frees the incomplete command and discards its rest. It then ends as this error.
    pub(crate) fn skip(&mut self, reason: Error) {
        (self.argument, self.arguments, self.announced_bytes) = (Vec::new(), Vec::new(), 0);
        self.skipping = Some(reason);
    }

    fn start(&mut self, input: &mut &[u8]) -> Result<Option<Request>, Malformed> {
        if self.line.first().or_else(|| input.first()) == Some(&b'*') {
            let invalid = Malformed("invalid multibulk length");
            if let Some(count @ 1..) = self.header(input, invalid)? {
                self.missing_arguments = at_most(count, MAX_SKIPPED_ARGUMENTS).ok_or(invalid)?;
                self.arguments.reserve_exact(self.missing_arguments.min(16));
                self.state = State::BulkHeader;
            }
            return Ok(None);
        }
        let limit = if self.is_restricted { MAX_ANONYMOUS_BYTES } else { MAX_INLINE_BYTES };
        if !self.read_line(input, limit).ok_or(Malformed("too big inline request"))? {
            return Ok(None);
        }
        let words = inline::split(&std::mem::take(&mut self.line))?;
        Ok((!words.is_empty()).then_some(Ok(words)))
    }

    fn bulk_header(&mut self, input: &mut &[u8]) -> Result<(), Malformed> {
        if self.line.is_empty() && input.first() != Some(&b'$') {
            return Err(Malformed("expected '$'"));
        }
        let invalid = Malformed("invalid bulk length");
        let Some(length) = self.header(input, invalid)? else { return Ok(()) };
        let length = at_most(length, MAX_SKIPPED_BYTES).ok_or(invalid)?;
        self.state = State::Bulk(length);
        if self.skipping.is_some() {
            return Ok(());
        }
        self.announced_bytes += length + ITEM_OVERHEAD;
        if self.is_restricted && self.announced_bytes > MAX_ANONYMOUS_BYTES {
            self.skip(Error::fixed("NOAUTH Authentication required."));
        } else if let Err(error) = self.check_argument(length) {
            self.skip(error);
        } else if self.announced_bytes > self.large_bytes + MAX_COMMAND_BYTES {
            self.skip(Error::fixed("ERR the command exceeds the limit of 32 MiB"));
        } else {
            self.argument.reserve_exact(length);
        }
        Ok(())
    }

    fn check_argument(&mut self, length: usize) -> Result<()> {
        if length <= MAX_ARGUMENT_BYTES {
            return Ok(());
        }
        let is = |command: &str| matches!(&self.arguments[..], [name, _key, ..] if name.eq_ignore_ascii_case(command.as_bytes()));
        let limit = MAX_ARGUMENT_BYTES.max(if STRING_WRITERS.into_iter().any(is) { self.max_string_bytes } else { 0 });
        let framing = if limit > MAX_ARGUMENT_BYTES && is("restore") { PAYLOAD_FRAMING_BYTES } else { 0 };
        if length > limit + framing {
            return Err(format!("ERR an argument exceeds the limit of {} MiB", limit >> 20).into());
        }
        self.large_bytes += length;
        check_large_bytes(self.large_bytes, limit)
    }

    fn bulk(&mut self, input: &mut &[u8], missing: usize) {
        let (part, rest) = input.split_at(missing.min(input.len()));
        *input = rest;
        if self.skipping.is_none() {
            self.argument.extend_from_slice(part);
        }
        self.state = if part.len() == missing { State::Terminator(b"\r\n") } else { State::Bulk(missing - part.len()) };
    }

    fn terminator(&mut self, input: &mut &[u8], expected: &'static [u8]) -> Result<Option<Request>, Malformed> {
        let (now, later) = expected.split_at(expected.len().min(input.len()));
        *input = input.strip_prefix(now).ok_or(Malformed("expected CRLF after a bulk string"))?;
        if !later.is_empty() {
            self.state = State::Terminator(later);
            return Ok(None);
        }
        if self.skipping.is_none() {
            self.arguments.push(std::mem::take(&mut self.argument).into());
        }
        self.missing_arguments -= 1;
        if self.missing_arguments > 0 {
            self.state = State::BulkHeader;
            return Ok(None);
        }
        (self.state, self.announced_bytes, self.large_bytes) = (State::Start, 0, 0);
        Ok(Some(self.skipping.take().map_or_else(|| Ok(std::mem::take(&mut self.arguments)), Err)))
    }

    /// The number after a line's type byte, once the line is complete.
    fn header(&mut self, input: &mut &[u8], invalid: Malformed) -> Result<Option<i64>, Malformed> {
        // A short line that has arrived whole needs no copy.
        if self.line.is_empty()
            && let Some(end) = input.iter().take(MAX_HEADER_BYTES).position(|byte| *byte == b'\n')
        {
            let (line, rest) = input.split_at(end + 1);
            *input = rest;
            return header_number(line).map(Some).ok_or(invalid);
        }
        if !self.read_line(input, MAX_HEADER_BYTES).ok_or(invalid)? {
            return Ok(None);
        }
        let number = header_number(&self.line).ok_or(invalid)?;
        self.line.clear();
        Ok(Some(number))
    }

    /// Appends to the current line, and returns whether it is complete. `None` if it is too long.
    fn read_line(&mut self, input: &mut &[u8], limit: usize) -> Option<bool> {
        let end = input.iter().position(|byte| *byte == b'\n');
        let (part, rest) = input.split_at(end.map_or(input.len(), |end| end + 1));
        *input = rest;
        (self.line.len() + part.len() <= limit).then(|| {
            self.line.extend_from_slice(part);
            end.is_some()
        })
    }
}

/// Checks the total of the arguments over [`MAX_ARGUMENT_BYTES`] in a command or a transaction.
pub(crate) fn check_large_bytes(bytes: usize, limit: usize) -> Result<()> {
    if bytes > limit + PAYLOAD_FRAMING_BYTES {
        return Err(format!("ERR the arguments over 8 MiB together exceed the limit of {} MiB", limit >> 20).into());
    }
    Ok(())
}

fn header_number(line: &[u8]) -> Option<i64> {
    let [_, digits @ .., b'\r', b'\n'] = line else { return None };
    parse_integer(digits)
}

fn at_most(number: i64, limit: usize) -> Option<usize> {
    usize::try_from(number).ok().filter(|number| *number <= limit)
}
