//! Conflict policies, and the callback into Kotlin.

use std::sync::Arc;

use thermocline_mobile::{self as mobile, Lookup};

/// How conflicts are resolved. Every policy records both values in the conflict log.
#[derive(uniffi::Enum)]
pub enum Policy {
    /// Keep the cluster's value.
    ServerWins,
    /// Write the device's value.
    ClientWins,
    /// Write the merger's result.
    Merge { merger: Arc<dyn Merger> },
}

impl From<Policy> for mobile::Policy {
    fn from(policy: Policy) -> Self {
        match policy {
            Policy::ServerWins => Self::ServerWins,
            Policy::ClientWins => Self::ClientWins,
            Policy::Merge { merger } => Self::callback(move |conflict| Ok(merger.merge(conflict.clone().into())?)),
        }
    }
}

/// Resolves conflicts on the thread that syncs. It may read and write the store.
#[uniffi::export(rust, foreign)]
pub trait Merger: Send + Sync {
    /// Returns the key's new value, or null to delete it. It is called again if either side changes meanwhile.
    fn merge(&self, conflict: Conflict) -> Result<Option<Vec<u8>>, MergeError>;
}

/// Leaves a conflict unresolved, as does any other exception of a merger.
#[derive(Debug, thiserror::Error, uniffi::Error)]
pub enum MergeError {
    #[error("{reason}")]
    Failed { reason: String },
}

// Without this conversion, UniFFI panics on an exception of another class.
impl From<uniffi::UnexpectedUniFFICallbackError> for MergeError {
    fn from(error: uniffi::UnexpectedUniFFICallbackError) -> Self {
        Self::Failed { reason: error.reason }
    }
}

/// A queued write whose key has changed in the cluster.
#[derive(uniffi::Record)]
pub struct Conflict {
    pub key: Vec<u8>,
    /// The common ancestor. Null if the key did not exist, or if `baseEvicted`.
    pub base: Option<Vec<u8>>,
    pub base_evicted: bool,
    /// The device's value. Null is a delete.
    pub local: Option<Vec<u8>>,
    /// The cluster's value. Null if the key does not exist.
    pub server: Option<Vec<u8>>,
}

impl From<mobile::Conflict> for Conflict {
    fn from(mobile::Conflict { key, base, local, server, .. }: mobile::Conflict) -> Self {
        Self { key, base_evicted: base == Lookup::Evicted, base: base.into_value(), local, server }
    }
}
