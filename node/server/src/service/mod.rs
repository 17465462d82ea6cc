//! The gRPC services: they check what a client sent, admit it, call the engine and put its answer into messages.

pub mod admin;
pub(crate) mod backups;
pub mod consistency;
pub mod deadline;
pub(crate) mod feed;
pub mod kv;
pub mod limits;
pub(crate) mod records;
pub mod rejection;
pub mod status;

pub use rejection::Rejection;

type Reply<T> = Result<tonic::Response<T>, tonic::Status>;

/// The engine's reports as messages.
pub mod convert {
    pub use crate::convert::{load, millis, status};
}
