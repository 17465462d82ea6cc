//! The calls of exports and imports. They are internal to `thermoctl`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use thermocline_proto::{BULK_METADATA, EXPIRING_HASH_TYPE, v1};
use tonic::{Request, Status, Streaming, metadata::MetadataValue};

use super::{
    Client, Routing,
    call::with_deadline,
    span::KeySpan,
    write::{check_batch, kind_of, version_of},
};
use crate::{Batch, Error, connection::KvLine, retry::CallKind};

/// An import causes splits and leader changes, and its responses carry no routes.
const IMPORT_ROUTE_AGE: Duration = Duration::from_secs(1);
/// How a node of 0.2.0 refuses [`EXPIRING_HASH_TYPE`].
const UNKNOWN_TYPE: &str = "its type is missing or unknown";

impl Client {
    /// Opens the export of the first shard of a range.
    #[doc(hidden)]
    pub async fn open_export(
        &self,
        start: &Bytes,
        end: &Bytes,
        omit_elements: bool,
    ) -> Result<Streaming<v1::ExportResponse>, Error> {
        let send = |line: Arc<KvLine>, header, _within| {
            let request =
                v1::ExportRequest { header: Some(header), start: start.clone(), end: end.clone(), omit_elements };
            // A deadline would apply to the whole stream.
            async move { line.transfer().export(request).await }
        };
        self.call_records("export", CallKind::Read, &KeySpan::of(start), send).await
    }

    /// Replaces keys with typed records, and returns the length of the last one's collection.
    #[doc(hidden)]
    pub async fn import_records(&self, records: &[v1::TypedRecord], is_bulk: bool) -> Result<u64, Error> {
        let is_marked = records.iter().any(is_expiring_hash);
        let send = |line: Arc<KvLine>, header, within| {
            let request = v1::ImportRequest { header: Some(header), records: records.iter().map(marked).collect() };
            async move {
                match line.transfer().import(import_request(request, within, is_bulk)).await {
                    Err(status) if is_marked && status.message().ends_with(UNKNOWN_TYPE) => {
                        Err(Status::failed_precondition(
                            "it cannot store the TTLs of hash fields; upgrade the nodes and import again",
                        ))
                    }
                    outcome => outcome,
                }
            }
        };
        let span = KeySpan::around(records.iter().map(|record| &record.key));
        self.refresh_import_route(&span.low);
        Ok(self.call_records("import", CallKind::Write, &span, send).await?.length)
    }

    /// As [`write`](Self::write), but the records may bypass the faster tiers. Older and standalone nodes ignore that.
    #[doc(hidden)]
    pub async fn write_bulk(&self, batch: Batch) -> Result<u64, Error> {
        check_batch(&batch)?;
        let send = |line: Arc<KvLine>, header, within| {
            let request = self.write_request(&batch, header);
            async move { line.kv().write(import_request(request, within, true)).await }
        };
        let span = KeySpan::around(batch.keys());
        self.refresh_import_route(&span.low);
        version_of(self.call_records("write", kind_of(&batch), &span, send).await?)
    }

    fn refresh_import_route(&self, key: &Bytes) {
        if let Routing::Shards(shards) = &self.shared.routing {
            shards.refresh_older(key, IMPORT_ROUTE_AGE);
        }
    }
}

fn is_expiring_hash(record: &v1::TypedRecord) -> bool {
    record.r#type() == v1::ValueType::Hash && record.elements.iter().any(|field| field.expires_at_ms != 0)
}

fn marked(record: &v1::TypedRecord) -> v1::TypedRecord {
    let r#type = if is_expiring_hash(record) { EXPIRING_HASH_TYPE } else { record.r#type };
    v1::TypedRecord { r#type, ..record.clone() }
}

fn import_request<T>(message: T, within: Duration, is_bulk: bool) -> Request<T> {
    let mut request = with_deadline(message, within);
    if is_bulk {
        request.metadata_mut().insert(BULK_METADATA, MetadataValue::from_static("1"));
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hash_with_field_ttls_gets_a_type_that_old_nodes_refuse() {
        let sent_type = |expires_at_ms| {
            let elements = vec![v1::CollectionElement { expires_at_ms, ..Default::default() }];
            marked(&v1::TypedRecord { r#type: v1::ValueType::Hash.into(), elements, ..Default::default() }).r#type()
        };
        assert_eq!([0, 9].map(sent_type), [v1::ValueType::Hash, v1::ValueType::Unspecified]);
    }
}
