//! Requests for the generated gRPC clients.

use prost::Message;
use thermocline_proto::v1::{self, admin_client::AdminClient, kv_client::KvClient};
use thermocline_proto::{MISROUTED_METADATA, RANGE_MISMATCH_METADATA};
use tonic::Status;
use tonic::transport::Channel;

/// Bytes that no compression makes smaller: the same for the same seed.
pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()[3]
    };
    (0..length).map(|_| next()).collect()
}

/// A request to put a value, with the node's own durability.
pub fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> v1::PutRequest {
    v1::PutRequest {
        key: key.as_ref().to_vec().into(),
        value: value.as_ref().to_vec().into(),
        ..v1::PutRequest::default()
    }
}

/// A request to get a key.
pub fn get(key: impl AsRef<[u8]>) -> v1::GetRequest {
    v1::GetRequest { key: key.as_ref().to_vec().into(), ..Default::default() }
}

/// A request to delete a key.
pub fn delete(key: impl AsRef<[u8]>) -> v1::DeleteRequest {
    v1::DeleteRequest { key: key.as_ref().to_vec().into(), ..v1::DeleteRequest::default() }
}

/// The part of a batch that puts a value.
pub fn put_mutation(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> v1::Mutation {
    let (key, value) = (key.as_ref().to_vec().into(), value.as_ref().to_vec().into());
    v1::Mutation { kind: Some(v1::mutation::Kind::Put(v1::mutation::Put { key, value })) }
}

/// The part of a batch that deletes a key.
pub fn delete_mutation(key: impl AsRef<[u8]>) -> v1::Mutation {
    let key = key.as_ref().to_vec().into();
    v1::Mutation { kind: Some(v1::mutation::Kind::Delete(v1::mutation::Delete { key })) }
}

/// A batch without conditions.
pub fn batch(mutations: Vec<v1::Mutation>) -> v1::WriteRequest {
    v1::WriteRequest { mutations, ..v1::WriteRequest::default() }
}

/// The value of a key, as the node has it.
pub async fn value(kv: &mut KvClient<Channel>, key: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    kv.get(get(key)).await.unwrap().into_inner().record.map(|record| record.value.to_vec())
}

/// Every record of a scan, checked to come in chunks without an empty one.
pub async fn scan(kv: &mut KvClient<Channel>, request: v1::ScanRequest) -> Result<Vec<v1::Record>, Status> {
    let mut stream = kv.scan(request).await?.into_inner();
    let mut records = Vec::new();
    while let Some(chunk) = stream.message().await? {
        assert!(!chunk.records.is_empty());
        records.extend(chunk.records);
    }
    Ok(records)
}

/// The bounds that a refusal names in its trailer.
pub fn range_mismatch(status: &Status) -> Option<(Vec<u8>, Vec<u8>)> {
    let detail = status.metadata().get_bin(RANGE_MISMATCH_METADATA)?.to_bytes().ok()?;
    let detail = v1::RangeMismatch::decode(detail).ok()?;
    Some((detail.start.to_vec(), detail.end.to_vec()))
}

/// Moves a range to a tier and waits for the end; what it told on the way.
pub async fn move_range(
    admin: &mut AdminClient<Channel>,
    start: &str,
    end: &str,
    to_tier: &str,
) -> Vec<v1::MoveProgress> {
    let request = v1::MoveRangeRequest {
        start: start.to_owned().into(),
        end: end.to_owned().into(),
        to_tier: to_tier.to_owned(),
        bytes_per_second: 0,
    };
    let mut stream = admin.move_range(request).await.unwrap().into_inner();
    let mut told = Vec::new();
    while let Some(progress) = stream.message().await.unwrap() {
        told.push(progress);
    }
    told
}

/// Where a request belongs, as the node that refused it says.
pub fn misrouted(status: &Status) -> Option<v1::Misrouted> {
    let detail = status.metadata().get_bin(MISROUTED_METADATA)?.to_bytes().ok()?;
    v1::Misrouted::decode(detail).ok()
}
