//! What forwarding has shown about other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::RwLock;
use thermocline_shard::NodeId;
use tokio::time::Instant;

/// A node that failed to respond is tried last for this long.
const SUSPECT_TIME: Duration = Duration::from_secs(2);
/// Shards whose last server is remembered, at most.
const MAX_SHARDS: usize = 10_000;

#[derive(Default)]
pub(super) struct PeerHealth {
    failures: ArcSwap<BTreeMap<NodeId, Instant>>,
    /// By shard. The shard index does not follow leader changes.
    servers: RwLock<BTreeMap<u64, NodeId>>,
}

impl PeerHealth {
    pub(super) fn suspect(&self, node: NodeId) {
        self.failures.rcu(|failures| {
            let mut failures = BTreeMap::clone(failures);
            failures.insert(node, Instant::now());
            failures
        });
    }

    pub(super) fn is_suspect(&self, node: NodeId) -> bool {
        self.failures.load().get(&node).is_some_and(|failed| failed.elapsed() < SUSPECT_TIME)
    }

    pub(super) fn served(&self, shard: u64, node: NodeId) {
        if self.last_server(shard) == Some(node) {
            return;
        }
        let mut servers = self.servers.write();
        if servers.len() >= MAX_SHARDS && !servers.contains_key(&shard) {
            servers.clear();
        }
        servers.insert(shard, node);
    }

    /// The node that last served a forwarded request for a shard.
    pub(super) fn last_server(&self, shard: u64) -> Option<NodeId> {
        self.servers.read().get(&shard).copied()
    }
}
