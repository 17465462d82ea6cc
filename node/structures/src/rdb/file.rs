//! Reads the records of an RDB file.

use std::io::Read;

use bytes::Bytes;

use super::input::Input;
use super::value::{ValueReader, skip_module};
use super::{Error, Result, Sink, Value, check, tag};

/// The size of a file's signature and version.
pub const HEADER_BYTES: usize = 9;
const FIRST_VERSION_WITH_CHECKSUM: u16 = 5;

/// A record that holds a user's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A key with its value.
    Key(Key),
    /// The source of a function library.
    Library(Bytes),
    /// The name of a module's type that has data outside of keys, such as index definitions.
    ModuleData(String),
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
}

/// Whether the first [`HEADER_BYTES`] of a file are those of an RDB file.
pub fn is_header(header: &[u8]) -> bool {
    version(header).is_some()
}

fn version(header: &[u8]) -> Option<u16> {
    let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"))?;
    str::from_utf8(digits).ok().filter(|_| header.len() == HEADER_BYTES)?.parse().ok()
}

/// Reads a file from start to end. The source should be buffered.
pub struct FileReader<R> {
    input: Input<R>,
    version: u16,
    database: u64,
    now_ms: u64,
}

impl<R: Read> FileReader<R> {
    /// Reads the header. Hash fields that have expired by `now_ms` will be left out.
    pub fn new(source: R, now_ms: u64) -> Result<Self> {
        let mut input = Input::new(source, u64::MAX);
        let version = version(&input.array::<HEADER_BYTES>()?).ok_or(Error::Corrupt("header"))?;
        Ok(Self { input, version, database: 0, now_ms })
    }

    /// The number of bytes read.
    pub fn offset(&self) -> u64 {
        self.input.offset
    }

    /// The next record. `None` at the end of the file, if its checksum matches.
    pub fn next_record(&mut self, sink: Sink<'_>) -> Result<Option<Record>> {
        let (input, mut expires_at_ms) = (&mut self.input, None);
        loop {
            input.unsupported = None;
            match input.byte()? {
                tag::DATABASE => self.database = input.number()?,
                tag::EXPIRY_MS => expires_at_ms = Some(input.time_ms()?.unwrap_or(0)),
                tag::EXPIRY_SECONDS => expires_at_ms = Some(u64::from(u32::from_le_bytes(input.array()?)) * 1000),
                tag::IDLE_TIME => input.skip_numbers(1)?,
                tag::DATABASE_SIZES => input.skip_numbers(2)?,
                tag::SLOT_SIZES => input.skip_numbers(3)?,
                tag::FREQUENCY => drop(input.byte()?),
                tag::PROPERTY => drop((input.string()?, input.string()?)),
                tag::MODULE_DATA => return Ok(Some(Record::ModuleData(skip_module(input)?))),
                tag::LIBRARY => {
                    let source = input.string()?;
                    check(!source.is_empty(), "size of a function library")?;
                    return Ok(Some(Record::Library(source)));
                }
                tag::END => return self.finish().map(|()| None),
                encoding => {
                    let name = input.string()?;
                    let value = ValueReader::new(input, self.now_ms, sink).read(encoding, self.version)?;
                    return Ok(Some(Record::Key(Key { database: self.database, name, expires_at_ms, value })));
                }
            }
        }
    }

    fn finish(&mut self) -> Result<()> {
        // A server with `rdbchecksum no` writes 0.
        let accepted = [self.input.checksum(), 0];
        if self.version >= FIRST_VERSION_WITH_CHECKSUM && !accepted.contains(&u64::from_le_bytes(self.input.array()?)) {
            return Err(Error::Checksum);
        }
        self.input.optional_byte()?.map_or(Ok(()), |_| Err(Error::TrailingData))
    }
}
