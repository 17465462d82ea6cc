//! Redis's serialization format: RDB files, and the payloads of `DUMP` and `FUNCTION DUMP`.
//!
//! Readers pass a collection's elements to a [`Sink`] one by one, so their memory does not grow with the collection. They accept
//! any format version and fail at the first unknown type, because a type's encoding never changes.

mod file;
mod input;
mod libraries;
mod output;
mod packed;
mod payload;
mod streams;
#[cfg(test)]
mod tests;
mod value;

use std::io;

use bytes::Bytes;
use crc::{CRC_64_REDIS, Crc, Table};

pub use self::file::{FileReader, HEADER_BYTES, Key, Record, is_header};
pub use self::libraries::Libraries;
pub(crate) use self::payload::{dump_collection, dump_string, parse_value};
pub use self::payload::{dump_libraries, dump_stream, parse_libraries, seal};
use crate::portable::{Element, Type};

static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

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
        /// The number of hash fields that were passed on without their TTL.
        field_ttls: u64,
    },
    /// A valid value that cannot be stored. Discard the elements that the [`Sink`] received.
    Unsupported(Unsupported),
}

/// The reason why a valid value cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    /// A module's type, by name.
    #[error("the module type {0} is not supported")]
    Module(String),
    /// A string that does not fit into a record.
    #[error("its name, its value or one of its elements exceeds 8 MiB")]
    Oversized,
    /// A stream entry with too many fields.
    #[error("one of its entries has more than {} fields", streams::MAX_FIELDS)]
    WideEntry,
    /// A name that does not fit into the key of a stream's item.
    #[error("the name of a group or consumer exceeds {} bytes", streams::MAX_NAME_BYTES)]
    LongName,
}

/// The reason why reading cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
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
    #[error("the RDB data is corrupt or from an unsupported server version: unknown type {0}")]
    UnknownType(u8),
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

/// The byte that starts a value or another record of a file.
mod tag {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const SORTED_SET_TEXT: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const SORTED_SET: u8 = 5;
    pub(super) const MODULE: u8 = 7;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_INTSET: u8 = 11;
    pub(super) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const LIST_ZIPLISTS: u8 = 14;
    pub(super) const STREAM_1: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const SORTED_SET_LISTPACK: u8 = 17;
    pub(super) const LIST_LISTPACKS: u8 = 18;
    pub(super) const STREAM_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_3: u8 = 21;
    pub(super) const VALKEY_HASH_TTLS: u8 = 22;
    pub(super) const REDIS_HASH_TTLS: u8 = 24;
    pub(super) const REDIS_HASH_LISTPACK_TTLS: u8 = 25;

    pub(super) const SLOT_SIZES: u8 = 244;
    pub(super) const LIBRARY: u8 = 245;
    pub(super) const MODULE_DATA: u8 = 247;
    pub(super) const IDLE_TIME: u8 = 248;
    pub(super) const FREQUENCY: u8 = 249;
    pub(super) const PROPERTY: u8 = 250;
    pub(super) const DATABASE_SIZES: u8 = 251;
    pub(super) const EXPIRY_MS: u8 = 252;
    pub(super) const EXPIRY_SECONDS: u8 = 253;
    pub(super) const DATABASE: u8 = 254;
    pub(super) const END: u8 = 255;
}
