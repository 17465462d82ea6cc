//! Sends predicted keys to the nodes that lead their shards.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_proto::replica::v1 as wire;

use super::Dispatcher;
use crate::environment::Feature;
use crate::{Call, Context};

/// The prefetch calls that a node has in flight. Further ones are dropped.
pub(super) const MAX_CALLS: usize = 256;

impl Dispatcher {
    /// Has the keys' leaders prefetch them. It neither waits nor retries.
    pub fn prefetch(&self, keys: impl IntoIterator<Item = Bytes>) {
        let mut by_leader = BTreeMap::<_, Vec<Bytes>>::new();
        for key in keys {
            if let Some(leader) = self.router.leader_of(&key) {
                by_leader.entry(leader).or_default().push(key);
            }
        }
        for (leader, keys) in by_leader {
            if leader == self.router.topology().me() {
                self.replicas.prefetch(&keys);
            } else if self.node.require(Feature::RequestCore).is_ok()
                && let Ok(permit) = Arc::clone(&self.prefetch_calls).try_acquire_owned()
            {
                let (router, call) = (Arc::clone(&self.router), Call::Prefetch(wire::PrefetchKeys { keys }));
                tokio::spawn(async move {
                    if let Err(error) = router.try_read(&Context::unrouted(), leader, &call).await {
                        tracing::debug!(%error, "a prefetch call failed");
                    }
                    drop(permit);
                });
            }
        }
    }
}
