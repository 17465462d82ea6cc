//! The errors of the store.

use std::path::PathBuf;

use tonic::{Code, Status};

/// The error of a conflict callback.
pub type CallbackError = Box<dyn std::error::Error + Send + Sync>;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed operation. No error removes a write from the queue.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A key, value, prefix or endpoint is invalid.
    #[error("{0}")]
    InvalidArgument(String),
    /// The file is in use, or is not a store of this prefix and format.
    #[error("cannot open {path:?}: {reason}")]
    Unusable {
        /// The database file.
        path: PathBuf,
        /// The check that failed.
        reason: String,
    },
    /// SQLite failed.
    #[error("cannot access the local database")]
    Database(#[from] rusqlite::Error),
    /// The write does not fit, even with all synced values evicted.
    #[error(
        "unsynced writes and logged conflicts would exceed the size cap of {max_bytes} bytes; sync, or dismiss conflicts"
    )]
    Full {
        /// The size cap.
        max_bytes: u64,
    },
    /// The cluster is unreachable or overloaded. Sync again later.
    #[error("cannot {attempted}: the cluster is unavailable")]
    Offline {
        /// The step that failed.
        attempted: &'static str,
        /// The status of the call.
        source: Status,
    },
    /// The cluster refuses the device, for example because of its password or its permissions.
    #[error("cannot {attempted}: the cluster refused the request")]
    Refused {
        /// The step that failed.
        attempted: &'static str,
        /// The status of the call.
        source: Status,
    },
    /// The conflict callback failed. Its write stays queued, and the other writes were synced.
    #[error("cannot resolve the conflict of key \"{}\"", key.escape_ascii())]
    Callback {
        /// The key of the conflict.
        key: Vec<u8>,
        /// The callback's error.
        source: CallbackError,
    },
    /// Another thread is syncing this store.
    #[error("a sync of this store is already in progress")]
    SyncInProgress,
    /// A TLS file is unusable.
    #[error("cannot load the credentials")]
    Credentials(#[source] Box<thermocline_security::TlsError>),
    /// The operating system refused a thread.
    #[error("cannot start a thread")]
    Thread(#[source] std::io::Error),
}

impl Error {
    /// Classifies the status of a failed call.
    pub(crate) fn of_call(attempted: &'static str) -> impl Fn(Status) -> Self {
        move |source| match source.code() {
            Code::Unauthenticated
            | Code::PermissionDenied
            | Code::InvalidArgument
            | Code::OutOfRange
            | Code::FailedPrecondition
            | Code::Unimplemented => Self::Refused { attempted, source },
            _ => Self::Offline { attempted, source },
        }
    }
}
