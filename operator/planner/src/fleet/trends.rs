//! What the controller learns by watching a cluster over time.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Moment, NodeId, ReplicaId, ShardId};

/// Planner inputs that no single status report shows. Internal to the controller.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Trends {
    /// Nodes that are much slower than their peers, or keep restarting.
    pub impaired: BTreeSet<NodeId>,
    /// Replicas that cannot serve although their nodes run, and since when that counts towards their replacement.
    pub faulty: BTreeMap<ReplicaId, Moment>,
    /// When nodes last recovered from an impairment.
    pub recoveries: BTreeMap<NodeId, Moment>,
    /// Shards whose former leader has recovered, with that node.
    pub returning_leaders: BTreeMap<ShardId, NodeId>,
    /// Both halves of recent splits.
    pub new_shards: BTreeSet<ShardId>,
    /// The bytes per second that clients add to each growing node.
    pub growth: BTreeMap<NodeId, f64>,
    /// Nodes in a short burst of writes.
    pub write_bursts: BTreeSet<NodeId>,
    /// Shards whose leader keeps spilling reads to other replicas.
    pub surges: BTreeSet<ShardId>,
    /// Split keys that separate keys which belong together, with the share of the shard's requests that need both sides.
    pub divided_loads: BTreeMap<(ShardId, Vec<u8>), f64>,
}
