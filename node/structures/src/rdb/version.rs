//! The format versions that are written.

use super::HEADER_BYTES;

/// A format version, named after the first server that loads it.
///
/// Each holds all that the earlier ones hold. Redis and Valkey both load those up to [`Self::Redis7_2`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// All types, but no functions, and streams without their counters.
    Redis5 = 9,
    /// Adds functions, and the counters of streams and consumer groups.
    Redis7_0 = 10,
    /// Adds the active time of consumers.
    Redis7_2 = 11,
    /// Adds the TTLs of hash fields, for Redis only.
    Redis7_4 = 12,
    /// Adds the TTLs of hash fields, for Valkey only.
    Valkey9 = 80,
}

impl Version {
    /// The number in a header or a payload.
    pub const fn number(self) -> u16 {
        self as u16
    }

    /// The start of a file.
    pub const fn header(self) -> &'static [u8; HEADER_BYTES] {
        match self {
            Self::Redis5 => b"REDIS0009",
            Self::Redis7_0 => b"REDIS0010",
            Self::Redis7_2 => b"REDIS0011",
            Self::Redis7_4 => b"REDIS0012",
            Self::Valkey9 => b"VALKEY080",
        }
    }

    /// The oldest servers that load it.
    pub const fn servers(self) -> &'static str {
        match self {
            Self::Redis5 => "Valkey and Redis 5",
            Self::Redis7_0 => "Valkey and Redis 7.0",
            Self::Redis7_2 => "Valkey and Redis 7.2",
            Self::Redis7_4 => "Redis 7.4",
            Self::Valkey9 => "Valkey 9",
        }
    }
}
