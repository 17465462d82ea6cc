//! A validator of the Authority layer. The crate is empty without its feature `authority`.
//!
//! Three data validators and a witness order blocks with commonware simplex, and tolerate one Byzantine member.
//!
//! A request enters through `service` and waits in the `mempool`. `consensus` orders it in a `block`, which the `follower` applies to
//! the `state`. `attestation` compares the validators' state hashes, and `transfer` rebuilds a state that is missing or diverged.

#![cfg(feature = "authority")]

mod attestation;
mod block;
mod block_store;
mod consensus;
mod decoding;
mod error;
mod files;
mod follower;
mod identity;
mod membership;
mod mempool;
mod options;
mod peers;
mod retention;
mod service;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod transfer;
mod validator;

pub use error::Error;
pub use options::Options;
pub use service::{Authorize, Service};
pub use status::Statistics;
pub use validator::Validator;
