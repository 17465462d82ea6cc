//! Consensus of one shard: openraft over the engine's ordered log store and the shard's state machine.
//!
//! `types` and `pace` (what openraft is told), `encoding` (bytes on disk and wire), `log` (its log and vote), `logs` (where they
//! are), `log_size` (how much it is), `state_machine` (applying, snapshots), `replaced` (whether it is being replaced), `replica`
//! (one member of a group), `freshness` (how new its state is), `group_view` (the group as it sees it), `network`,
//! `notices` and `leisure` (what it sends, and when), `reversion` (followers whose log went back), `lease` (leader leases),
//! `tail` (a follower's fast path), `election` and `append_timeout` (timeouts that follow slow disks).
//!
//! What is durable when: votes and entries before they are answered (the log store syncs all groups together); applied state with
//! the process, and by a power loss it goes back to an earlier entry, from which the log is applied again. So a log is purged only
//! up to what was synced in the state machine.

mod append_batch;
mod append_timeout;
mod apply_queue;
mod election;
mod encoding;
mod freshness;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod group_view;
mod hedge;
pub(crate) mod journaled_logs;
mod lease;
mod leisure;
mod log;
mod log_size;
mod logs;
pub mod message;
mod network;
mod notices;
mod pace;
pub(crate) mod recovery;
mod replaced;
mod replica;
mod reversion;
mod standby;
mod state_machine;
mod tail;
mod types;

pub use freshness::SteadyClock;
pub use group_view::GroupView;
#[doc(hidden)]
pub use lease::Leases;
pub use leisure::Unhurried;
pub use log::ReplicaLog;
pub use logs::{Durable, Logs};
pub use network::{Network, Peer, Transport, TransportError};
pub use pace::Pace;
pub use replaced::Replaced;
pub use replica::{
    HashError, ProposeError, RaftReplica, ReadIndexError, RebuildError, RefusalError, ReplicaPlace, SnapshotError,
    StartError,
};
pub use state_machine::{News, NewsSender, ReplicaStateMachine, ShardView, SnapshotData};
pub use types::{EncodedCommand, Member, SnapshotMeta, TypeConfig, Vote};
