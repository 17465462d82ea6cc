//! Starts an export on the leader of its first shard: from a snapshot here, or relayed from another node.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryFutureExt, stream};
use thermocline_engine::KeyRange;
use thermocline_kv::range::TypedPages;
use thermocline_kv::{Access, Attempts, Context, ErrorKind, KvError, Permit, Served};
use thermocline_proto::v1::transfer_client::TransferClient;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::NodeId;
use thermocline_shard::host::Consistency;
use tokio::time::{Duration, Instant};
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::ShardPlane;
use super::streams::Lease;
use crate::service::Rejection;
use crate::service::kv::transfer::export::{Exporter, Responses};
use crate::service::limits::MAX_MESSAGE_BYTES;

/// For finding the leader and taking its snapshot, in a call without a deadline.
const START_TIMEOUT: Duration = Duration::from_secs(30);

enum Started {
    Local(Box<TypedPages>),
    Relayed(Box<Streaming<v1::ExportResponse>>, Lease),
}

impl ShardPlane {
    /// `keys` is the range of the request.
    pub(in crate::service::kv) async fn export(
        &self,
        exporter: Exporter,
        request: v1::ExportRequest,
        keys: KeyRange,
        deadline: Option<Instant>,
    ) -> Result<Responses, Status> {
        let v1::RequestHeader { forwarded, zone, .. } = request.header.unwrap_or_default();
        let deadline = deadline.unwrap_or_else(|| Instant::now() + START_TIMEOUT);
        let context = Context { is_forwarded: forwarded, zone, deadline: Some(deadline), ..Context::default() };
        if keys.start() > FIRST_OWN_KEY {
            return Err(Rejection::OwnKey { field: "start".to_owned() }.into());
        }
        let mut keys = keys.until_key(FIRST_OWN_KEY);
        if keys.end() == Some(keys.start()) {
            let last = v1::ExportResponse { records: Vec::new(), next_key: Some(next_key(&keys)) };
            return Ok(stream::iter([Ok(last)]).boxed());
        }
        loop {
            let error = match self.start_export(&context, &keys, request.omit_elements, deadline).await {
                Ok(Started::Local(pages)) => {
                    let (cluster, end) = (Arc::clone(&self.cluster), next_key(&keys));
                    let failed = move |status| cluster.resumable(keys.start(), status);
                    return Ok(exporter.stream(*pages, self.store.archived().clone(), end, failed));
                }
                Ok(Started::Relayed(responses, lease)) => return Ok(exporter.relay(*responses, lease)),
                Err(error) => error,
            };
            let Some(route) = error.first_of_several(&keys) else { return Err(error.into()) };
            keys = keys.until_key(&route.end);
        }
    }

    async fn start_export(
        &self,
        context: &Context,
        keys: &KeyRange,
        omit_elements: bool,
        deadline: Instant,
    ) -> Result<Started, KvError> {
        let mut attempts = Attempts::new(self.router(), context, keys, Access::Read);
        loop {
            let started = match self.export_permit(context, keys).await {
                Ok(Served::Here(permit)) => self.snapshot(&attempts, &permit, omit_elements),
                Ok(Served::Elsewhere(leader)) => {
                    Box::pin(self.open_export(&mut attempts, leader, omit_elements, deadline)).await
                }
                Err(error) => Err(error),
            };
            match started {
                Err(error) => attempts.retry(error).await?,
                started => return started,
            }
        }
    }

    /// An export cannot start over when it meets a record or a field that has just expired, so it logs the time first.
    async fn export_permit(&self, context: &Context, keys: &KeyRange) -> Result<Served<Permit>, KvError> {
        let dispatcher = self.store.dispatcher();
        let served = dispatcher.scan_permit(context, keys, Consistency::Leader).await?;
        let Served::Here(permit) = &served else { return Ok(served) };
        let filter = self.replicas().filter(permit);
        // The ledger's last expiry does not cover hash fields. A shard without a clock has had no TTL of either kind.
        if filter.clock_ms == 0 || !filter.is_lagging() {
            return Ok(served);
        }
        dispatcher.log_time(keys.start()).await?;
        dispatcher.scan_permit(context, keys, Consistency::Leader).await
    }

    fn snapshot(&self, attempts: &Attempts<'_>, permit: &Permit, omit_elements: bool) -> Result<Started, KvError> {
        let (keys, start) = (attempts.keys, attempts.keys.start());
        let clock_ms = self.replicas().filter(permit).clock_ms;
        let pages = self.store.ranges().typed(keys.clone(), clock_ms, omit_elements, || {
            self.replicas().confirm(permit, start)?;
            // The confirmation does not cover a part that has split off.
            let shard = permit.resident.descriptor().map(|descriptor| descriptor.range);
            shard.filter(|shard| shard.covers(keys)).ok_or_else(|| self.router().changed(start))
        })?;
        self.replicas().count_read(attempts.context, permit, [start]);
        Ok(Started::Local(Box::new(pages)))
    }

    async fn open_export(
        &self,
        attempts: &mut Attempts<'_>,
        leader: Option<NodeId>,
        omit_elements: bool,
        deadline: Instant,
    ) -> Result<Started, KvError> {
        let keys = attempts.keys;
        let node = attempts.next_node(leader).await?;
        let unknown = || ErrorKind::Unavailable.error(format!("the address of {node} is unknown")).without_effect();
        let lease = self.scan_connections.lease(&self.cluster, node).ok_or_else(unknown)?;
        let request = v1::ExportRequest {
            header: Some(attempts.context.forwarded_header(&self.cluster.zone_bytes)),
            start: Bytes::copy_from_slice(keys.start()),
            end: Bytes::copy_from_slice(keys.end().unwrap_or_default()),
            omit_elements,
        };
        let mut client = TransferClient::new(Channel::clone(&lease)).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let response = attempts.response_of(node, deadline, client.export(request).err_into()).await?;
        Ok(Started::Relayed(Box::new(response.into_inner()), lease))
    }
}

/// The `next_key` after all of `keys`.
fn next_key(keys: &KeyRange) -> Bytes {
    Bytes::copy_from_slice(keys.end().filter(|end| *end < FIRST_OWN_KEY).unwrap_or_default())
}
