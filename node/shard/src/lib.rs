//! Shards: ranges of the key space, each replicated by a log of its own (docs/internals/architecture.md, "Shards").
//!
//! Reading order: `descriptor` (where a shard is), `command` (what its log says), `session` (which writes were applied),
//! `job` (changes of members under way), `machine` (what an entry does), `replica` (what a node needs of a member of a group),
//! `raft` (who agrees on entries), `host` (the replicas of one node, and what leaders do beside answering). Below `raft` nothing
//! knows of consensus, `host` knows it by the traits of `replica`, and nothing here knows of the network: messages go through traits.
//!
//! `operation`, `ledger`, `program` and `transaction` add expiry, Redis commands and batches across shards. `feed` records the changes.
//! `evaluation` turns operations that read into effects. `fitness` says which replicas should not lead.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

#[doc(hidden)]
pub mod clock;
pub mod command;
#[doc(hidden)]
pub mod damage;
#[doc(hidden)]
pub mod evaluation;
pub mod feed;
pub mod fitness;
pub mod host;
pub mod job;
pub mod ledger;
pub mod machine;
pub mod offload;
pub mod operation;
pub mod program;
pub mod raft;
pub mod session;
pub mod transaction;
#[doc(hidden)]
pub mod waits;

mod answer;
mod descriptor;
mod id;
mod record_type;
mod replica;
mod upkeep;

pub use descriptor::{MAX_WRITES_PER_ENTRY, NotAdjacent, RangeError, ShardDescriptor, SplitError};
pub use id::{Epoch, NodeId, ReplicaId, Role, ShardId};
pub use replica::{Consensus, Replica};
pub use upkeep::Upkeep;
