//! Redis's serialization format: RDB files, and the payloads of `DUMP` and `FUNCTION DUMP`.
//!
//! Readers pass a collection's elements to a [`Sink`] one by one, so their memory does not grow with the collection. They accept
//! any format version and fail at the first unknown type, because a type's encoding never changes. Writers choose the oldest
//! [`Version`] that holds the data.

mod checksum;
mod file;
mod file_writer;
mod hashes;
mod input;
mod large_string;
mod libraries;
mod output;
mod packed;
mod payload;
mod skip;
mod stream_writer;
mod streams;
mod tag;
#[cfg(test)]
mod tests;
mod value;
mod version;

use std::io;

use bytes::Bytes;

pub use self::file::{FileReader, HEADER_BYTES, Key, Record, is_header};
pub use self::file_writer::{FileWriter, KeyHeader};
pub(crate) use self::large_string::{LargeStringReader, LargeStringWriter};
pub use self::libraries::Libraries;
pub use self::output::Encoding;
pub(crate) use self::payload::{dump_collection, dump_string};
pub use self::payload::{dump_libraries, dump_stream, parse_libraries, parse_value, seal};
pub use self::stream_writer::{EncodedStream, encode_stream};
pub use self::version::Version;
use crate::portable::{Element, Type};

type Result<T> = std::result::Result<T, Error>;

/// Receives the elements of a collection. An error ends the read.
pub type Sink<'a> = &'a mut dyn FnMut(Type, Element) -> Result<()>;

/// The value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Also a bitmap or a HyperLogLog.
    String(Bytes),
    /// Its elements went to the [`Sink`].
    Collection {
        /// Its type.
        of: Type,
    },
    /// A valid value that cannot be stored. Discard the elements that the [`Sink`] received.
    Unsupported(Unsupported),
}

/// The reason why a valid value cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    /// A module's type, by name.
    #[error("the module type {0} is not supported; convert the key to a core type on the source")]
    Module(String),
    /// An array of Redis 8.8.
    #[error("arrays are not supported; convert the key to a list or a hash on the source")]
    Array,
    /// A payload with metadata that its module does not allow a server to ignore.
    #[error("it has metadata that needs a module; copy its value with ordinary commands")]
    KeyMetadata,
    /// A name, an element or a string that is too long.
    #[error("its name or one of its elements exceeds 8 MiB, or it is a string over 512 MiB")]
    Oversized,
    /// A stream entry with too many fields.
    #[error("one of its entries has more than {} fields", streams::MAX_FIELDS)]
    WideEntry,
    /// A name that does not fit into the key of a stream's item.
    #[error("the name of a group or consumer exceeds {} bytes", streams::MAX_NAME_BYTES)]
    LongName,
}

/// State of a key that is read without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Dropped {
    /// The key metadata of Redis 8.6.
    #[error("the metadata that a module attached to it")]
    KeyMetadata,
    /// The recent idempotency ids of a stream's producers.
    #[error("the ids by which XADD IDMP detects duplicates")]
    IdempotencyIds,
}

/// The reason why reading cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The signature is missing.
    #[error("it is not an RDB file, which starts with REDIS or VALKEY and a version")]
    Signature,
    /// The input ends early.
    #[error("the RDB data is truncated")]
    Truncated,
    /// The named structure is invalid.
    #[error("the RDB data is corrupt: invalid {0}")]
    Corrupt(&'static str),
    /// The checksum is wrong or missing.
    #[error("the RDB data is corrupt: its checksum does not match")]
    Checksum,
    /// A type or opcode whose length is unknown, so it cannot be skipped.
    #[error("the RDB type or opcode {0} is unknown: the data comes from a newer server or a fork, or is corrupt")]
    UnknownType(u8),
    /// The named record has an encoding that no release of Redis writes.
    #[error("the RDB data has {0} in the encoding of a release candidate of Redis")]
    PreRelease(&'static str),
    /// A payload that a program before version 3 must refuse, because earlier nodes do.
    #[error("the RDB type {0} needs an upgrade of all nodes")]
    NeedsUpgrade(u8),
    /// More data follows the checksum.
    #[error("more data follows the RDB data, as in an append-only file; use a file that SAVE wrote")]
    TrailingData,
    /// A payload exceeds the memory budget.
    #[error("the value is too large")]
    TooLarge,
    /// The input or the [`Sink`] failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Fails unless the named structure `is_valid`.
fn check(is_valid: bool, structure: &'static str) -> Result<()> {
    if is_valid { Ok(()) } else { Err(Error::Corrupt(structure)) }
}
