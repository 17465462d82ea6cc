//! What the request core needs from the node that runs it.

use std::sync::Arc;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use thermocline_engine::Engine;
use thermocline_proto::v1::ShardRoute;
use thermocline_shard::clock::Time;
use thermocline_shard::evaluation::RecordReader;
use thermocline_shard::host::Resident;
use thermocline_shard::operation::Outcome;
use thermocline_shard::{NodeId, ShardId};
use tokio::time::Instant;

use crate::prefixes::PrefixMap;
use crate::restore_fence::RestoreFence;
use crate::{Call, Context, KvError, Result};

/// Where shards are.
pub trait Topology: Send + Sync {
    /// This node.
    fn me(&self) -> NodeId;

    /// Whether the cluster may have been recovered without this node, which must then serve nothing.
    fn may_be_fenced(&self) -> bool {
        false
    }

    /// The local replica whose range has a key.
    fn resident(&self, key: &[u8]) -> Option<Arc<Resident<Engine>>>;

    /// The local replica of a shard. Slower than [`resident`](Self::resident).
    fn resident_of(&self, shard: ShardId) -> Option<Arc<Resident<Engine>>>;

    fn residents(&self) -> Vec<Arc<Resident<Engine>>>;

    /// A key's route according to its local replica.
    fn local_route(&self, key: &[u8]) -> Option<ShardRoute>;

    /// A key's route in the cache of the shard index.
    fn cached_route(&self, key: &[u8]) -> Option<ShardRoute>;

    /// A key's route from its local replica, the cache or the meta shard.
    fn route<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<ShardRoute>>;

    /// A key's route in the shard index, whatever a local replica says. `None` if the meta shard does not respond soon.
    fn indexed_route<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Option<ShardRoute>>;

    /// Drops a key's route from the cache.
    fn forget_route(&self, key: &[u8]);
}

/// The connections to the other nodes.
pub trait Peers: Send + Sync {
    /// Has a node serve a call on its own replicas. The node gives up at `deadline`.
    fn call<'a>(
        &'a self,
        node: NodeId,
        context: &'a Context,
        call: &'a Call,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Outcome>>;

    /// Whether a node answers a request that needs neither storage nor a quorum.
    fn ping(&self, node: NodeId) -> BoxFuture<'_, bool>;
}

/// A behavior that all nodes must support before any uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    Operations,
    RequestCore,
    RedisProgramsV2,
    RedisProgramsV3,
    NodeSessions,
}

/// The state of this node.
pub trait Node: Send + Sync {
    /// A random number that identifies this run of the process.
    fn incarnation(&self) -> u64;

    /// A number that no other session of any node has had.
    fn new_session_id(&self) -> u64;

    /// The memory at which the system kills the process.
    fn memory_limit(&self) -> u64;

    /// Fails unless the cluster has enabled a feature.
    fn require(&self, feature: Feature) -> Result<()>;

    /// Has this node's leaders evaluate their writes through `reader` from now on.
    fn evaluate_with(&self, reader: Arc<dyn RecordReader>);

    fn restore_fence(&self) -> &RestoreFence;

    fn prefixes(&self) -> &ArcSwap<PrefixMap>;

    /// The trusted time.
    fn time(&self) -> Time;

    /// Whether the clock has been compared with a peer's.
    fn has_time(&self) -> bool;

    /// Waits briefly until [`has_time`](Self::has_time).
    fn await_time(&self) -> BoxFuture<'_, ()>;

    /// Says which device is under its reserve, if one is.
    fn full_device(&self) -> Option<String>;

    /// Reports that a replica could not read its data. Returns whether an intact one can take over.
    fn fail_over(&self, resident: &Resident<Engine>, cause: &KvError) -> bool;

    /// Counts a record that another replica has read for this leader.
    fn count_spilled_read(&self, shard: ShardId);

    /// Adds a request to a shard's load statistics.
    fn count(&self, shard: ShardId, writes: bool, context: &Context, keys: &mut dyn Iterator<Item = &[u8]>);
}
