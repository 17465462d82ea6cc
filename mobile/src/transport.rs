//! The calls that a sync makes, over gRPC or to a simulated cluster.

use bytes::Bytes;
use thermocline_proto::v1::{Record, WatchRequest, WatchResponse, WriteRequest, WriteResponse};
use tonic::Status;

pub(crate) type Feed<'a> = Box<dyn Iterator<Item = Result<WatchResponse, Status>> + 'a>;

pub(crate) trait Transport {
    /// A linearizable read.
    fn get(&self, operation: Operation, key: Bytes) -> Result<Option<Record>, Status>;
    /// After an error, the write may have been applied, or may be applied at any later time.
    fn write(&self, operation: Operation, request: WriteRequest) -> Result<WriteResponse, Status>;
    fn watch(&self, request: WatchRequest) -> Result<Feed<'_>, Status>;
}

/// The purpose of a call. Nodes count calls by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Pull,
    Push,
    Conflict,
    Fetch,
    Marker,
}

impl Operation {
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Pull => "pull",
            Self::Push => "push",
            Self::Conflict => "conflict",
            Self::Fetch => "fetch",
            Self::Marker => "marker",
        }
    }
}
