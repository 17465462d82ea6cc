//! Whether this node is cut off from its cluster, and so should get no traffic.
//!
//! A node cannot tell a partition from the failure of its peers. The controller can, and keeps the survivors of a lost quorum ready
//! for stale reads.

use parking_lot::Mutex;
use thermocline_shard::NodeId;
use tokio::time::Instant;

use crate::membership::Book;
use crate::replication::NodeHost;

#[derive(Default)]
pub struct Isolation {
    /// Set while the node is isolated.
    reason: Mutex<Option<String>>,
    outage_until: Mutex<Option<Instant>>,
}

impl Isolation {
    /// A node is isolated if it reaches neither a quorum of the meta shard nor one of any of its own shards.
    pub(crate) fn update(&self, host: &NodeHost, book: &Book) {
        let reaches = |node: NodeId| !book.links.is_unreachable(node);
        let meta = book.meta_members();
        let missing: Vec<NodeId> = meta.iter().copied().filter(|node| !reaches(*node)).collect();
        let has_shard_quorum = || {
            let mut groups = host.all().into_iter().map(|resident| resident.replica().group());
            groups.any(|group| {
                !group.members.is_empty()
                    && group.is_quorum(|voter| group.members.get(&voter).is_some_and(|member| reaches(member.node)))
            })
        };
        let is_isolated = !missing.is_empty() && missing.len() * 2 >= meta.len() && !has_shard_quorum();
        *self.reason.lock() = is_isolated.then(|| {
            let names: Vec<String> = missing.iter().filter_map(|node| Some(book.node(*node)?.name)).collect();
            format!("the node has no quorum, because it cannot reach {}; it serves only stale reads", names.join(", "))
        });
    }

    pub fn is_isolated(&self) -> bool {
        self.reason.lock().is_some()
    }

    /// Until then, the other nodes cannot serve every shard either.
    pub fn set_outage(&self, until: Instant) {
        *self.outage_until.lock() = Some(until);
    }

    /// Why clients should use another node.
    pub fn unready_reason(&self) -> Option<String> {
        let is_outage = self.outage_until.lock().is_some_and(|until| Instant::now() < until);
        if is_outage { None } else { self.reason.lock().clone() }
    }
}
