//! Reads the records of an RDB file.

use std::io::Read;

use bytes::Bytes;

use super::hashes::read_template;
use super::input::Input;
use super::tag::{self, Dialect};
use super::value::{Context, ValueReader};
use super::{Dropped, Error, Result, Sink, Value, check, skip};
use crate::parse_integer;

/// The size of a file's signature and version.
pub const HEADER_BYTES: usize = 9;
const FIRST_VERSION_WITH_CHECKSUM: u16 = 5;
/// The size of the random hexadecimal mark that ends a diskless transfer. `redis-cli --rdb -` passes it on.
const END_MARK_BYTES: usize = 40;

/// A record that holds a user's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A key with its value.
    Key(Key),
    /// The source of a function library.
    Library(Bytes),
    /// The name of a module's type that has data outside of keys, such as index definitions.
    ModuleData(String),
    /// The server was receiving hash slots from another node, and has incomplete copies of their keys.
    SlotImport,
}

/// A key of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub name: Bytes,
    /// A Unix time, which may have passed.
    pub expires_at_ms: Option<u64>,
    /// Its value.
    pub value: Value,
    /// What it lacks.
    pub dropped: Vec<Dropped>,
}

/// Whether the first [`HEADER_BYTES`] of a file are those of an RDB file.
pub fn is_header(header: &[u8]) -> bool {
    parse_header(header).is_some()
}

fn parse_header(header: &[u8]) -> Option<(Dialect, u16)> {
    let (dialect, digits) = match header.strip_prefix(b"REDIS") {
        Some(digits) => (Dialect::Redis, digits),
        None => (Dialect::Valkey, header.strip_prefix(b"VALKEY")?),
    };
    Some((dialect, str::from_utf8(digits).ok().filter(|_| header.len() == HEADER_BYTES)?.parse().ok()?))
}

/// Reads a file from start to end. The source should be buffered.
pub struct FileReader<R> {
    input: Input<R>,
    version: u16,
    database: u64,
    stream_database: u64,
    context: Context,
}

impl<R: Read> FileReader<R> {
    /// Reads the header. Hash fields that have expired by `now_ms` will be left out.
    pub fn new(source: R, now_ms: u64) -> Result<Self> {
        let mut input = Input::new(source, u64::MAX);
        let (dialect, version) = parse_header(&input.array::<HEADER_BYTES>()?).ok_or(Error::Signature)?;
        Ok(Self { input, version, database: 0, stream_database: 0, context: Context::new(dialect, now_ms) })
    }

    /// The number of bytes read.
    pub fn offset(&self) -> u64 {
        self.input.offset
    }

    /// The database that was selected in the server's replication stream. It is known from the first record on.
    pub fn stream_database(&self) -> u64 {
        self.stream_database
    }

    /// The next record. `None` at the end of the file, if its checksum matches.
    pub fn next_record(&mut self, sink: Sink<'_>) -> Result<Option<Record>> {
        let (input, dialect, mut expires_at_ms) = (&mut self.input, self.context.dialect, None);
        loop {
            input.unsupported = None;
            match input.byte()? {
                tag::DATABASE => self.database = input.number()?,
                tag::EXPIRY_MS => expires_at_ms = Some(input.time_ms()?.unwrap_or(0)),
                tag::EXPIRY_SECONDS => expires_at_ms = Some(u64::from(u32::from_le_bytes(input.array()?)) * 1000),
                tag::IDLE_TIME | tag::REDIS_ENTERPRISE_IDLE_TIME | tag::REDIS_ENTERPRISE_SLOT => {
                    input.skip_numbers(1)?
                }
                tag::DATABASE_SIZES => input.skip_numbers(2)?,
                tag::SLOT_SIZES => input.skip_numbers(3)?,
                tag::FREQUENCY => drop(input.byte()?),
                tag::PROPERTY => {
                    let (name, value) = (input.string()?, input.string()?);
                    if name == "repl-stream-db" {
                        self.stream_database = parse_integer(&value).map_or(0, |number| number.max(0).unsigned_abs());
                    }
                }
                tag::MODULE_DATA => {
                    // The first value only says whether the record precedes or follows the keys.
                    if let (name, 2..) = skip::module(input)? {
                        return Ok(Some(Record::ModuleData(name)));
                    }
                }
                tag::VALKEY_SLOT_IMPORT if dialect == Dialect::Valkey => {
                    return skip::slot_import(input).map(|()| Some(Record::SlotImport));
                }
                tag::REDIS_KEY_METADATA => {
                    skip::key_metadata(input)?;
                    input.dropped.push(Dropped::KeyMetadata);
                }
                tag::REDIS_HASH_TEMPLATE if dialect == Dialect::Redis => {
                    self.context.templates.insert(input.number()?, read_template(input)?);
                }
                tag::LIBRARY_PRE_RELEASE => return Err(Error::PreRelease("a function")),
                tag::LIBRARY => {
                    let source = input.string()?;
                    check(!source.is_empty(), "size of a function library")?;
                    return Ok(Some(Record::Library(source)));
                }
                tag::END => return self.finish().map(|()| None),
                encoding if dialect.has_type(encoding) => {
                    let name = input.string()?;
                    let value = ValueReader::new(input, &self.context, sink).read(encoding)?;
                    let (database, dropped) = (self.database, std::mem::take(&mut input.dropped));
                    return Ok(Some(Record::Key(Key { database, name, expires_at_ms, value, dropped })));
                }
                unknown => return Err(Error::UnknownType(unknown)),
            }
        }
    }

    fn finish(&mut self) -> Result<()> {
        // A server with `rdbchecksum no` writes 0.
        let accepted = [self.input.checksum(), 0];
        if self.version >= FIRST_VERSION_WITH_CHECKSUM && !accepted.contains(&u64::from_le_bytes(self.input.array()?)) {
            return Err(Error::Checksum);
        }
        let rest = std::iter::from_fn(|| self.input.optional_byte().transpose()).take(END_MARK_BYTES + 1);
        let rest = rest.collect::<Result<Vec<_>>>()?;
        let is_end_mark = rest.len() == END_MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        if rest.is_empty() || is_end_mark { Ok(()) } else { Err(Error::TrailingData) }
    }
}
