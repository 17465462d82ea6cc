//! The device's marker: a record in the cluster that makes batches exactly-once, without a time limit.
//!
//! Each batch requires the marker's version and writes its own id into the marker, so it is applied at most once. If a batch is not
//! acknowledged, the device rewrites the marker under the same condition. Only one of the batch and this fence can succeed, however
//! long the network delays either, and the marker shows which did.

use bytes::Bytes;
use thermocline_proto::v1::condition::Expected;
use thermocline_proto::v1::mutation::{Delete, Kind, Put};
use thermocline_proto::v1::{Condition, Mutation, Record, WriteRequest};
use tonic::Status;

use super::Context;
use crate::database::batch::Batch;
use crate::database::queue::QueuedWrite;
use crate::error::{Error, Result};
use crate::transport::Operation;

const WRITE_MARKER: &str = "write the device's marker";

/// The final outcome of a batch, with the marker's new version.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fate {
    Applied(u64),
    Fenced(u64),
    /// Another client deleted or replaced the marker.
    Unknown,
}

/// Returns the marker's version, and creates the marker if necessary.
///
/// A batch never creates it: the condition "absent" would hold a second time after a delete of the prefix.
pub(super) fn version(context: Context<'_>) -> Result<u64> {
    if let Some(marker) = read(context)? {
        return Ok(marker.version);
    }
    let created = replace(context, 0, "created")?;
    created.ok_or_else(|| Error::of_call(WRITE_MARKER)(Status::aborted("it was created concurrently")))
}

/// The conditions have the indexes of their writes. The marker's is the last.
pub(super) fn request(context: Context<'_>, batch: &Batch, writes: &[QueuedWrite]) -> WriteRequest {
    let mut request = WriteRequest::default();
    for write in writes {
        add(&mut request, context.prefix.absolute(&write.key), write.base_version, write.value.as_deref());
    }
    add(&mut request, key(context), batch.marker_version, Some(applied(batch).as_bytes()));
    request
}

/// Prevents the batch from being applied from now on, and finds out whether it was.
pub(super) fn fence(context: Context<'_>, batch: &Batch) -> Result<Fate> {
    let fenced = format!("fenced {}", batch.id);
    if let Some(version) = replace(context, batch.marker_version, &fenced)? {
        return Ok(Fate::Fenced(version));
    }
    Ok(match read(context)? {
        Some(marker) if marker.value == applied(batch) => Fate::Applied(marker.version),
        Some(marker) if marker.value == fenced => Fate::Fenced(marker.version),
        _ => Fate::Unknown,
    })
}

fn key(context: Context<'_>) -> Bytes {
    context.prefix.marker(context.device_id)
}

fn applied(batch: &Batch) -> String {
    format!("applied {}", batch.id)
}

fn read(context: Context<'_>) -> Result<Option<Record>> {
    context.transport.get(Operation::Marker, key(context)).map_err(Error::of_call("read the device's marker"))
}

/// Returns the new version, or `None` if the marker does not have `version`.
fn replace(context: Context<'_>, version: u64, value: &str) -> Result<Option<u64>> {
    let mut request = WriteRequest::default();
    add(&mut request, key(context), version, Some(value.as_bytes()));
    let response = context.transport.write(Operation::Marker, request).map_err(Error::of_call(WRITE_MARKER))?;
    Ok(response.condition_failed.is_none().then_some(response.version))
}

fn add(request: &mut WriteRequest, key: Bytes, version: u64, value: Option<&[u8]>) {
    let expected = if version == 0 { Expected::Absent(true) } else { Expected::VersionEquals(version) };
    request.conditions.push(Condition { key: key.clone(), expected: Some(expected) });
    let kind = match value {
        Some(value) => Kind::Put(Put { key, value: Bytes::copy_from_slice(value) }),
        None => Kind::Delete(Delete { key }),
    };
    request.mutations.push(Mutation { kind: Some(kind) });
}
