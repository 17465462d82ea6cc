//! Starts an export on the leader of its first shard: from a snapshot here, or relayed from another node.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use thermocline_engine::{Engine, KeyRange};
use thermocline_proto::v1::transfer_client::TransferClient;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::NodeId;
use thermocline_shard::host::{Consistency, Reading, Resident};
use tokio::time::{Duration, Instant};
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::attempts::{Access, Attempts};
use super::misrouted::{self, with_routes};
use super::read::Source;
use super::streams::Lease;
use super::{Routed, ShardPlane};
use crate::service::kv::transfer::export::{Exporter, Responses};
use crate::service::kv::transfer::pages::Pages;
use crate::service::limits::MAX_MESSAGE_BYTES;
use crate::service::{Rejection, status};

/// For finding the leader and taking its snapshot, in a call without a deadline.
const START_TIMEOUT: Duration = Duration::from_secs(30);

enum Started {
    Local(Box<Pages>),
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
        let routed = Routed::parse(Some(v1::RequestHeader { forwarded, zone, ..v1::RequestHeader::default() }))?;
        let deadline = deadline.unwrap_or_else(|| Instant::now() + START_TIMEOUT);
        if keys.start() > FIRST_OWN_KEY {
            return Err(Rejection::OwnKey { field: "start".to_owned() }.into());
        }
        let mut keys = keys.until_key(FIRST_OWN_KEY);
        if keys.end() == Some(keys.start()) {
            let last = v1::ExportResponse { records: Vec::new(), next_key: Some(next_key(&keys)) };
            return Ok(stream::iter([Ok(last)]).boxed());
        }
        loop {
            let status = match self.start_export(&routed, &keys, request.omit_elements, deadline).await {
                Ok(Started::Local(pages)) => {
                    let (cluster, end) = (Arc::clone(&self.cluster), next_key(&keys));
                    let failed = move |status| cluster.resumable(keys.start(), status);
                    return Ok(exporter.stream(*pages, self.archive.clone(), end, failed));
                }
                Ok(Started::Relayed(responses, lease)) => return Ok(exporter.relay(*responses, lease)),
                Err(status) => status,
            };
            let Some(boundary) = misrouted::split_point(&status, &keys) else { return Err(status) };
            keys = keys.until_key(&boundary);
        }
    }

    async fn start_export(
        &self,
        routed: &Routed,
        keys: &KeyRange,
        omit_elements: bool,
        deadline: Instant,
    ) -> Result<Started, Status> {
        let mut attempts = Attempts::new(routed, keys, Access::Read, Some(deadline));
        loop {
            let started = match self.scan_source(&attempts, Consistency::Leader).await {
                Ok(Source::Local(resident, reading)) => self.snapshot(&attempts, &resident, &reading, omit_elements),
                Ok(Source::Remote(leader)) => {
                    Box::pin(self.open_export(&mut attempts, leader, omit_elements, deadline)).await
                }
                Err(status) => Err(status),
            };
            match started {
                Err(status) if misrouted::split_point(&status, keys).is_none() => attempts.retry(self, status).await?,
                started => return started,
            }
        }
    }

    fn snapshot(
        &self,
        attempts: &Attempts<'_>,
        resident: &Resident<Engine>,
        reading: &Reading<Engine>,
        omit_elements: bool,
    ) -> Result<Started, Status> {
        let (keys, start) = (attempts.keys, attempts.keys.start());
        let snapshot = self.local.engine.hold_snapshot().map_err(|error| status::of_engine(&error))?;
        self.confirm(reading, start)?;
        // The confirmation does not cover a part that has split off.
        let shard = resident.descriptor().map(|descriptor| descriptor.range).filter(|shard| shard.covers(keys));
        let snapshot = snapshot.confine(shard.ok_or_else(|| self.changed(start))?);
        self.count_read(attempts.routed, resident, std::iter::once(start));
        Ok(Started::Local(Box::new(Pages::new(snapshot, keys.clone(), self.filter(reading).clock_ms, omit_elements))))
    }

    async fn open_export(
        &self,
        attempts: &mut Attempts<'_>,
        leader: Option<NodeId>,
        omit_elements: bool,
        deadline: Instant,
    ) -> Result<Started, Status> {
        let keys = attempts.keys;
        if attempts.routed.header.forwarded {
            return Err(self.misrouted(Status::unavailable("the node is not the shard's leader"), keys.start()));
        }
        let node = attempts.next_node(self, leader).await?;
        let unknown = || with_routes(Status::unavailable(format!("the address of {node} is unknown")), Vec::new());
        let lease = self.scan_connections.lease(&self.cluster, node).ok_or_else(unknown)?;
        let request = v1::ExportRequest {
            header: Some(attempts.routed.forwarded_header()),
            start: Bytes::copy_from_slice(keys.start()),
            end: Bytes::copy_from_slice(keys.end().unwrap_or_default()),
            omit_elements,
        };
        let mut client = TransferClient::new(Channel::clone(&lease)).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let response = self.await_peer(attempts, node, deadline, client.export(request)).await?;
        Ok(Started::Relayed(Box::new(response.into_inner()), lease))
    }
}

/// The `next_key` after all of `keys`.
fn next_key(keys: &KeyRange) -> Bytes {
    Bytes::copy_from_slice(keys.end().filter(|end| *end < FIRST_OWN_KEY).unwrap_or_default())
}
