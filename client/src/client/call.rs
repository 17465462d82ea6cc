//! One call: routed, sent with a deadline, and sent again as the retry tables say.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use thermocline_proto::v1;
use tonic::{Response, Status};

use super::{
    Client, KvClient, Routing,
    shards::{Sending, ShardRouting},
    span::KeySpan,
};
use crate::{Error, KeyRange, connection::KvLine, retry::CallKind};

impl Client {
    /// Reads of the owner of keys. `send` is called once for each sending, with the time that it has.
    pub(super) async fn call<T, Send, Answer>(
        &self,
        operation: &'static str,
        span: &KeySpan,
        send: Send,
    ) -> Result<T, Error>
    where
        Send: Fn(KvClient, v1::RequestHeader, Duration) -> Answer,
        Answer: Future<Output = Result<Response<T>, Status>>,
    {
        match &self.shared.routing {
            Routing::Alone(ids) => self.call_node(ids, operation, CallKind::Read, send).await,
            Routing::Shards(shards) => {
                let send = |line: Arc<KvLine>, header, within| send(line.kv(), header, within);
                shards.call(self.begin_read(shards, operation, &span.low), span, send).await.map(Response::into_inner)
            }
        }
    }

    /// Starts a read of a key's shard, at a nearby replica if the consistency allows it.
    pub(super) fn begin_read(&self, shards: &Arc<ShardRouting>, operation: &'static str, key: &Bytes) -> Sending {
        let near = self.consistency.prefers_near();
        if near {
            shards.refresh(key);
        }
        shards.begin(operation, CallKind::Read, self.timeout, near)
    }

    /// The current range of a key's shard, or all keys on a standalone node. A batch within it needs no two-phase commit.
    ///
    /// # Errors
    /// [`Error::Unrouted`] where no node says which shard it is.
    pub async fn owned_with(&self, key: &[u8]) -> Result<KeyRange, Error> {
        match &self.shared.routing {
            Routing::Alone(_) => Ok(KeyRange::all()),
            Routing::Shards(shards) => Ok(shards.route(key, self.timeout).await?.range.clone()),
        }
    }

    /// The data plane of the node that stands alone.
    pub(super) fn kv(&self) -> KvClient {
        self.shared.connections[0].kv.kv()
    }

    /// The name of the node that stands alone.
    pub(super) fn node_name(&self) -> String {
        self.shared.nodes[0].name.clone()
    }

    /// Who is believed to own a key, for messages.
    pub(super) fn owner_name(&self, key: &Bytes) -> String {
        match &self.shared.routing {
            Routing::Alone(_) => self.node_name(),
            Routing::Shards(shards) => shards.leader_name(key),
        }
    }
}

pub(super) fn with_deadline<T>(message: T, remaining: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(remaining);
    request
}
