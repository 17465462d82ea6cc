//! The calls of `thermocline.v1.Transfer`. They are internal to `thermoctl`.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_proto::v1;
use tonic::Streaming;

use super::{Client, call::with_deadline, span::KeySpan};
use crate::{Error, connection::KvLine, retry::CallKind};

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
    pub async fn import_records(&self, records: &[v1::TypedRecord]) -> Result<u64, Error> {
        let send = |line: Arc<KvLine>, header, within| {
            let request = v1::ImportRequest { header: Some(header), records: records.to_vec() };
            async move { line.transfer().import(with_deadline(request, within)).await }
        };
        let span = KeySpan::around(records.iter().map(|record| &record.key));
        Ok(self.call_records("import", CallKind::Write, &span, send).await?.length)
    }
}
