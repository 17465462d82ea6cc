//! A replica that would serve a read under its lease has the newest state of its shard, whether or not a client asks.

use thermocline_shard::{ReplicaId, ShardId};

use super::{Held, Violation};

/// A replica at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Progress {
    /// Its shard.
    pub shard: ShardId,
    /// Its id.
    pub replica: ReplicaId,
    /// Its applied index.
    pub applied: Option<u64>,
    /// Whether its lease covers a read.
    pub has_lease: bool,
}

/// Checks all replicas at one moment.
///
/// # Errors
/// When a replica is ahead of its shard's lease holder, or holds a lease too.
pub fn leases_are_exclusive(all: &[Progress]) -> Held {
    for holder in all.iter().filter(|one| one.has_lease) {
        let mut others = all.iter().filter(|other| other.shard == holder.shard && other.replica != holder.replica);
        if let Some(other) = others.find(|other| other.has_lease || other.applied > holder.applied) {
            return Err(Violation::of("a lease holder has the newest state", format!("{holder:?}, but {other:?}")));
        }
    }
    Ok(())
}
