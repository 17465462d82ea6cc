//! Recognizes the failures of a replicated node that only its replacement repairs.

use thermocline_cluster::{BookError, ClusterError};
use thermocline_engine::Loss;
use thermocline_shard::host::HostError;

use crate::identity::IdentityError;
use crate::node::NodeError;

/// `None` for a failure that may pass, and for a directory or configuration that a person has mixed up.
pub(super) fn of(error: &NodeError) -> Option<Loss> {
    match error {
        NodeError::Open(error) => Loss::of_open(error),
        NodeError::Logs(failure) => Loss::of_log_failure(failure),
        NodeError::Identity(IdentityError::Damaged { .. }) => Some(Loss::Damaged),
        NodeError::Cluster(error) => match error {
            ClusterError::Log(error) => Loss::of_log(error),
            ClusterError::Host(HostError::Store(error)) => Loss::of_engine(error),
            ClusterError::Host(HostError::Record(_)) | ClusterError::Book(BookError::Damaged { .. }) => {
                Some(Loss::Damaged)
            }
            ClusterError::Book(BookError::Io { source, .. }) => Loss::of_io(source),
            _ => None,
        },
        _ => None,
    }
}
