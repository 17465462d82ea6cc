//! What a request says about itself, apart from its keys and values.

use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::replica::v1::AttemptId;
use thermocline_proto::v1;
use thermocline_shard::{Epoch, ShardId};
use tokio::time::Instant;

/// The deadline of a call whose client sets none, with its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

tokio::task_local! {
    static BYPASS: ();
}

/// Lets the [`Store`](crate::Store) calls of `work` pass the restore fence, unless they are transactions across shards.
pub async fn bypass<T>(work: impl Future<Output = T>) -> T {
    BYPASS.scope((), work).await
}

/// The features that a request depends on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Api {
    /// Plain keys and values, which every released node serves. Its clients back off after an overload error.
    Kv,
    /// Records with types and expiry times.
    #[default]
    Records,
}

/// The routing and the deadline of a request.
///
/// A *routed* request names its shard, or comes from another node. It gets one attempt, and its sender handles refusals. This node
/// routes and retries an *unrouted* one.
#[derive(Debug, Clone, Default)]
pub struct Context {
    pub api: Api,
    /// The shard that the client expects to own the keys.
    pub shard: Option<(ShardId, Epoch)>,
    /// A forwarded request is not forwarded again, so there are no loops.
    pub is_forwarded: bool,
    /// The id under which the client's node can ask for the outcome of this write.
    pub attempt: Option<AttemptId>,
    /// Allows the keys of the meta shard.
    pub own_keys: bool,
    /// See [`bypass`].
    pub bypasses_restore_fence: bool,
    /// The zone that the request declares. See [`client_zone`](Self::client_zone).
    pub zone: Bytes,
    pub deadline: Option<Instant>,
}

impl Context {
    /// An unrouted request with the default deadline.
    pub fn unrouted() -> Self {
        Self {
            deadline: Some(Instant::now() + CALL_TIMEOUT),
            bypasses_restore_fence: BYPASS.try_with(|()| ()).is_ok(),
            ..Self::default()
        }
    }

    /// A request of the `Kv` service.
    pub fn of_header(header: v1::RequestHeader, deadline: Option<Instant>) -> Self {
        let v1::RequestHeader { shard, epoch, forwarded, own_keys, zone, .. } = header;
        // Shard 0 is the meta shard, which no request names.
        let shard = (shard != 0).then_some((ShardId(shard), Epoch(epoch)));
        Self { api: Api::Kv, shard, is_forwarded: forwarded, own_keys, zone, deadline, ..Self::default() }
    }

    pub const fn is_unrouted(&self) -> bool {
        self.shard.is_none() && !self.is_forwarded && !self.own_keys
    }

    /// The client's zone, for the shard's load statistics. By default it is that of the node which the client connected to. A
    /// client that routes connects to every leader, so its zone has no default.
    pub const fn client_zone<'a>(&'a self, node_zone: &'a Bytes) -> &'a Bytes {
        if self.zone.is_empty() && self.is_unrouted() { node_zone } else { &self.zone }
    }

    /// The header for the node that the request is forwarded to.
    pub fn forwarded_header(&self, node_zone: &Bytes) -> v1::RequestHeader {
        let (shard, epoch) = self.shard.map_or((0, 0), |(shard, epoch)| (shard.0, epoch.0));
        let (own_keys, zone) = (self.own_keys, self.client_zone(node_zone).clone());
        v1::RequestHeader { shard, epoch, forwarded: true, own_keys, zone, ..v1::RequestHeader::default() }
    }

    /// The end of a timeout that starts now, or the deadline if that comes first.
    pub(crate) fn deadline_within(&self, timeout: Duration) -> Instant {
        let end = Instant::now() + timeout;
        self.deadline.map_or(end, |deadline| deadline.min(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_without_a_zone_gets_that_of_the_node_that_routes_it() {
        let zone_at_leader = |context: Context| {
            let forwarded = Context::of_header(context.forwarded_header(&Bytes::from("entry")), None);
            forwarded.client_zone(&Bytes::from("leader")).to_vec()
        };
        assert_eq!(zone_at_leader(Context::default()), b"entry");
        assert_eq!(zone_at_leader(Context { zone: "own".into(), ..Context::default() }), b"own");
        assert!(zone_at_leader(Context { shard: Some((ShardId(1), Epoch(1))), ..Context::default() }).is_empty());
    }
}
