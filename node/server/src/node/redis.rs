//! Starts the Redis listener.

use std::net::Ipv4Addr;
use std::sync::Arc;

use thermocline_changes::Watches;
use thermocline_kv::{cold, delay};
use thermocline_redis::Frontend;
use thermocline_shard::waits;
use tokio::net::TcpListener;

use super::descriptors::ConnectionLimits;
use super::{Node, connections, seed};
use crate::redis::{self, Listening};
use crate::service::kv::ShardPlane;

impl Node {
    /// The listener takes half of the client connections from `limits`.
    pub(super) fn serve_redis(
        &mut self,
        listener: TcpListener,
        plane: &ShardPlane,
        watches: Watches,
        limits: &mut ConnectionLimits,
    ) -> Option<Arc<Frontend>> {
        let (max_clients, announcement) = (limits.kv / 2, Arc::new(self.protocols.announcement.clone()));
        let address = listener.local_addr().unwrap_or_else(|_| (Ipv4Addr::UNSPECIFIED, 0).into());
        let listening = Listening { address, max_clients, announcement: Arc::clone(&announcement) };
        let frontend =
            redis::frontend(&self.facade, self.facade.cluster.clone()?, plane, watches, listening, seed("redis"));
        limits.kv -= max_clients;
        let acceptor = self.acceptor(redis::LISTENER, max_clients, &self.accepting);
        let (served, security) = (Arc::clone(&frontend), self.security.clone());
        self.listen(acceptor, listener, move |connection| {
            let (frontend, announcement) = (Arc::clone(&served), Arc::clone(&announcement));
            let serving = connections::redis::serve(frontend, security.clone(), announcement, connection);
            cold::scope(delay::scope(waits::scope(serving)))
        });
        Some(frontend)
    }
}
