//! The request core: it routes, reads, evaluates and coordinates. gRPC, Redis, expiry, the archive and backups call it, and it knows
//! none of them. `docs/internals/request-path.md` follows a read and a write through it.
//!
//! This crate is internal to Thermocline, and its API may change in any commit.
//!
//! Each part uses only those below it:
//!
//! | Part | Job |
//! |---|---|
//! | [`Store`] | The records of the whole cluster |
//! | `coordinator` | Atomic commands across shards |
//! | [`Dispatcher`] | Takes a call to its shard's leader, and retries what had no effect |
//! | [`Replicas`] | Serves a call on this node |
//! | `evaluator` | Turns a write into a log entry |
//! | `spill` | Has another replica read a record for which the leader's device has a backlog |
//! | [`Router`] | Knows where shards are, and which peers respond |
//! | [`Reader`] | Reads the engine: memory in place, each tier through its own queue |
//! | [`RangeReader`] | Reads ranges of the engine, for scans and bulk work |
//! | [`environment`] | The traits that the server implements |

#![doc(hidden)]
#![allow(missing_docs)]
// The futures of requests nest deeply.
#![recursion_limit = "256"]

pub mod admission;
mod backlog;
mod batching;
mod bulk_share;
pub mod byte_bound;
pub mod cold;
mod context;
mod coordinator;
pub mod deadlines;
pub mod delay;
mod device_speed;
mod dispatcher;
pub mod environment;
mod error;
mod evaluator;
mod in_flight;
pub mod incomplete;
pub mod limits;
mod permit_queue;
pub mod prefixes;
mod queue_depth;
pub mod range;
mod reader;
mod replicas;
pub mod restore_fence;
mod router;
mod shedding;
mod spill;
mod status;
mod store;
#[cfg(test)]
mod tests;
pub mod throttle;
mod tick;
pub mod value_sizes;
pub mod visibility;
mod workers;
pub mod write_gate;

pub use context::{Api, Context};
pub use coordinator::Isolation;
pub use dispatcher::{Dispatcher, Found};
pub use error::{ErrorKind, KvError, Result, printable};
pub use range::RangeReader;
pub use reader::{PAGE_BYTES, PAGE_KEYS, ReadPlan, Reader, View};
pub use replicas::{IndependentReads, Permit, ReadGroup, ReadOutcome, Replicas, Served, staleness_ms};
pub use router::{Access, Attempts, FORWARD_TIMEOUT, Router, ShardHint};
pub use status::with_routes;
pub use store::Store;
pub use thermocline_proto::replica::v1::shard_call::Kind as Call;
