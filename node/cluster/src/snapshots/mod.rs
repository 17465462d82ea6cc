//! Sends and receives Raft snapshots, within rate and memory limits.

pub(crate) mod arriving;
mod bandwidth;
mod copies;
mod limit;
mod sending;
mod window;

pub use copies::{Copied, Copies};
pub(crate) use limit::{Account, Limit};
pub(crate) use sending::Sending;
