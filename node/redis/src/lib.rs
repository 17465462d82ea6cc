//! The Redis protocol front end. It presents a cluster as one standalone Redis server.
//!
//! A [`Frontend`] serves byte streams, and reaches the cluster through [`Storage`], [`Peers`] and [`Host`]. The commands on keys are
//! programs of `thermocline_structures`.
//!
//! Reading order: `connection` (I/O and backpressure), `parser`, `table` (the commands), `session` (dispatch and batching), then
//! `waiters` (blocked clients), `registry` and `libraries` (scripts), `hub` (subscriptions), `tracking` (client-side caching) and
//! `memory` (the bound on all buffers). `proxy` is the port of an edge, and `relay` its other end.

mod backend;
mod clients;
mod compat;
mod connection;
mod cursors;
mod error;
mod frontend;
mod hub;
mod input;
mod key_counts;
mod keyspace;
mod libraries;
mod memory;
mod notifications;
mod output;
mod parser;
mod programs;
mod proxy;
mod registry;
mod relay;
mod session;
mod signals;
mod slow_log;
mod statistics;
mod striped;
mod table;
#[cfg(test)]
mod tests;
#[doc(hidden)]
mod topology;
#[doc(hidden)]
mod tracking;
mod waiters;

#[doc(hidden)]
pub use backend::HostUsage;
pub use backend::{
    AuditCompletion, Denied, Failure, Gate, Host, HostStatus, KeyCount, Link, Peers, Pending, Permission, ReadObserver,
    Scan, Storage, Versions,
};
pub use connection::Stream;
pub use frontend::Frontend;
pub use hub::{Message, Topic};
#[cfg(fuzzing)]
pub use parser::fuzz;
#[doc(hidden)]
pub use proxy::{Cache, Cached, Proxy, Sessions, Tunnel};
#[doc(hidden)]
pub use relay::{Checkpoint, Forwarded, Relayed};
#[doc(hidden)]
pub use slow_log::{SlowCommands, SlowLog};
pub use statistics::{Counter, Statistics};
pub use striped::Striped;
#[doc(hidden)]
pub use topology::{Handshake, Inquiry, Member};
#[doc(hidden)]
pub use tracking::{Change, ChangeBatch, Changes, Stamp};
