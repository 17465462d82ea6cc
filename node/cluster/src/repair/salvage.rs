//! `thermocline.replica.v1.Salvage`, with which damaged replicas patch each other. [`thermocline_engine::Patch`] gives the protocol.

use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::{Attributes, Engine, EngineError, KeyRange, RecordChange, RecordType, SalvagedPage, chain};
use thermocline_proto::MAX_VALUE_BYTES;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::salvage_client::SalvageClient;
use thermocline_proto::replica::v1::salvage_server::Salvage;
use thermocline_shard::host::{Consistency, ReadError, Resident};
use thermocline_shard::operation::{range_of, span_of};
use thermocline_shard::{NodeId, ReplicaId};
use tokio::task::{JoinError, spawn_blocking};
use tonic::{Request, Response, Status};

use crate::cluster::Cluster;
use crate::transport::{Lane, LineError};

const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// A page may end with a value of the greatest length.
const MAX_RESPONSE_BYTES: usize = 2 * MAX_VALUE_BYTES;

/// Why a page was not read or not applied.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    #[error("cannot confirm that the replica is current")]
    Barrier(#[from] ReadError),
    #[error("cannot read or write the range")]
    Engine(#[from] EngineError),
    #[error("the thread that accessed the range ended unexpectedly")]
    Thread(#[from] JoinError),
    #[error("cannot resolve the other replica's node")]
    Line(#[from] LineError),
    #[error("cannot fetch the range from the other replica")]
    Call(#[from] Box<Status>),
    #[error("the other replica did not respond within {PAGE_TIMEOUT:?}")]
    Timeout,
    #[error("the other replica sent an invalid range or record type")]
    Malformed,
}

/// Serves the readable records of a range to a damaged peer.
pub struct SalvageService(pub Arc<Cluster>);

#[tonic::async_trait]
impl Salvage for SalvageService {
    async fn salvage_range(
        &self,
        request: Request<wire::SalvageRangeRequest>,
    ) -> Result<Response<wire::SalvageRangeResponse>, Status> {
        let wire::SalvageRangeRequest { replica, range } = request.into_inner();
        let range = range.as_ref().and_then(range_of);
        let range = range.ok_or_else(|| Status::invalid_argument("the range is missing, or ends before it starts"))?;
        let resident = self.0.host.resident(ReplicaId(replica));
        let resident = resident.ok_or_else(|| Status::not_found(format!("replica {replica} is not on this node")))?;
        let page = self.0.salvage(&resident, range).await.map_err(|error| Status::unavailable(chain(&error)))?;
        Ok(Response::new(message_of(page)))
    }
}

#[doc(hidden)]
impl Cluster {
    async fn salvage(&self, resident: &Arc<Resident<Engine>>, range: KeyRange) -> Result<SalvagedPage, SalvageError> {
        let reading = resident.begin_read(&range, Consistency::Follower).await?;
        let engine = Engine::clone(self.host.store());
        let page = spawn_blocking(move || engine.salvage(&range)).await??;
        // A shard that has split off meanwhile may be wiped or replaced without this replica.
        resident.begin_read(&page.range, Consistency::Follower).await?;
        reading.confirm()?;
        Ok(page)
    }

    /// Repairs a lost range of a replica here, as far as another replica has its records.
    pub async fn patch(
        &self,
        resident: &Arc<Resident<Engine>>,
        lost: KeyRange,
        (source, node): (ReplicaId, NodeId),
    ) -> Result<(), SalvageError> {
        let channel = self.lines.peer_channel(node, Lane::Bulk)?;
        let mut client = SalvageClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let mut rest = Some(lost);
        while let Some(range) = rest {
            let engine = Engine::clone(self.host.store());
            let patch = engine.begin_patch(range.clone());
            let request = wire::SalvageRangeRequest { replica: source.0, range: Some(span_of(&range)) };
            let response = tokio::time::timeout(PAGE_TIMEOUT, client.salvage_range(request)).await;
            let response = response.map_err(|_| SalvageError::Timeout)?.map_err(Box::new)?;
            let page = page_of(response.into_inner()).ok_or(SalvageError::Malformed)?;
            resident.begin_read(&page.range, Consistency::Follower).await?.confirm()?;
            rest = spawn_blocking(move || engine.apply_patch(patch, page)).await??;
        }
        Ok(())
    }
}

fn message_of(page: SalvagedPage) -> wire::SalvageRangeResponse {
    let record = |RecordChange { key, value, version, attributes }| wire::SalvagedRecord {
        key,
        value: value.unwrap_or_default(),
        version,
        visible_version: attributes.visible_version,
        expires_at_ms: attributes.expires_at_ms,
        record_type: attributes.record_type as i32,
    };
    wire::SalvageRangeResponse {
        range: Some(span_of(&page.range)),
        records: page.records.into_iter().map(record).collect(),
        lost: page.lost.iter().map(span_of).collect(),
    }
}

fn page_of(message: wire::SalvageRangeResponse) -> Option<SalvagedPage> {
    let record = |wire::SalvagedRecord { key, value, version, visible_version, expires_at_ms, record_type }| {
        let attributes =
            Attributes { expires_at_ms, record_type: RecordType::from_number(record_type)?, visible_version };
        Some(RecordChange { key, value: Some(value), version, attributes })
    };
    Some(SalvagedPage {
        range: range_of(&message.range?)?,
        records: message.records.into_iter().map(record).collect::<Option<_>>()?,
        lost: message.lost.iter().map(range_of).collect::<Option<_>>()?,
    })
}
