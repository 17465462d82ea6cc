//! The message in which a leader names the hot keys of one of its tiers to a follower.
//!
//! ```text
//! byte 0      format version, 1
//! byte 1      the tier's index, 0 the fastest
//! then, for each key: its count (1 byte), its length (2 bytes, big-endian), the key
//! ```

use crate::error::{EngineError, Result};
use crate::limits::MAX_KEY_BYTES;

const VERSION: u8 = 1;

/// Hot keys of a tier with their counts, in key order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Hints<'a> {
    pub(crate) tier: usize,
    pub(crate) keys: Vec<(&'a [u8], u8)>,
}

impl<'a> Hints<'a> {
    /// No keys make an empty message.
    pub(crate) fn encode(&self) -> Vec<u8> {
        if self.keys.is_empty() {
            return Vec::new();
        }
        let mut bytes = vec![VERSION, self.tier as u8];
        for (key, count) in &self.keys {
            bytes.push(*count);
            bytes.extend_from_slice(&(key.len() as u16).to_be_bytes());
            bytes.extend_from_slice(key);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self> {
        let invalid = |why: &str| EngineError::Invalid(format!("cannot read the placement hints: {why}"));
        let (tier, mut rest) = match bytes {
            [] => return Ok(Self::default()),
            [VERSION, tier, rest @ ..] => (usize::from(*tier), rest),
            _ => return Err(invalid("their format version is not known to this release")),
        };
        let mut keys = Vec::new();
        while !rest.is_empty() {
            let ([count, length @ ..], after) =
                rest.split_first_chunk::<3>().ok_or_else(|| invalid("they are truncated"))?;
            let length = usize::from(u16::from_be_bytes(*length));
            if !(1..=MAX_KEY_BYTES).contains(&length) {
                return Err(invalid("a key is empty or too long"));
            }
            let (key, after) = after.split_at_checked(length).ok_or_else(|| invalid("they are truncated"))?;
            keys.push((key, *count));
            rest = after;
        }
        Ok(Self { tier, keys })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_read_back_and_damaged_ones_are_refused() {
        let hints = Hints { tier: 1, keys: vec![(b"a", 3), (b"bc", 15)] };
        let bytes = hints.encode();
        assert_eq!(Hints::decode(&bytes).unwrap(), hints);
        assert_eq!(Hints::decode(&Hints::default().encode()).unwrap(), Hints::default());
        for damaged in [&bytes[..bytes.len() - 1], &bytes[..4], &[2, 0], &[1, 0, 3, 0, 0]] {
            assert!(Hints::decode(damaged).is_err(), "{damaged:?}");
        }
    }
}
