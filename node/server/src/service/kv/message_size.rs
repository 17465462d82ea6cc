//! The sizes of responses. Streams stay within the default receive limit of gRPC libraries. A BatchGet has a single response, which
//! may be as large as a client that has raised its limit could always receive.

use prost::Message;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Status};

use crate::config::ByteSize;
use crate::service::{Rejection, limits};
use thermocline_proto::MAX_RESPONSE_METADATA;

/// The default receive limit of gRPC libraries.
pub(crate) const DEFAULT_LIMIT: usize = 4 << 20;
/// The encoded size of a response apart from its repeated field, at most.
pub(super) const ENVELOPE_BYTES: usize = 11;
/// The encoded size of a BatchGet result apart from its key and value, at most.
const RESULT_FRAMING_BYTES: usize = 29;
/// The encoded size of a BatchGet response with as many keys and bytes as it may have.
const BATCH_GET_LIMIT: usize =
    limits::MAX_BATCH_GET_BYTES + limits::MAX_BATCH_GET_KEYS * RESULT_FRAMING_BYTES + ENVELOPE_BYTES;

/// The encoded size of one element of a repeated field, with its tag and length.
pub(super) fn of_element(element: &impl Message) -> usize {
    let bytes = element.encoded_len();
    1 + prost::length_delimiter_len(bytes) + bytes
}

/// How many of the leading elements fit in one response. An element that is too large by itself goes alone.
pub(super) fn fitting(elements: &[impl Message]) -> usize {
    let mut bytes = ENVELOPE_BYTES;
    let first_excess = elements.iter().position(|element| {
        bytes += of_element(element);
        bytes > DEFAULT_LIMIT
    });
    first_excess.map_or(elements.len(), |index| index.max(1))
}

/// Removes and returns the elements of the next response.
pub(super) fn take_fitting<T: Message>(elements: &mut Vec<T>) -> Vec<T> {
    let rest = elements.split_off(fitting(elements));
    std::mem::replace(elements, rest)
}

/// Gives the cluster's `batchGetLimit` to a BatchGet call that states no limit.
pub(crate) fn with_default_limit<T>(mut request: Request<T>, limit: Option<ByteSize>) -> Request<T> {
    if let Some(limit) = limit.filter(|_| !request.metadata().contains_key(MAX_RESPONSE_METADATA)) {
        request.metadata_mut().insert(MAX_RESPONSE_METADATA, limit.bytes().into());
    }
    request
}

/// The size limit of a BatchGet call's response. The call may lower it.
pub(crate) fn requested_limit(metadata: &MetadataMap) -> Result<usize, Rejection> {
    let Some(value) = metadata.get(MAX_RESPONSE_METADATA) else { return Ok(BATCH_GET_LIMIT) };
    let limit = value.to_str().ok().and_then(|text| text.parse::<usize>().ok()).filter(|limit| *limit > 0);
    limit.map(|limit| limit.min(BATCH_GET_LIMIT)).ok_or_else(|| Rejection::Unknown {
        field: format!("the metadata {MAX_RESPONSE_METADATA}"),
        actual: format!("{value:?}"),
        allowed: "it must be a positive number of bytes".to_owned(),
    })
}

/// Whether a BatchGet that was tried within [`DEFAULT_LIMIT`] could succeed within `limit`.
///
/// The size of another node's response is unknown until it is in memory. A node therefore asks for a small one first, and reserves
/// memory before it asks for a large one.
pub(crate) fn needs_more_room(status: &Status, limit: usize) -> bool {
    status.code() == Code::OutOfRange && limit > DEFAULT_LIMIT
}

#[cfg(test)]
mod tests {
    use thermocline_proto::v1;

    use super::*;

    fn record(bytes: usize) -> v1::Record {
        v1::Record { key: "key".into(), value: vec![0; bytes].into(), version: u64::MAX }
    }

    #[test]
    fn a_response_exceeds_the_limit_only_with_a_single_record() {
        let mut records = [200_000, 4_000_000, 100, 5 << 20, 100, 100].map(record).to_vec();
        let counts: Vec<_> = (0..5).map(|_| take_fitting(&mut records).len()).collect();
        assert_eq!(counts, [1, 2, 1, 2, 0]);
    }

    #[test]
    fn framing_counts_towards_the_limit() {
        for second in (DEFAULT_LIMIT - 1100)..(DEFAULT_LIMIT - 1000) {
            let records = vec![record(1000), record(second)];
            let fits = fitting(&records) == 2;
            let bytes = v1::ScanResponse { records, staleness_ms: u64::MAX }.encoded_len();
            assert_eq!(fits, bytes <= DEFAULT_LIMIT, "{bytes} bytes");
        }
    }

    #[test]
    fn the_limit_of_a_batch_get_allows_for_the_framing_of_the_largest_result() {
        let (key, value) = (vec![0; thermocline_proto::MAX_KEY_BYTES], vec![0; thermocline_proto::MAX_VALUE_BYTES]);
        let payload = key.len() + value.len();
        let record = Some(v1::Record { key: key.into(), value: value.into(), version: u64::MAX });
        assert_eq!(of_element(&v1::GetResponse { record, staleness_ms: 0 }), payload + RESULT_FRAMING_BYTES);
    }

    #[test]
    fn a_requested_limit_is_validated_and_capped() {
        let limit = |text: &'static str| {
            let mut metadata = MetadataMap::new();
            metadata.insert(MAX_RESPONSE_METADATA, tonic::metadata::MetadataValue::from_static(text));
            requested_limit(&metadata).ok()
        };
        assert_eq!(requested_limit(&MetadataMap::new()), Ok(BATCH_GET_LIMIT));
        assert_eq!(["1000", "2147483647"].map(limit), [Some(1000), Some(BATCH_GET_LIMIT)]);
        assert_eq!(["0", "-1", "4Mi", ""].map(limit), [None; 4]);
    }
}
