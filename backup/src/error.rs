//! Why a backup or a restore failed. No error contains credentials.

/// The result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a backup or a restore failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A URL, name, schedule or setting is not allowed.
    #[error("{0}")]
    Invalid(String),
    /// The state of the cluster or the repository does not allow the operation.
    #[error("{0}")]
    Refused(String),
    /// The cluster cannot be copied, because it has only a part of a restore.
    #[error("{0}")]
    Restoring(String),
    /// A backup cannot be deleted, because a restore has written the pin with this URL.
    #[error("a restore needs this backup; finish or abandon that restore, or delete its pin {0}")]
    Pinned(String),
    /// The repository has no such backup.
    #[error("{0}")]
    NoBackup(String),
    /// A request to the repository failed.
    #[error("cannot {attempt} {object}")]
    Store {
        /// The operation.
        attempt: &'static str,
        /// The object's URL.
        object: String,
        /// The cause, without the server's response body.
        source: std::io::Error,
    },
    /// The object with this URL does not exist.
    #[error("the object {0} is missing")]
    Missing(String),
    /// The object with this URL is in an archive storage class.
    #[error("the object {0} is in an archive storage class such as Glacier; restore it in S3 first")]
    Archived(String),
    /// An object cannot be used.
    #[error("the object {object} is damaged: {problem}")]
    Damaged {
        /// The object's URL.
        object: String,
        /// The failed check.
        problem: String,
    },
    /// A call to the cluster failed.
    #[error("cannot {attempt}: {}", status.message())]
    Cluster {
        /// The operation.
        attempt: &'static str,
        /// The last response.
        status: Box<tonic::Status>,
    },
    /// A request to an Authority cell failed.
    #[error("cannot {attempt}")]
    Cell {
        /// The operation.
        attempt: &'static str,
        /// The last outcome.
        source: thermocline_authority_client::Error,
    },
    /// The repository's lock was not renewed in time.
    #[error("the lock {0} has expired, because this process was stalled or could not reach the repository; try again")]
    LockExpired(String),
    /// A manifest cannot be written as JSON.
    #[error("cannot encode the manifest")]
    Encode(#[from] serde_json::Error),
    /// Records that exceed the memory limit cannot be kept on disk.
    #[error("cannot use a temporary file; set TMPDIR to a writable directory with free space")]
    Scratch(#[source] std::io::Error),
    /// A worker thread ended without a result.
    #[error("cannot encode or decode an object")]
    Worker(#[from] tokio::task::JoinError),
}

impl Error {
    /// Whether a node lacks the call.
    pub(crate) fn is_unimplemented(&self) -> bool {
        matches!(self, Self::Cluster { status, .. } if status.code() == tonic::Code::Unimplemented)
    }

    /// Whether the operation was turned down, as opposed to interrupted.
    pub(crate) fn is_refusal(&self) -> bool {
        use tonic::Code::{FailedPrecondition, PermissionDenied};
        match self {
            Self::Cluster { status, .. } => matches!(status.code(), FailedPrecondition | PermissionDenied),
            other => matches!(other, Self::Refused(_) | Self::NoBackup(_)),
        }
    }

    pub(crate) const fn is_damage(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Archived(_) | Self::Damaged { .. })
    }
}

/// `None` in place of a missing, archived or damaged object.
pub(crate) fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.is_damage() => Ok(None),
        other => other.map(Some),
    }
}

/// An error and its causes on one line, without repetitions. A cause that only dumps its own source, as kube's API error does, is
/// left out.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source()).filter_map(|cause| {
        let message = cause.to_string();
        cause.source().is_none_or(|source| !message.contains(&format!("{source} ({source:?})"))).then_some(message)
    });
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}
