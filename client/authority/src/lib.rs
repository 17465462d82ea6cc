//! A client of the Authority layer that trusts no single validator.
//!
//! [`Client`] sends each request to the four validators of a cell. It accepts an answer that two data validators signed for that
//! request. [`signing`] and [`validation`] hold the rules that clients and validators share.

pub mod signing;
pub mod validation;

mod cell;
mod client;
mod error;
mod link;

pub use client::{Client, History, Shipped, is_lost};
pub use error::Error;
pub use link::Link;
pub use thermocline_proto::authority::v1::{
    Change, ChangeKind, ExportCursor, ExportPage, ExportedRow, Gap, KeyVersion, Position, ScanPage, ScanQuery, Shipment,
};

/// The size of a cell: three data validators and a witness.
pub const VALIDATORS: usize = 4;
/// The number of validators that includes an honest one.
pub const AGREEING: usize = 2;
/// The largest gRPC message of the layer.
pub const MAX_MESSAGE_BYTES: usize = 16 << 20;
