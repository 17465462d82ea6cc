//! A [`KvError`] on the wire: as a gRPC status, or as the refusal of one call in a stream.
//!
//! The code tells a client what to do. RESOURCE_EXHAUSTED was refused before it began, and may be sent again after a pause. The
//! `Misrouted` trailer says that the request had no effect, and suggests routes.

use std::error::Error;
use std::sync::Arc;

use prost::Message;
use thermocline_proto::replica::v1::Shortage;
use thermocline_proto::{MISROUTED_METADATA, UNDER_RESERVE, v1};
use tonic::metadata::BinaryMetadataValue;
use tonic::{Code, Status};

use crate::{ErrorKind, KvError};

/// Adds the `Misrouted` trailer to a status.
pub fn with_routes(mut status: Status, shards: Vec<v1::ShardRoute>) -> Status {
    let detail = v1::Misrouted { shards }.encode_to_vec();
    status.metadata_mut().insert_bin(MISROUTED_METADATA, BinaryMetadataValue::from_bytes(&detail));
    status
}

fn trailer_of(status: &Status) -> Option<v1::Misrouted> {
    v1::Misrouted::decode(status.metadata().get_bin(MISROUTED_METADATA)?.to_bytes().ok()?).ok()
}

/// Released nodes name a shortage only in the message of their refusal.
fn shortage_in(message: &str) -> Shortage {
    if message.contains("is full at its size") {
        Shortage::TiersFull
    } else if message.contains(UNDER_RESERVE) {
        Shortage::UnderReserve
    } else {
        Shortage::Unspecified
    }
}

impl ErrorKind {
    pub const fn code(self) -> Code {
        match self {
            Self::Invalid => Code::InvalidArgument,
            Self::Precondition | Self::SpansShards => Code::FailedPrecondition,
            Self::Unavailable | Self::ArchiveUnavailable | Self::Unreachable | Self::Disconnected => Code::Unavailable,
            Self::Restoring => Code::Unavailable,
            Self::Overloaded | Self::Shed | Self::TiersFull | Self::UnderReserve | Self::OverQuota => {
                Code::ResourceExhausted
            }
            Self::DeadlineExceeded => Code::DeadlineExceeded,
            Self::TooLarge | Self::FeedGap => Code::OutOfRange,
            Self::Unreadable | Self::DataLoss => Code::DataLoss,
            Self::Aborted => Code::Aborted,
            Self::Cancelled => Code::Cancelled,
            Self::NotFound => Code::NotFound,
            Self::Unsupported => Code::Unimplemented,
            Self::Unauthenticated => Code::Unauthenticated,
            Self::Denied => Code::PermissionDenied,
            Self::Internal => Code::Internal,
        }
    }

    /// Tells apart the kinds that share a code.
    pub const fn shortage(self) -> Shortage {
        match self {
            Self::TiersFull => Shortage::TiersFull,
            Self::UnderReserve => Shortage::UnderReserve,
            Self::Restoring => Shortage::Restoring,
            Self::Shed => Shortage::Shed,
            Self::OverQuota => Shortage::OverQuota,
            _ => Shortage::Unspecified,
        }
    }

    const fn of_code(code: Code, shortage: Shortage) -> Self {
        match code {
            Code::InvalidArgument => Self::Invalid,
            Code::FailedPrecondition | Code::AlreadyExists => Self::Precondition,
            Code::Unavailable if matches!(shortage, Shortage::Restoring) => Self::Restoring,
            Code::Unavailable => Self::Unavailable,
            Code::ResourceExhausted => match shortage {
                Shortage::Unspecified | Shortage::Restoring => Self::Overloaded,
                Shortage::Shed => Self::Shed,
                Shortage::OverQuota => Self::OverQuota,
                Shortage::TiersFull => Self::TiersFull,
                Shortage::UnderReserve => Self::UnderReserve,
            },
            Code::DeadlineExceeded => Self::DeadlineExceeded,
            Code::OutOfRange => Self::TooLarge,
            Code::DataLoss => Self::DataLoss,
            Code::Aborted => Self::Aborted,
            Code::Cancelled => Self::Cancelled,
            Code::NotFound => Self::NotFound,
            Code::Unimplemented => Self::Unsupported,
            Code::Unauthenticated => Self::Unauthenticated,
            Code::PermissionDenied => Self::Denied,
            Code::Ok | Code::Unknown | Code::Internal => Self::Internal,
        }
    }
}

impl KvError {
    pub fn to_refusal(&self) -> v1::Refusal {
        v1::Refusal {
            code: i32::from(self.kind().code()).cast_unsigned(),
            message: self.message().to_owned(),
            misrouted: self.routes().map(|routes| v1::Misrouted { shards: routes.to_vec() }),
        }
    }

    pub fn of_refusal(refusal: v1::Refusal, shortage: Shortage) -> Self {
        let shortage = if shortage == Shortage::Unspecified { shortage_in(&refusal.message) } else { shortage };
        let kind = ErrorKind::of_code(Code::from(refusal.code.cast_signed()), shortage);
        kind.error(refusal.message).with_trailer(refusal.misrouted)
    }

    fn with_trailer(self, trailer: Option<v1::Misrouted>) -> Self {
        match trailer {
            Some(misrouted) => self.with_routes(misrouted.shards),
            None => self,
        }
    }
}

/// The source of a status for [`ErrorKind::Unreadable`]. A source does not cross the network.
#[derive(Debug, thiserror::Error)]
#[error("the data is unreadable on this node")]
struct Unreadable;

impl From<KvError> for Status {
    fn from(error: KvError) -> Self {
        let mut status = Self::new(error.kind().code(), error.message());
        if error.kind() == ErrorKind::Unreadable {
            status.set_source(Arc::new(Unreadable));
        }
        match error.routes() {
            Some(routes) => with_routes(status, routes.to_vec()),
            None => status,
        }
    }
}

impl From<Status> for KvError {
    /// A status that a node sent has no source. One from the transport has.
    fn from(status: Status) -> Self {
        let mut causes = std::iter::successors(status.source(), |cause| (*cause).source());
        let kind = match status.source() {
            None => ErrorKind::of_code(status.code(), Shortage::Unspecified),
            Some(source) if source.is::<Unreadable>() => ErrorKind::Unreadable,
            Some(_) if causes.any(|cause| cause.is::<tonic::ConnectError>()) => ErrorKind::Unreachable,
            Some(_) => ErrorKind::Disconnected,
        };
        kind.error(status.message()).with_trailer(trailer_of(&status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_peer(error: &KvError) -> KvError {
        KvError::of_refusal(error.to_refusal(), error.kind().shortage())
    }

    #[test]
    fn a_peer_learns_which_resource_is_exhausted() {
        for kind in [
            ErrorKind::Overloaded,
            ErrorKind::Shed,
            ErrorKind::TiersFull,
            ErrorKind::UnderReserve,
            ErrorKind::OverQuota,
        ] {
            assert_eq!(at_peer(&kind.error("refused")).kind(), kind);
        }
    }

    #[test]
    fn the_shortage_of_a_released_node_is_not_taken_for_overload() {
        for error in [
            ErrorKind::TiersFull.error("tier hot is full at its size of 8 MiB"),
            ErrorKind::UnderReserve.error("tier hot is under its reserve"),
        ] {
            assert_eq!(KvError::of_refusal(error.to_refusal(), Shortage::Unspecified).kind(), error.kind());
        }
    }

    #[test]
    fn only_the_node_that_failed_to_read_takes_its_data_for_unreadable() {
        let error = ErrorKind::Unreadable.error("bad block");
        assert_eq!(at_peer(&error).kind(), ErrorKind::DataLoss);
        assert_eq!(KvError::from(Status::from(error)).kind(), ErrorKind::Unreadable);
    }

    #[test]
    fn an_unknown_outcome_stays_unknown_on_the_wire() {
        let unknown = ErrorKind::Unavailable.error("no quorum");
        for (error, had_no_effect) in [(unknown.clone(), false), (unknown.without_effect(), true)] {
            assert_eq!(at_peer(&error).had_no_effect(), had_no_effect);
            assert_eq!(KvError::from(Status::from(error)).had_no_effect(), had_no_effect);
        }
    }
}
