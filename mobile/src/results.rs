//! The results of reads and syncs.

/// The local state of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// The key has this value.
    Value(Vec<u8>),
    /// The key does not exist, as of the last sync and the local writes since.
    Absent,
    /// The key exists, but the size cap evicted its value. [`Store::fetch`](crate::Store::fetch) downloads it.
    Evicted,
}

impl Lookup {
    /// The value, unless it is absent or evicted.
    #[must_use]
    pub fn into_value(self) -> Option<Vec<u8>> {
        match self {
            Self::Value(value) => Some(value),
            Self::Absent | Self::Evicted => None,
        }
    }
}

impl From<Option<Vec<u8>>> for Lookup {
    fn from(value: Option<Vec<u8>>) -> Self {
        value.map_or(Self::Absent, Self::Value)
    }
}

/// The work of one sync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SyncReport {
    /// Writes that the cluster confirmed.
    pub pushed: u64,
    /// Changes and snapshot records received, including the device's own writes.
    pub pulled: u64,
    /// New entries in the conflict log.
    pub conflicts: u64,
    /// Writes that are still queued: those made during the sync, and those whose key kept changing in the cluster.
    pub queued: u64,
    /// Whether a snapshot was needed, because this is the first sync or the feed no longer reached back to the last.
    pub resynced: bool,
}

/// The current state of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statistics {
    /// Keys received from the cluster.
    pub synced_keys: u64,
    /// Synced keys whose values are evicted.
    pub evicted_keys: u64,
    /// Keys with a write that the cluster has not confirmed.
    pub queued: u64,
    /// Entries in the conflict log.
    pub conflicts: u64,
    /// Bytes that count towards the size cap.
    pub bytes: u64,
    /// Unix time up to which the store has all of the cluster's changes. `None` until the first sync completes.
    pub synced_at_ms: Option<u64>,
}
