//! Reads that may wait only for some devices.
//!
//! `reach` is the number of tiers, from the fastest, whose devices a read may use. Of the other tiers it sees the memtables and
//! the block cache. A probe keeps no state: the next one starts from the top, so a tier move in between cannot hide a record.

use rocksdb::{ErrorKind, ReadOptions, ReadTier};

use crate::error::{EngineError, Result};

/// The reach of a read that may wait for any device.
pub(crate) const ALL_TIERS: usize = usize::MAX;

/// The result of a read with a limited reach. Internal to Thermocline.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe<T> {
    /// The read is complete.
    Ready(T),
    /// The read needs the device of this tier, which is beyond its reach.
    Needs(usize),
}

impl<T> Probe<T> {
    /// Converts the result of a complete read.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Probe<U> {
        match self {
            Self::Ready(value) => Probe::Ready(convert(value)),
            Self::Needs(tier) => Probe::Needs(tier),
        }
    }

    /// The result of a read with the reach [`ALL_TIERS`].
    pub(crate) fn complete(self) -> Result<T> {
        match self {
            Self::Ready(value) => Ok(value),
            Self::Needs(tier) => Err(EngineError::Invalid(format!("a blocking read of tier {tier} was incomplete"))),
        }
    }
}

/// Options for reading `tier`.
pub(crate) fn read_options(tier: usize, reach: usize) -> ReadOptions {
    let mut options = ReadOptions::default();
    if tier >= reach {
        options.set_read_tier(ReadTier::BlockCache);
    }
    options
}

/// Whether a read of `tier` failed only because its device is beyond the reach.
pub(crate) fn is_out_of_reach(error: &rocksdb::Error, tier: usize, reach: usize) -> bool {
    tier >= reach && error.kind() == ErrorKind::Incomplete
}
