//! Decodes what a primary sends to a replica. Pure.

use bytes::{Buf, Bytes, BytesMut};

use super::error::{Error, Result};

/// The length of the random mark that ends a diskless transfer.
pub(super) const MARK_BYTES: usize = 40;
const MAX_HEADER_BYTES: usize = 32;
/// The codes of a server that will replicate later.
const TEMPORARY_REFUSALS: [&str; 5] = ["BUSY", "LOADING", "MASTERDOWN", "NOMASTERLINK", "TRYAGAIN"];

/// The reply to `PSYNC`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Resync {
    /// A snapshot follows, and then the stream from this offset.
    Full { id: String, offset: u64 },
    /// The stream continues, under a new replication id after a failover.
    Partial { id: Option<String> },
}

impl Resync {
    pub(super) fn parse(line: &str) -> Result<Self> {
        const INVALID: Error = Error::Protocol("reply to PSYNC");
        match accepted(line)?.split(' ').collect::<Vec<_>>()[..] {
            ["+FULLRESYNC", id, offset] => {
                Ok(Self::Full { id: id.to_owned(), offset: offset.parse().or(Err(INVALID))? })
            }
            ["+CONTINUE"] => Ok(Self::Partial { id: None }),
            ["+CONTINUE", id] => Ok(Self::Partial { id: Some(id.to_owned()) }),
            _ => Err(INVALID),
        }
    }
}

/// The line, unless it is an error reply.
pub(super) fn accepted(line: &str) -> Result<&str> {
    let Some(text) = line.strip_prefix('-') else { return Ok(line) };
    let is_temporary = text.split(' ').next().is_some_and(|code| TEMPORARY_REFUSALS.contains(&code))
        || text.starts_with("ERR max number of clients");
    Err(if is_temporary { Error::Link(std::io::Error::other(text)) } else { Error::Refused(text.to_owned()) })
}

/// Finds the end of a snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// This many bytes remain of a file.
    Length(u64),
    /// A diskless transfer. The primary sends nothing after the mark until the replica acknowledges it.
    Mark { mark: Vec<u8>, tail: Vec<u8> },
}

impl Framing {
    pub(super) fn parse(line: &str) -> Result<Self> {
        let framing = match accepted(line)?.strip_prefix("$EOF:") {
            Some(mark) => (mark.len() == MARK_BYTES).then(|| Self::Mark { mark: mark.into(), tail: Vec::new() }),
            None => line.strip_prefix('$').and_then(|length| length.parse().ok()).map(Self::Length),
        };
        framing.ok_or(Error::Protocol("snapshot header"))
    }

    /// Returns the start of `input` that belongs to the transfer.
    pub(super) fn take<'a>(&mut self, input: &'a [u8]) -> &'a [u8] {
        match self {
            Self::Length(remaining) => {
                let length = (*remaining).min(input.len() as u64);
                *remaining -= length;
                &input[..length as usize]
            }
            Self::Mark { tail, .. } => {
                tail.extend_from_slice(&input[input.len().saturating_sub(MARK_BYTES)..]);
                tail.drain(..tail.len().saturating_sub(MARK_BYTES));
                input
            }
        }
    }

    /// Once the transfer is complete, the number of its last bytes that are not part of the snapshot.
    pub(super) fn trailer(&self) -> Option<u64> {
        match self {
            Self::Length(remaining) => (*remaining == 0).then_some(0),
            Self::Mark { mark, tail } => (mark == tail).then_some(MARK_BYTES as u64),
        }
    }
}

/// A command of the source, with the database that was selected for it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Command {
    pub database: u64,
    pub words: Vec<Bytes>,
}

/// Splits the replication stream into transactions: single commands, and `MULTI` blocks.
#[derive(Default)]
pub(super) struct Decoder {
    buffer: BytesMut,
    /// The replication offset of the start of the buffer.
    consumed: u64,
    /// The replication offset after the last whole transaction.
    offset: u64,
    database: u64,
    words: Vec<Bytes>,
    missing_words: usize,
    block: Option<Vec<Command>>,
}

impl Decoder {
    pub(super) fn new(offset: u64) -> Self {
        Self { consumed: offset, offset, ..Self::default() }
    }

    pub(super) const fn offset(&self) -> u64 {
        self.offset
    }

    /// A source that is itself a replica starts its stream without `SELECT`.
    pub(super) const fn select(&mut self, database: u64) {
        self.database = database;
    }

    pub(super) fn extend(&mut self, input: &[u8]) {
        self.buffer.extend_from_slice(input);
    }

    /// The next transaction, which may have no commands. `None` if it has not arrived whole.
    pub(super) fn next_transaction(&mut self) -> Result<Option<Vec<Command>>> {
        while let Some(words) = self.next_words()? {
            let is = |name: &str| words[0].eq_ignore_ascii_case(name.as_bytes());
            let mut commands = Vec::new();
            if is("multi") {
                self.block.get_or_insert_default();
            } else if is("exec") {
                commands = self.block.take().ok_or(Error::Protocol("EXEC without MULTI"))?;
            } else if is("select") {
                self.database = words.get(1).and_then(|word| number(word)).ok_or(Error::Protocol("SELECT"))?;
            } else {
                self.block.as_mut().unwrap_or(&mut commands).push(Command { database: self.database, words });
            }
            if self.block.is_none() {
                self.offset = self.consumed;
                return Ok(Some(commands));
            }
        }
        Ok(None)
    }

    /// Returns at least one word.
    fn next_words(&mut self) -> Result<Option<Vec<Bytes>>> {
        while self.missing_words == 0 {
            // A bare newline keeps the link alive.
            if self.buffer.first() == Some(&b'\n') {
                self.advance(1);
                continue;
            }
            let Some((count, header_bytes)) = self.header(b'*')? else { return Ok(None) };
            self.missing_words = count;
            self.advance(header_bytes);
        }
        while self.missing_words > 0 {
            let Some((length, start)) = self.header(b'$')? else { return Ok(None) };
            let Some(framed) = self.buffer.get(start..start + length + 2) else { return Ok(None) };
            // A copy, because a key's name can outlive the buffer by far.
            let word = framed.strip_suffix(b"\r\n").ok_or(Error::Protocol("bulk string"))?;
            self.words.push(Bytes::copy_from_slice(word));
            self.missing_words -= 1;
            self.advance(start + length + 2);
        }
        Ok(Some(std::mem::take(&mut self.words)))
    }

    /// The number in the buffer's first line, and the length of that line.
    fn header(&self, tag: u8) -> Result<Option<(usize, usize)>> {
        const INVALID: Error = Error::Protocol("command header");
        let Some(end) = self.buffer.iter().take(MAX_HEADER_BYTES).position(|byte| *byte == b'\n') else {
            return if self.buffer.len() < MAX_HEADER_BYTES { Ok(None) } else { Err(INVALID) };
        };
        let digits = self.buffer[..end].strip_prefix(&[tag]).and_then(|line| line.strip_suffix(b"\r"));
        let value: u32 = digits.and_then(number).ok_or(INVALID)?;
        Ok(Some((value as usize, end + 1)))
    }

    fn advance(&mut self, bytes: usize) {
        self.buffer.advance(bytes);
        self.consumed += bytes as u64;
    }
}

pub(super) fn number<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::testing::words;
    use super::*;

    fn encoded(lines: &[&str]) -> Vec<u8> {
        let encode = |line: &&str| redis::Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).get_packed_command();
        lines.iter().flat_map(encode).collect()
    }

    #[test]
    fn a_block_is_one_transaction_in_any_chunks() {
        let (first, block) = (encoded(&["SET a \r\n"]), encoded(&["MULTI", "DEL a", "SELECT 7", "INCR b", "exec"]));
        let stream = [&first[..], b"\n", &block].concat();
        let command = |database, line| Command { database, words: words(line) };
        for size in [1, 7, stream.len()] {
            let (mut decoder, mut seen) = (Decoder::new(100), Vec::new());
            decoder.select(3);
            for chunk in stream.chunks(size) {
                decoder.extend(chunk);
                while let Some(commands) = decoder.next_transaction().unwrap() {
                    seen.push((commands, decoder.offset() - 100));
                }
            }
            let expected = [
                (vec![command(3, "SET a \r\n")], first.len() as u64),
                (vec![command(3, "DEL a"), command(7, "INCR b")], stream.len() as u64),
            ];
            assert_eq!(seen, expected);
        }
    }

    #[test]
    fn a_damaged_stream_is_an_error() {
        let endless = [b'*'; MAX_HEADER_BYTES];
        for stream in
            [&b"+OK\r\n"[..], b"*-1\r\n", b"*1\r\n$1\r\nabc", &endless, &encoded(&["EXEC"]), &encoded(&["SELECT"])]
        {
            let mut decoder = Decoder::new(0);
            decoder.extend(stream);
            assert!(matches!(decoder.next_transaction(), Err(Error::Protocol(_))), "{}", stream.escape_ascii());
        }
    }

    #[test]
    fn a_snapshot_ends_at_its_length_or_its_mark() {
        let mut file = Framing::parse("$5").unwrap();
        assert_eq!((file.take(b"abc"), file.trailer()), (&b"abc"[..], None));
        assert_eq!((file.take(b"de*1"), file.trailer()), (&b"de"[..], Some(0)));

        let mark = "0123456789".repeat(4);
        let mut diskless = Framing::parse(&format!("$EOF:{mark}")).unwrap();
        for chunk in format!("{}{mark}", "x".repeat(50)).as_bytes().chunks(30) {
            assert_eq!((diskless.trailer(), diskless.take(chunk)), (None, chunk));
        }
        assert_eq!(diskless.trailer(), Some(40));
    }

    #[test]
    fn only_a_lasting_refusal_ends_the_import() {
        assert_eq!(Resync::parse("+FULLRESYNC abc 7").unwrap(), Resync::Full { id: "abc".to_owned(), offset: 7 });
        assert_eq!(Resync::parse("+CONTINUE def").unwrap(), Resync::Partial { id: Some("def".to_owned()) });
        assert!(matches!(Resync::parse("-LOADING Valkey is loading"), Err(Error::Link(_))));
        assert!(matches!(Resync::parse("-ERR unknown command 'PSYNC'"), Err(Error::Refused(_))));
    }
}
