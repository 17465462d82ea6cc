//! The errors of the client.

use crate::validation::Invalid;

/// A request to the Authority layer failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request or an address is invalid. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// Two validators refused the request or the caller.
    #[error("the Authority layer refused the request: {message}")]
    Refused {
        /// The gRPC code that both returned.
        code: tonic::Code,
        /// The reason that one of them gave.
        message: String,
    },
    /// No two validators gave the same answer in time. A write may still apply.
    #[error("the Authority layer is unavailable: no two validators agreed ({details})")]
    Unavailable {
        /// The outcome at each validator.
        details: String,
    },
    /// The record at the requested version is unknown, because a resync skipped the versions around it.
    #[error("the history has a gap between the versions {after} and {before}, which the archive never received")]
    Gap {
        /// The last version at which the key's record is known.
        after: u64,
        /// The next version at which it is known.
        before: u64,
    },
    /// The operating system's random number generator failed.
    #[error("cannot generate a key or a nonce: the system's random number generator failed")]
    Random,
}
