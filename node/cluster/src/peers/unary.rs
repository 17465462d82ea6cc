//! Forwards a call as the request of the `Kv` service that it came from.

use std::time::Duration;

use thermocline_kv::{Call, ErrorKind, Result};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::kv_client::KvClient;
use thermocline_proto::v1::mutation;
use thermocline_proto::{MAX_RESPONSE_METADATA, v1};
use thermocline_shard::NodeId;
use thermocline_shard::operation::{Change, Kind, Operation, Outcome};
use thermocline_shard::waits::{Stage, Wait};
use tonic::Code;
use tonic::transport::Channel;

use crate::transport::{Lines, within};

/// The size of a response with more than one record.
const PAGE_BYTES: usize = 4 << 20;

pub(super) async fn forward(
    lines: &Lines,
    node: NodeId,
    header: v1::RequestHeader,
    call: &Call,
    timeout: Duration,
) -> Result<Outcome> {
    let _forwarding = Wait::start(Stage::Forward);
    let mut client = lines.kv(node).map_err(|error| ErrorKind::Unreachable.error(error.to_string()))?;
    match call {
        Call::Get(wire::ReadKey { key, read }) => {
            let request = v1::GetRequest { header: Some(header), key: key.clone(), read: *read };
            let v1::GetResponse { record, staleness_ms } = client.get(within(request, timeout)).await?.into_inner();
            Ok(page(record, staleness_ms))
        }
        Call::GetMany(read) => batch_get(client, header, read, timeout).await,
        Call::Operation(Operation { request_id, retry, kind: Some(Kind::Update(update)), .. }) => {
            let request = v1::WriteRequest {
                header: Some(v1::RequestHeader { request_id: request_id.clone(), retry: *retry, ..header }),
                conditions: update.conditions.clone(),
                mutations: update.changes.iter().cloned().map(mutation).collect(),
                ..v1::WriteRequest::default()
            };
            let response = client.write(within(request, timeout)).await?.into_inner();
            Ok(response.condition_failed.map_or(Outcome::Done(response.version), Outcome::ConditionFailed))
        }
        _ => Err(ErrorKind::Internal.error("the Kv service has no request for the call")),
    }
}

/// Reads as many of the first keys as fit into a page.
async fn batch_get(
    mut client: KvClient<Channel>,
    header: v1::RequestHeader,
    read: &wire::ReadKeys,
    timeout: Duration,
) -> Result<Outcome> {
    let mut keys = &read.keys[..];
    loop {
        let mut request =
            within(v1::BatchGetRequest { header: Some(header.clone()), keys: keys.to_vec(), read: read.read }, timeout);
        request.metadata_mut().insert(MAX_RESPONSE_METADATA, PAGE_BYTES.into());
        match client.batch_get(request).await {
            Err(status) if status.code() == Code::OutOfRange && keys.len() > 1 => keys = &keys[..keys.len() / 2],
            response => {
                let v1::BatchGetResponse { results, staleness_ms } = response?.into_inner();
                return Ok(page(results.into_iter().map(|result| result.record.unwrap_or_default()), staleness_ms));
            }
        }
    }
}

fn page(records: impl IntoIterator<Item = v1::Record>, staleness_ms: u64) -> Outcome {
    let plain = |v1::Record { key, value, version }| v1::DetailedRecord {
        key,
        value,
        version,
        ..v1::DetailedRecord::default()
    };
    Outcome::Page(wire::Page {
        records: records.into_iter().map(plain).collect(),
        staleness_ms,
        ..wire::Page::default()
    })
}

fn mutation(Change { key, value, .. }: Change) -> v1::Mutation {
    let kind = match value {
        Some(value) => mutation::Kind::Put(mutation::Put { key, value }),
        None => mutation::Kind::Delete(mutation::Delete { key }),
    };
    v1::Mutation { kind: Some(kind) }
}
