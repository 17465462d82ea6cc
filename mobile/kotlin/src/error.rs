//! The class `StoreException`.

use thermocline_mobile::Error;

/// A failed operation. No failure removes a write from the queue.
#[derive(Debug, thiserror::Error, uniffi::Error)]
#[uniffi(flat_error)]
pub enum StoreError {
    /// A key, value, prefix or setting is invalid.
    #[error("{0}")]
    InvalidArgument(String),
    /// The size cap evicted the value. `fetch` downloads it.
    #[error("{0}")]
    Evicted(String),
    /// Unsynced writes and logged conflicts fill the size cap.
    #[error("{0}")]
    Full(String),
    /// The cluster is unreachable or overloaded. Sync again later.
    #[error("{0}")]
    Offline(String),
    /// The cluster refuses the device, for example because of its password or its permissions.
    #[error("{0}")]
    Refused(String),
    /// The merger threw an exception. Its write stays queued, and the other writes were synced.
    #[error("{0}")]
    MergeFailed(String),
    /// Another thread is syncing this store.
    #[error("{0}")]
    SyncInProgress(String),
    /// The database file, a TLS file or the operating system failed.
    #[error("{0}")]
    Local(String),
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |cause| cause.source());
        let message = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
        match &error {
            Error::InvalidArgument(_) => Self::InvalidArgument(message),
            Error::Full { .. } => Self::Full(message),
            // A status would print its metadata and its whole chain of causes.
            Error::Offline { source, .. } => Self::Offline(format!("{error}: {}", source.message())),
            Error::Refused { source, .. } => Self::Refused(format!("{error}: {}", source.message())),
            Error::Callback { .. } => Self::MergeFailed(message),
            Error::SyncInProgress => Self::SyncInProgress(message),
            _ => Self::Local(message),
        }
    }
}
