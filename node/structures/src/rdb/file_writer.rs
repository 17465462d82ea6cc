//! Writes an RDB file, in memory that does not grow with a value.

use std::io::{self, Read, Write};

use super::checksum::Checksummed;
use super::output::{Encoding, put_number, put_string, put_time};
use super::{EncodedStream, Version, tag};
use crate::portable::Element;

/// What a file stores before a value.
#[derive(Clone, Copy, Debug)]
pub struct KeyHeader<'a> {
    /// The number of the key's database.
    pub database: u8,
    /// It must not repeat within the database.
    pub name: &'a [u8],
    /// A Unix time, or 0 for never.
    pub expires_at_ms: u64,
}

/// Writes keys of any database in any order. The output should be buffered, and is unusable after an error.
pub struct FileWriter<W> {
    body: Checksummed<W>,
    target: Option<Version>,
    /// The target, or else the oldest version that holds the records so far.
    version: Version,
    database: Option<u8>,
    buffer: Vec<u8>,
}

impl<W: Write> FileWriter<W> {
    /// Writes the header. Without a `target` it is provisional: see [`finish`](Self::finish).
    pub fn new(mut output: W, target: Option<Version>) -> io::Result<Self> {
        let version = target.unwrap_or(Version::Redis5);
        output.write_all(version.header())?;
        Ok(Self { body: Checksummed::new(output), target, version, database: None, buffer: Vec::new() })
    }

    /// Whether the target allows a record that needs this version. Writing any other fails.
    pub fn can_hold(&self, needed: Version) -> bool {
        self.target.is_none_or(|target| needed <= target)
    }

    /// The encoding of a hash whose fields have TTLs. It is Valkey's, unless the target is Redis.
    pub fn field_ttl_encoding(&self) -> Encoding {
        if self.can_hold(Version::Valkey9) { Encoding::VALKEY_FIELD_TTLS } else { Encoding::REDIS_FIELD_TTLS }
    }

    /// Writes the source of a function library.
    pub fn library(&mut self, source: &[u8]) -> io::Result<()> {
        self.require(Version::Redis7_0)?;
        self.buffer.push(tag::LIBRARY);
        put_string(&mut self.buffer, source);
        self.write_buffer()
    }

    /// Writes a string of `length` bytes.
    pub fn string(&mut self, key: KeyHeader<'_>, length: u64, value: impl Read) -> io::Result<()> {
        self.put_key(key, tag::STRING);
        put_number(&mut self.buffer, length);
        self.write_buffer()?;
        check_length(io::copy(&mut value.take(length), &mut self.body)?, length)
    }

    /// Writes a collection of `length` elements, which must not be 0.
    pub fn collection(
        &mut self,
        key: KeyHeader<'_>,
        encoding: Encoding,
        length: u64,
        elements: impl Iterator<Item = io::Result<Element>>,
    ) -> io::Result<()> {
        self.require(encoding.version())?;
        self.put_key(key, encoding.tag());
        encoding.put_start(&mut self.buffer, length);
        let mut written = 0;
        for element in elements {
            encoding.put_element(&mut self.buffer, &element?);
            self.write_buffer()?;
            written += 1;
        }
        check_length(written, length)
    }

    /// Writes a stream.
    pub fn stream(&mut self, key: KeyHeader<'_>, mut stream: EncodedStream<impl Read>) -> io::Result<()> {
        self.require(stream.version)?;
        self.put_key(key, stream.tag);
        self.write_buffer()?;
        io::copy(&mut stream.body, &mut self.body).map(drop)
    }

    /// Ends the file, and returns its version. Without a target, overwrite the start of the output with its [`Version::header`].
    pub fn finish(mut self) -> io::Result<(W, Version)> {
        self.buffer.push(tag::END);
        self.write_buffer()?;
        let checksum = self.body.checksum_after(self.version.header());
        self.body.output.write_all(&checksum.to_le_bytes())?;
        Ok((self.body.output, self.version))
    }

    fn require(&mut self, needed: Version) -> io::Result<()> {
        if !self.can_hold(needed) {
            return Err(io::Error::other(format!("the record needs RDB version {}", needed.number())));
        }
        self.version = self.version.max(needed);
        Ok(())
    }

    fn put_key(&mut self, KeyHeader { database, name, expires_at_ms }: KeyHeader<'_>, encoding: u8) {
        if self.database.replace(database) != Some(database) {
            self.buffer.push(tag::DATABASE);
            put_number(&mut self.buffer, database.into());
        }
        if expires_at_ms != 0 {
            self.buffer.push(tag::EXPIRY_MS);
            put_time(&mut self.buffer, Some(expires_at_ms));
        }
        self.buffer.push(encoding);
        put_string(&mut self.buffer, name);
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        self.body.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

fn check_length(written: u64, announced: u64) -> io::Result<()> {
    if written == announced { Ok(()) } else { Err(io::Error::other("a value does not have its announced length")) }
}
