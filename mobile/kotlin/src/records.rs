//! The data classes that a store takes and returns.

use thermocline_mobile as mobile;

/// A put, or a delete if `value` is null.
#[derive(uniffi::Record)]
pub struct Change {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// A result of a scan. An evicted value is null.
#[derive(uniffi::Record)]
pub struct Entry {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

/// The work of one sync.
#[derive(uniffi::Record)]
pub struct SyncReport {
    /// Writes that the cluster confirmed.
    pub pushed: u64,
    /// Records received, including the device's own writes.
    pub pulled: u64,
    /// New entries in the conflict log.
    pub conflicts: u64,
    /// Writes that are still queued.
    pub queued: u64,
    /// Whether the whole prefix was downloaded.
    pub resynced: bool,
}

impl From<mobile::SyncReport> for SyncReport {
    fn from(mobile::SyncReport { pushed, pulled, conflicts, queued, resynced, .. }: mobile::SyncReport) -> Self {
        Self { pushed, pulled, conflicts, queued, resynced }
    }
}

/// The current state of a store.
#[derive(uniffi::Record)]
pub struct Statistics {
    pub synced_keys: u64,
    pub evicted_keys: u64,
    /// Keys with a write that the cluster has not confirmed.
    pub queued: u64,
    /// Entries in the conflict log.
    pub conflicts: u64,
    /// Bytes that count towards the size cap.
    pub bytes: u64,
    /// Unix time up to which the store has all of the cluster's changes. Null until the first sync completes.
    pub synced_at_ms: Option<u64>,
}

impl From<mobile::Statistics> for Statistics {
    fn from(statistics: mobile::Statistics) -> Self {
        let mobile::Statistics { synced_keys, evicted_keys, queued, conflicts, bytes, synced_at_ms, .. } = statistics;
        Self { synced_keys, evicted_keys, queued, conflicts, bytes, synced_at_ms }
    }
}

/// The outcome of a write in the conflict log.
#[derive(uniffi::Enum)]
pub enum Outcome {
    ServerWon,
    ClientWon,
    Merged,
    /// The cluster refused the write permanently.
    Refused,
    /// The write may have been applied.
    Unconfirmed,
}

/// An entry of the conflict log. It stays until it is dismissed.
#[derive(uniffi::Record)]
pub struct LoggedConflict {
    pub id: u64,
    pub key: Vec<u8>,
    pub outcome: Outcome,
    /// The device's value. Null is a delete.
    pub local: Option<Vec<u8>>,
    /// The cluster's value. Null if the key did not exist, or if the write was refused or is unconfirmed.
    pub server: Option<Vec<u8>>,
    /// The cluster's error message for a refused write.
    pub reason: Option<String>,
}

impl From<mobile::LoggedConflict> for LoggedConflict {
    fn from(mobile::LoggedConflict { id, key, outcome, local, server, reason, .. }: mobile::LoggedConflict) -> Self {
        let outcome = match outcome {
            mobile::Outcome::ServerWon => Outcome::ServerWon,
            mobile::Outcome::ClientWon => Outcome::ClientWon,
            mobile::Outcome::Merged => Outcome::Merged,
            mobile::Outcome::Refused => Outcome::Refused,
            _ => Outcome::Unconfirmed,
        };
        Self { id, key, outcome, local, server, reason }
    }
}
