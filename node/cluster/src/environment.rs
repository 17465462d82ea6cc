//! The cluster as the request core sees it.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use arc_swap::ArcSwap;
use futures::TryFutureExt;
use futures::future::BoxFuture;
use thermocline_engine::{Engine, chain};
use thermocline_kv::environment::{self, Node, Topology};
use thermocline_kv::prefixes::PrefixMap;
use thermocline_kv::restore_fence::RestoreFence;
use thermocline_kv::{Context, ErrorKind, KvError, Result};
use thermocline_proto::v1::ShardRoute;
use thermocline_shard::clock::Time;
use thermocline_shard::evaluation::RecordReader;
use thermocline_shard::fitness::Cause;
use thermocline_shard::host::Resident;
use thermocline_shard::{NodeId, ShardId};

use crate::cluster::Cluster;
use crate::membership::Feature;

impl Topology for Cluster {
    fn me(&self) -> NodeId {
        self.host.node()
    }

    fn may_be_fenced(&self) -> bool {
        self.pause.has_expired()
    }

    fn resident(&self, key: &[u8]) -> Option<Arc<Resident<Engine>>> {
        self.host.owner(key)
    }

    fn resident_of(&self, shard: ShardId) -> Option<Arc<Resident<Engine>>> {
        self.host.of_shard(shard)
    }

    fn residents(&self) -> Vec<Arc<Resident<Engine>>> {
        self.host.all()
    }

    fn local_route(&self, key: &[u8]) -> Option<ShardRoute> {
        self.router.here(key)
    }

    fn cached_route(&self, key: &[u8]) -> Option<ShardRoute> {
        self.router.remembered(key)
    }

    fn route<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<ShardRoute>> {
        Box::pin(self.router.owner(key).map_err(|error| ErrorKind::Unavailable.error(chain(&error)).with_source(error)))
    }

    fn indexed_route<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Option<ShardRoute>> {
        Box::pin(self.router.indexed(key))
    }

    fn forget_route(&self, key: &[u8]) {
        self.router.forget(key);
    }
}

/// This node as a member of its cluster.
pub struct LocalNode {
    cluster: Arc<Cluster>,
    incarnation: u64,
    memory_limit: u64,
    /// A bit for each feature that is known to be enabled. None is ever disabled, so requests need not lock the book.
    enabled: AtomicU32,
}

impl LocalNode {
    /// Starts a new incarnation of the node.
    pub fn new(cluster: Arc<Cluster>, memory_limit: u64) -> Self {
        Self {
            incarnation: RandomState::new().hash_one(cluster.host.node().0),
            cluster,
            memory_limit,
            enabled: AtomicU32::new(0),
        }
    }
}

impl Node for LocalNode {
    fn incarnation(&self) -> u64 {
        self.incarnation
    }

    fn new_session_id(&self) -> u64 {
        RandomState::new().hash_one(self.incarnation)
    }

    fn memory_limit(&self) -> u64 {
        self.memory_limit
    }

    fn require(&self, feature: environment::Feature) -> Result<()> {
        let bit = 1_u32 << (feature as u32);
        if self.enabled.load(Ordering::Acquire) & bit != 0 {
            return Ok(());
        }
        let feature = match feature {
            environment::Feature::Operations => Feature::Operations,
            environment::Feature::RequestCore => Feature::RequestCore,
            environment::Feature::RedisProgramsV2 => Feature::RedisProgramsV2,
            environment::Feature::RedisProgramsV3 => Feature::RedisProgramsV3,
            environment::Feature::NodeSessions => Feature::NodeSessions,
        };
        self.cluster.book.require(feature).map_err(|error| ErrorKind::Precondition.error(error.to_string()))?;
        self.enabled.fetch_or(bit, Ordering::Release);
        Ok(())
    }

    fn evaluate_with(&self, reader: Arc<dyn RecordReader>) {
        self.cluster.host.evaluate_with(reader);
    }

    fn prefixes(&self) -> &ArcSwap<PrefixMap> {
        &self.cluster.book.prefixes
    }

    fn restore_fence(&self) -> &RestoreFence {
        &self.cluster.book.restore_fence
    }

    fn time(&self) -> Time {
        self.cluster.clock.time()
    }

    fn has_time(&self) -> bool {
        self.cluster.clock.has_time()
    }

    fn await_time(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.cluster.clock.await_time())
    }

    fn full_device(&self) -> Option<String> {
        self.cluster.host.fitness().reason(Cause::DiskFull)
    }

    fn fail_over(&self, resident: &Resident<Engine>, cause: &KvError) -> bool {
        self.cluster.fails_over(resident, cause)
    }

    fn count_spilled_read(&self, shard: ShardId) {
        self.cluster.figures.count_spilled_read(shard);
    }

    fn count(&self, shard: ShardId, writes: bool, context: &Context, keys: &mut dyn Iterator<Item = &[u8]>) {
        self.cluster.figures.count_request(shard, writes, keys, context.client_zone(&self.cluster.zone_bytes));
    }
}
