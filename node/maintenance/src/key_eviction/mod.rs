//! Key eviction: a nearly full node deletes its coldest keys, if the cluster's policy allows that (ADR 0060). It has nothing to do
//! with the engine's evictions, which move records to a slower tier.
//!
//! Each node looks after its own space, whether it leads or follows:
//!
//! - `evictor` chooses keys by their `ranking`, has their shards' leaders delete them, and compacts the space away.
//! - `pacing` slows this node's leaders to the room of their shards' nodes, and shares the read counts with those nodes.
//! - `budget` has the levels at which both act.

mod budget;
mod evictor;
mod pacing;
mod ranking;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, join};
use parking_lot::Mutex;
use prometheus::IntCounter;
use thermocline_cluster::Cluster;
use thermocline_engine::{Engine, KeyRange};
use thermocline_kv::Store;
use thermocline_redis::Frontend;
use thermocline_shard::host::Resident;
use thermocline_shard::{NodeId, Role, ShardId};
use tokio::task::JoinError;
use tokio::time::Instant;

use self::evictor::Evictor;
use self::ranking::Ages;

/// Runs key eviction on this node, and takes the reports of its peers. Cheap to clone.
#[derive(Clone)]
pub struct KeyEviction {
    cluster: Arc<Cluster>,
    store: Arc<Store>,
    redis: Option<Arc<Frontend>>,
    evicted_keys: IntCounter,
    state: Arc<Mutex<State>>,
}

/// What the evictor and the pacing tell each other.
#[derive(Default)]
struct State {
    ages: Ages,
    /// The last room that each peer has reported, and when.
    rooms: BTreeMap<NodeId, (u64, Instant)>,
    /// When this node or a peer last held writes back.
    writers_waited_at: Option<Instant>,
    /// Whether too few keys may be evicted to make room.
    is_exhausted: bool,
    /// See [`budget::Credit::floor`].
    floor: u64,
}

/// A data replica of users' keys on this node.
struct DataReplica {
    resident: Arc<Resident<Engine>>,
    range: KeyRange,
}

impl KeyEviction {
    pub fn new(
        cluster: Arc<Cluster>,
        store: Arc<Store>,
        redis: Option<Arc<Frontend>>,
        evicted_keys: IntCounter,
    ) -> Self {
        Self { cluster, store, redis, evicted_keys, state: Arc::default() }
    }

    /// Runs until the future is dropped.
    #[inline(never)]
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            join(Box::pin(pacing::run(&self)), Box::pin(Evictor::new(&self).run())).await;
        })
    }

    /// Whether the policy is on, and every node knows the log command.
    fn is_enabled(&self) -> bool {
        self.cluster.book.prefixes.load().has_eviction() && self.store.runs_v3_programs()
    }

    /// Whether keys may be deleted now. A restore that does not fit must fail, and not displace what it has just restored.
    fn is_active(&self) -> bool {
        self.is_enabled()
            && !self.cluster.book.prefixes.load().eviction().deferred
            && self.cluster.book.restores().is_none_or(|unfinished| unfinished.restores.is_empty())
    }

    fn engine(&self) -> &Engine {
        self.cluster.host.store()
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let engine = self.engine().clone();
        tokio::task::spawn_blocking(move || work(&engine)).await
    }

    /// In key order, and without those that wait for a snapshot.
    fn data_replicas(&self) -> Vec<DataReplica> {
        let installed = |resident: Arc<Resident<Engine>>| {
            let has_data = resident.replica().role() == Role::Data && !resident.view().awaits_snapshot;
            let range = resident.descriptor().filter(|_| has_data && resident.shard() != ShardId::META)?.range;
            Some(DataReplica { resident, range })
        };
        let mut replicas: Vec<_> = self.cluster.host.all().into_iter().filter_map(installed).collect();
        replicas.sort_by(|left, right| left.range.start().cmp(right.range.start()));
        replicas
    }
}
