//! Maps the store's keys, which are relative to its prefix, to the cluster's.

use bytes::Bytes;
use thermocline_proto::{MAX_KEY_BYTES, MAX_VALUE_BYTES, device_marker};

use crate::error::{Error, Result};

/// Relative keys from this one on hold the device markers. No UTF-8 key and no UUID sorts that high.
pub(crate) const RESERVED: &[u8] = &[0xff; 8];
const MAX_PREFIX_BYTES: usize = 1024;

#[derive(Debug)]
pub(crate) struct Prefix(Vec<u8>);

impl Prefix {
    pub(crate) fn new(prefix: &[u8]) -> Result<Self> {
        if matches!(prefix.first(), None | Some(0xff)) {
            return Err(Error::InvalidArgument("the prefix must not be empty or start with 0xFF".to_owned()));
        }
        at_most("prefix", prefix.len(), MAX_PREFIX_BYTES)?;
        Ok(Self(prefix.to_vec()))
    }

    pub(crate) fn absolute(&self, key: &[u8]) -> Bytes {
        [&self.0, key].concat().into()
    }

    /// A range bound outside the prefix is clamped to it.
    pub(crate) fn relative<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        let clamped = if key < self.0.as_slice() { &[] } else { RESERVED };
        key.strip_prefix(self.0.as_slice()).unwrap_or(clamped)
    }

    pub(crate) fn marker(&self, device: &str) -> Bytes {
        [&self.0, device_marker::SEPARATOR, device.as_bytes()].concat().into()
    }

    /// Applies the cluster's limits before a write is queued.
    pub(crate) fn check_write(&self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        if key >= RESERVED {
            return Err(Error::InvalidArgument("keys that start with eight 0xFF bytes are reserved".to_owned()));
        }
        at_most("key with its prefix", self.0.len() + key.len(), MAX_KEY_BYTES)?;
        at_most("value", value.map_or(0, <[u8]>::len), MAX_VALUE_BYTES)
    }
}

/// The smallest key after `key`.
pub(crate) fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn at_most(name: &str, bytes: usize, limit: usize) -> Result<()> {
    if bytes > limit {
        return Err(Error::InvalidArgument(format!("the {name} has {bytes} bytes; the limit is {limit}")));
    }
    Ok(())
}
