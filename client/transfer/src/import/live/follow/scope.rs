//! The part of the cluster that an import writes. Pure.

use bytes::Bytes;
use thermocline_structures::keys::DATABASES;

use super::lane::{MARKER_DATABASE, MARKER_NAME};
use super::write::Key;
use crate::import::redis_keys::{checked_database, prefixed_name};

/// Escaped, this much of the prefix fits into the longest pattern of `SCAN`.
const PATTERN_BYTES: usize = 500;

#[derive(Debug, Clone)]
pub(super) struct Scope {
    pub prefix: Bytes,
    /// The only database of the source that is imported, and its number in the cluster.
    pub selected: Option<(u64, u8)>,
}

impl Scope {
    /// The cluster's database for one of the source, unless that is left out.
    pub(super) fn database(&self, source: u64) -> Option<u8> {
        match self.selected {
            Some((from, to)) => (from == source).then_some(to),
            None => checked_database(source).ok(),
        }
    }

    /// Each database of the source with that of the cluster.
    pub(super) fn databases(&self) -> Vec<(u64, u8)> {
        self.selected.map_or_else(|| (0..DATABASES).map(|number| (number.into(), number)).collect(), |pair| vec![pair])
    }

    pub(super) fn name(&self, source: &[u8]) -> Result<Bytes, &'static str> {
        prefixed_name(&self.prefix, source).map(Bytes::from)
    }

    /// A pattern for `SCAN` that matches at least the keys that it [contains](Self::contains).
    pub(super) fn pattern(&self) -> Bytes {
        self.prefix.iter().take(PATTERN_BYTES).flat_map(|byte| [b'\\', *byte]).chain(*b"*").collect()
    }

    /// Whether a key of one of its databases has the prefix, and is not the marker of any import.
    pub(super) fn contains(&self, key: &Key) -> bool {
        let is_marker = key.database == MARKER_DATABASE
            && key.name.windows(MARKER_NAME.len()).any(|part| part == MARKER_NAME.as_bytes());
        key.name.starts_with(&self.prefix) && !is_marker
    }
}
