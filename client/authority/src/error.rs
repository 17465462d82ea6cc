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
    /// The operating system's random number generator failed.
    #[error("cannot generate a key or a nonce: the system's random number generator failed")]
    Random,
}
