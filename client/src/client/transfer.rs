//! The calls of exports and imports. They are internal to `thermoctl`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use thermocline_proto::{BULK_METADATA, v1};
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
        let has_field_expiries =
            records.iter().flat_map(|record| &record.elements).any(|field| field.expires_at_ms != 0);
        let send = |line: Arc<KvLine>, header, within| {
            let request = v1::ImportRequest { header: Some(header), records: records.to_vec() };
            async move {
                let response = line.transfer().import(import_request(request, within, is_bulk)).await?;
                if has_field_expiries && !response.get_ref().keeps_field_expiries {
                    let problem = "it has stored hash fields without their TTLs; upgrade the nodes and import again";
                    return Err(Status::failed_precondition(problem));
                }
                Ok(response)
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

fn import_request<T>(message: T, within: Duration, is_bulk: bool) -> Request<T> {
    let mut request = with_deadline(message, within);
    if is_bulk {
        request.metadata_mut().insert(BULK_METADATA, MetadataValue::from_static("1"));
    }
    request
}
