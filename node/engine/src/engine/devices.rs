//! The devices under a store, for a caller that watches their health.

use std::path::PathBuf;

use super::Engine;
use crate::tier::TierLayout;

/// The device of a tier, or of the WAL.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Device {
    /// `tier NAME` or `log`.
    pub name: String,
    /// Where the store keeps its files on it.
    pub directory: PathBuf,
    /// Whether every write needs it. A slower tier only takes moves.
    pub takes_writes: bool,
    /// Whether it had less free space than its reserve at the last check.
    pub is_under_reserve: bool,
}

impl Engine {
    /// The devices of the tiers, fastest first, and then that of the WAL. Does no I/O.
    #[doc(hidden)]
    #[must_use]
    pub fn devices(&self) -> Vec<Device> {
        let (space, tiers) = (&self.components.storage.space, self.components.storage.tiers.len());
        let device = |(index, (name, path)): (usize, (&str, &std::path::Path))| Device {
            name: name.to_owned(),
            directory: if index < tiers { TierLayout(path.to_owned()).data() } else { path.to_owned() },
            takes_writes: index == 0 || index == tiers,
            is_under_reserve: space.under_reserve(index),
        };
        space.names().zip(space.directories()).enumerate().map(device).collect()
    }
}
