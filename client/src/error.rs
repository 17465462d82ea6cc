//! The one error of the library: what was attempted, whether anything was changed, and what is allowed.

use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use thermocline_security::HandshakeError;
use tonic::Status;

use crate::{DisplayKey, EndpointsError};

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The endpoints cannot be used.
    #[error(transparent)]
    Endpoints(#[from] EndpointsError),
    /// No node told where the keys are.
    #[error("{}", silent_text(node, address, source))]
    Silent {
        /// One of them.
        node: String,
        /// Its address.
        address: String,
        /// What came instead.
        #[source]
        source: Box<Status>,
    },
    /// A key that no node takes.
    #[error("a key of {bytes} bytes is not allowed; keys have 1 to {MAX_KEY_BYTES} bytes")]
    KeyLength {
        /// Its length.
        bytes: usize,
    },
    /// A value that no node takes.
    #[error("a value of {bytes} bytes is not allowed; the limit is {MAX_VALUE_BYTES} bytes, so store it in parts")]
    ValueLength {
        /// Its length.
        bytes: usize,
    },
    /// A batch that changes nothing.
    #[error("the batch has no mutations; add at least one put or delete")]
    EmptyBatch,
    /// A batch whose keys belong to more than one shard, in a cluster that does not support that yet.
    #[error("the batch spans more than one shard; split it into the keys before {} and the rest", DisplayKey(split))]
    BatchSpansShards {
        /// The first key of the next shard.
        split: Bytes,
    },
    /// A condition did not hold; nothing was written.
    #[error("condition {index} of the batch did not hold: {}; nothing was written, read the key again before you retry", actual_text(*actual_version))]
    ConditionFailed {
        /// Which of the batch's conditions, from 0.
        index: u32,
        /// The version its key has; `None` for no record.
        actual_version: Option<u64>,
    },
    /// Time ran out; a write was not applied.
    #[error(
        "{operation} at node {node} timed out after {timeout:?}; nothing was changed, try again or increase the timeout"
    )]
    Deadline {
        /// The call.
        operation: &'static str,
        /// The node.
        node: String,
        /// The time it had.
        timeout: Duration,
        /// What the last attempt met.
        #[source]
        source: Option<Box<Status>>,
    },
    /// No node said in time where the key's shard is; nothing was sent.
    #[error(
        "{operation}: no node returned a route for the key within {timeout:?}; nothing was changed, check that the nodes are running"
    )]
    Unrouted {
        /// The call.
        operation: &'static str,
        /// The time it had.
        timeout: Duration,
        /// What the last node that was asked said.
        #[source]
        source: Option<Box<Status>>,
    },
    /// This client had too many writes under way for the whole time; nothing was sent.
    #[error(
        "{operation}: the client stayed at its limit of {writes} concurrent writes for {timeout:?}; nothing was changed, reduce the concurrency"
    )]
    Crowded {
        /// The call.
        operation: &'static str,
        /// As many as may be under way at once.
        writes: usize,
        /// The time it had.
        timeout: Duration,
    },
    /// A write was sent and not answered: it may or may not have been applied.
    #[error(
        "{operation} was sent to node {node} but not acknowledged; it may or may not have been applied: read the key, or retry if the write is idempotent"
    )]
    OutcomeUnknown {
        /// The call.
        operation: &'static str,
        /// The node.
        node: String,
        /// What came instead of an answer; `None` where time ran out.
        #[source]
        source: Option<Box<Status>>,
    },
    /// The node could not be reached in all attempts; nothing was changed.
    #[error(
        "{operation}: node {node} is unavailable after {attempts} attempts; nothing was changed, check that the node is running"
    )]
    Unavailable {
        /// The call.
        operation: &'static str,
        /// The node.
        node: String,
        /// How often it was tried.
        attempts: u32,
        /// The last failure.
        #[source]
        source: Box<Status>,
    },
    /// The node refused the call in all attempts because it is busy or its device is full; nothing was changed.
    #[error("{operation}: node {node} is overloaded or full after {attempts} attempts: {}; nothing was changed, reduce the load or free disk space", source.message())]
    Overloaded {
        /// The call.
        operation: &'static str,
        /// The node.
        node: String,
        /// How often it was tried.
        attempts: u32,
        /// The last refusal.
        source: Box<Status>,
    },
    /// The node refused the call.
    #[error("{operation}: node {node} refused: {}", refusal_text(source))]
    Refused {
        /// The call.
        operation: &'static str,
        /// The node.
        node: String,
        /// Its answer.
        source: Box<Status>,
    },
    /// An answer that the contract does not allow.
    #[error(
        "{operation}: node {node} sent an invalid response: {detail}; the client and the node may have incompatible versions"
    )]
    Contract {
        /// The call.
        operation: &'static str,
        /// The node.
        node: String,
        /// What was wrong.
        detail: String,
    },
    /// A CA certificate, client certificate or key cannot be used.
    #[error("cannot set up TLS")]
    Credentials(#[source] Box<thermocline_security::TlsError>),
    /// The change feed no longer reaches back to a watch's position. See [`WatchOptions::snapshot`](crate::WatchOptions::snapshot).
    #[error("{}", .0.message())]
    ResyncRequired(Box<Status>),
}

fn actual_text(version: Option<u64>) -> String {
    version.map_or_else(|| "its key does not exist".to_owned(), |version| format!("its key has version {version}"))
}

fn silent_text(node: &str, address: &str, status: &Status) -> String {
    match HandshakeError::find(status) {
        Some(failure) => format!("cannot connect to node {node} at {address}: {failure}"),
        None => {
            format!("node {node} at {address} did not report its key ranges; start the node or correct its address")
        }
    }
}

fn refusal_text(status: &Status) -> String {
    if status.message().is_empty() { status.code().description().to_owned() } else { status.message().to_owned() }
}

/// What a caller may do about an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// Correct the call; sending it again changes nothing.
    InvalidInput,
    /// Read again and decide anew.
    ConditionFailed,
    /// Try again later; nothing was changed.
    Unavailable,
    /// Find out whether the write was applied before trying again.
    OutcomeUnknown,
    /// A failure of the node or a disagreement of versions.
    Failed,
}

impl Error {
    /// What a caller may do about it.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Endpoints(_)
            | Self::Credentials(_)
            | Self::KeyLength { .. }
            | Self::ValueLength { .. }
            | Self::EmptyBatch
            | Self::BatchSpansShards { .. } => ErrorKind::InvalidInput,
            Self::ConditionFailed { .. } => ErrorKind::ConditionFailed,
            Self::Silent { .. }
            | Self::Deadline { .. }
            | Self::Unrouted { .. }
            | Self::Crowded { .. }
            | Self::Unavailable { .. }
            | Self::Overloaded { .. } => ErrorKind::Unavailable,
            Self::OutcomeUnknown { .. } => ErrorKind::OutcomeUnknown,
            Self::Refused { source, .. } if source.code() == tonic::Code::InvalidArgument => ErrorKind::InvalidInput,
            Self::Refused { source, .. } if source.code() == tonic::Code::DeadlineExceeded => ErrorKind::Unavailable,
            Self::Refused { .. } | Self::Contract { .. } | Self::ResyncRequired(_) => ErrorKind::Failed,
        }
    }
}
