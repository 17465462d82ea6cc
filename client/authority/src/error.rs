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
    #[error("the history has a gap {}, which the archive never received", extent(*.after, *.before))]
    Gap {
        /// The last version at which the key's record is known.
        after: u64,
        /// The next version at which it is known. `u64::MAX` in a restored cell, until its cluster resyncs.
        before: u64,
    },
    /// The operating system's random number generator failed.
    #[error("cannot generate a key or a nonce: the system's random number generator failed")]
    Random,
    /// Retention has dropped the record at the requested version.
    #[error("the key's history before version {below} was pruned under spec.historyRetention")]
    Pruned {
        /// The first version at which the key's record is known.
        below: u64,
    },
    /// The state at the height of a scan or an export is gone.
    #[error("the state before height {oldest} was pruned, or precedes a restore; start again at a later height")]
    HeightPruned {
        /// The first height that can be read.
        oldest: u64,
    },
    /// The key had a record, whose value only a lost cell had.
    #[error("the value of version {version} was lost with an earlier cell")]
    Lost {
        /// The record's version.
        version: u64,
    },
    /// The cell did not take a page of a restore.
    #[error("cannot restore: the cell has other history, or lacks the earlier pages; use a new Authority pool")]
    NotRestorable,
}

fn extent(after: u64, before: u64) -> String {
    if before == u64::MAX {
        format!("after version {after}")
    } else {
        format!("between the versions {after} and {before}")
    }
}
