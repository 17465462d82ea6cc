//! Connects the Redis front end to the node: `storage` and `changes` to its records, `peers` and `service` to the other nodes' front ends.

mod changes;
mod key_counts;
mod members;
mod peers;
mod service;
mod storage;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use thermocline_changes::Watches;
use thermocline_cluster::Cluster;
use thermocline_proto::v1::key_eviction::Policy;
use thermocline_redis::{Frontend, Host, HostStatus, HostUsage, Member, SlowLog};
use thermocline_system::{ProcessTotals, Roots};
use tokio::sync::OnceCell;

use self::peers::OtherNodes;
pub(crate) use self::service::PeersService;
use self::storage::ClusterStorage;
use crate::config::Announcement;
use crate::facade::Facade;
use crate::memory;
use crate::service::kv::ShardPlane;

/// The listener's label in the metrics.
pub(crate) const LISTENER: &str = "redis";
/// Leaves room for a largest value in a request, a reply and a subscriber's queue.
const MIN_BUFFER_BYTES: u64 = 32 << 20;

/// The Redis listener of a node.
pub(crate) struct Listening {
    pub(crate) address: SocketAddr,
    pub(crate) max_clients: u64,
    pub(crate) announcement: Arc<Announcement>,
}

pub(crate) fn frontend(
    facade: &Arc<Facade>,
    cluster: Arc<Cluster>,
    plane: &ShardPlane,
    watches: Watches,
    listening: Listening,
    seed: u64,
) -> Arc<Frontend> {
    let memory_limit = facade.load.borrow().memory_limit_bytes;
    let buffers = memory::divide(memory_limit, true).requests.max(MIN_BUFFER_BYTES);
    let storage = Arc::new(ClusterStorage { store: Arc::clone(&plane.store), chains: plane.chains.clone(), watches });
    let peers = Arc::new(OtherNodes::new(Arc::clone(&cluster)));
    let (started_ms, ip) = (cluster.clock.time().estimate_ms(), OnceCell::new());
    let host = Arc::new(ThisNode { facade: Arc::clone(facade), cluster, listening, started_ms, ip });
    let frontend = Frontend::new(storage, peers, host, buffers as usize, seed);
    facade.metrics.resources.redis.watch(&frontend);
    frontend
}

struct ThisNode {
    facade: Arc<Facade>,
    cluster: Arc<Cluster>,
    listening: Listening,
    started_ms: u64,
    ip: OnceCell<IpAddr>,
}

impl Host for ThisNode {
    fn now_ms(&self) -> u64 {
        self.cluster.clock.time().estimate_ms()
    }

    fn status(&self) -> HostStatus {
        let load = self.facade.load.borrow();
        HostStatus {
            name: self.facade.node.clone(),
            version: crate::VERSION,
            port: self.listening.address.port(),
            max_clients: self.listening.max_clients,
            memory_bytes: load.memory_bytes,
            memory_limit_bytes: load.memory_limit_bytes,
        }
    }

    fn observe(&self, kind: &'static str, commands: usize, took: Duration) {
        self.facade.metrics.resources.redis.observe(kind, commands, took);
    }

    fn eviction_policy(&self) -> &'static str {
        match self.cluster.book.prefixes.load().eviction().policy() {
            Policy::None => "noeviction",
            Policy::AllKeys => "allkeys-lfu",
            Policy::WithTtl => "volatile-lfu",
        }
    }

    fn slow_log(&self) -> Option<&dyn SlowLog> {
        Some(&*self.facade.metrics.slow_log)
    }

    fn cluster_name(&self) -> Option<&str> {
        Some(&self.listening.announcement.cluster)
    }

    fn member(&self) -> BoxFuture<'_, Option<Member>> {
        Box::pin(async {
            let Listening { address, announcement, .. } = &self.listening;
            let Announcement { host: None, advertised: name, .. } = &**announcement else { return None };
            let lookup = || async move { members::own_ip(*address, name.as_deref()).await.ok_or(()) };
            let ip = self.ip.get_or_try_init(lookup).await.ok()?.to_string();
            let (name, port, started_ms) = (name.clone(), address.port(), self.started_ms);
            Some(Member { ip, name, port, started_ms, has_handshake: false })
        })
    }

    /// The node's number is random. Ids stay below 2^53, which JavaScript holds exactly.
    fn client_id_base(&self) -> u64 {
        (self.cluster.book.me().0 % (1 << 20)) << 32
    }

    fn usage(&self) -> HostUsage {
        let ProcessTotals { user_time, system_time, peak_memory_bytes, machine_memory_bytes, .. } =
            ProcessTotals::read(&Roots::default().proc);
        let rejected_connections = self.facade.metrics.resources.listener(LISTENER).refused.get();
        HostUsage { user_time, system_time, peak_memory_bytes, machine_memory_bytes, rejected_connections }
    }
}
