//! The errors that stop a validator.

use std::io;
use std::path::{Path, PathBuf};

use thermocline_authority_client::validation::Invalid;
use thermocline_engine::{EngineError, chain};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// A validator cannot start or continue.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    File {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The storage engine failed.
    #[error("cannot access the validator's records")]
    Engine(#[from] EngineError),
    /// Stored data does not decode.
    #[error("cannot decode the validator's data")]
    Decode(#[from] prost::DecodeError),
    /// Stored data is inconsistent, or does not match the configuration.
    #[error("cannot use the validator's data")]
    Invalid(#[from] Invalid),
    /// The key could not be generated.
    #[error("cannot create the validator's key")]
    Key(#[source] thermocline_authority_client::Error),
    /// A finalized block does not extend the applied chain.
    #[error("the finalized chain conflicts with the block applied at height {0}; more than one validator is faulty")]
    Fork(u64),
    /// The simplex engine ended by itself.
    #[error("the consensus engine stopped; the log has the cause")]
    Consensus,
    /// A task panicked.
    #[error("a task of the validator failed")]
    Task(#[from] tokio::task::JoinError),
}

impl Error {
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { action, path: path.to_owned(), source }
    }
}

impl From<Error> for tonic::Status {
    fn from(error: Error) -> Self {
        Self::internal(chain(&error))
    }
}
