//! Divides a node's memory limit among the parts of its process. Pure.

const MIB: u64 = 1 << 20;

/// The smallest limit that a node stays within. A node starts with less, but load can then exceed the limit.
pub const MINIMUM_MEMORY_BYTES: u64 = 256 * MIB;
/// The buffers and the task of an HTTP/2 connection, without its requests.
const BYTES_PER_CONNECTION: u64 = 64 << 10;

/// Resident size of an idle node: code, thread stacks and the runtime.
const IDLE_BYTES: u64 = 32 * MIB;
/// A write is in memory so many times while it is handled: as a message, a log entry and a write batch.
const COPIES_OF_A_REQUEST: u64 = 2;

/// The shares of a memory limit, in bytes. From [`MINIMUM_MEMORY_BYTES`] on they add up to the limit. The row cache
/// borrows the unused part of every share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryBudget {
    /// The limit that was divided.
    pub limit: u64,
    /// The storage engine: caches, write buffers, heat tracking and tier moves.
    pub engine: u64,
    /// The Raft log: recent entries, their index and write buffers.
    pub raft_log: u64,
    /// Redis buffers and scripts, beyond their use of `requests`.
    pub redis: u64,
    /// Request bodies and the copies made of them.
    pub requests: u64,
    /// Responses to reads, until they are sent.
    pub responses: u64,
    /// Chunks and iterators of running scans.
    pub scans: u64,
    /// Snapshot data that a receiver has not confirmed.
    pub snapshots: u64,
    /// Code, stacks, connections, compactions and the allocator's free lists.
    pub overhead: u64,
}

impl MemoryBudget {
    /// The budget of a node in a cluster with shards.
    #[must_use]
    pub fn replicated(limit: u64) -> Self {
        let sixteenth = (limit / 16).clamp(4 * MIB, 192 * MIB);
        Self::divide(limit, sixteenth, sixteenth, (limit / 32).clamp(2 * MIB, 128 * MIB))
    }

    /// The budget of a standalone node, which has no Raft log and sends no snapshots.
    #[must_use]
    pub fn standalone(limit: u64) -> Self {
        Self::divide(limit, 0, 0, 0)
    }

    /// Every share but the engine's and the overhead has a size beyond which it is of no use.
    fn divide(limit: u64, raft_log: u64, redis: u64, snapshots: u64) -> Self {
        let bodies = (limit / 16).clamp(8 * MIB, 256 * MIB);
        let (requests, responses) = (bodies * COPIES_OF_A_REQUEST, bodies);
        let scans = (limit / 32).clamp(4 * MIB, 64 * MIB);
        let overhead = IDLE_BYTES + limit / 8;
        let others = raft_log + redis + snapshots + requests + responses + scans + overhead;
        let engine = limit.saturating_sub(others).max(limit / 4);
        Self { limit, engine, raft_log, redis, requests, responses, scans, snapshots, overhead }
    }

    /// The bytes that request bodies may hold together, without their copies.
    #[must_use]
    pub const fn request_body_bytes(&self) -> u64 {
        self.requests / COPIES_OF_A_REQUEST
    }

    /// The client connections that fit into the overhead.
    #[must_use]
    pub const fn connections(&self) -> u64 {
        self.overhead / BYTES_PER_CONNECTION
    }

    /// Each share with its name.
    #[must_use]
    pub const fn parts(&self) -> [(&'static str, u64); 8] {
        [
            ("engine", self.engine),
            ("raft_log", self.raft_log),
            ("redis", self.redis),
            ("requests", self.requests),
            ("responses", self.responses),
            ("scans", self.scans),
            ("snapshots", self.snapshots),
            ("overhead", self.overhead),
        ]
    }
}

/// Says why a limit is too small and names the minimum; `None` for a limit that is enough.
#[must_use]
pub fn memory_shortfall(limit: u64) -> Option<String> {
    (limit < MINIMUM_MEMORY_BYTES).then(|| {
        format!(
            "the memory limit of {}Mi is below the minimum of {minimum}Mi, so a node can run out of memory under load; \
             raise it to at least {minimum}Mi",
            limit / MIB,
            minimum = MINIMUM_MEMORY_BYTES / MIB,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> impl Iterator<Item = u64> {
        (0..2000).map(|step| MINIMUM_MEMORY_BYTES + step * step * 65_537)
    }

    #[test]
    fn from_the_minimum_on_the_shares_add_up_to_the_limit_and_the_engine_has_the_largest() {
        for budget in limits().flat_map(|limit| [MemoryBudget::replicated(limit), MemoryBudget::standalone(limit)]) {
            assert_eq!(budget.parts().iter().map(|(_, bytes)| bytes).sum::<u64>(), budget.limit, "{budget:?}");
            assert!(budget.parts().iter().all(|(_, bytes)| *bytes <= budget.engine), "{budget:?}");
        }
    }

    #[test]
    fn a_larger_limit_never_gives_the_engine_less() {
        let engines: Vec<u64> = limits().map(|limit| MemoryBudget::replicated(limit).engine).collect();
        assert!(engines.is_sorted());
    }

    #[test]
    fn a_limit_below_the_minimum_leaves_every_part_something_and_is_reported() {
        let budget = MemoryBudget::replicated(64 * MIB);
        assert!(budget.parts().iter().all(|(_, bytes)| *bytes >= 2 * MIB), "{budget:?}");
        let said = memory_shortfall(64 * MIB).unwrap();
        assert!(said.contains("of 64Mi is below the minimum of 256Mi"), "{said}");
        assert_eq!(memory_shortfall(MINIMUM_MEMORY_BYTES), None);
    }
}
