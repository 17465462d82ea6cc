//! Expiry and range deletes: the calls of `thermocline.v1.Records`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use thermocline_proto::v1;
use tokio::time::Instant;
use tonic::{Code, Response, Status};

use super::{
    Client, Routing,
    call::with_deadline,
    checked_key,
    span::KeySpan,
    write::{check_batch, kind_of, version_of},
};
use crate::{Aged, Batch, Error, Expiry, InspectedRecord, KeyRange, connection::KvLine, retry::CallKind};

impl Client {
    /// Writes a record that expires, and returns its version. A later [`put`](Self::put) removes the expiry.
    ///
    /// # Errors
    /// As [`write_expiring`](Self::write_expiring).
    pub async fn put_expiring(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        expiry: Expiry,
    ) -> Result<u64, Error> {
        self.write_expiring(Batch::new().put(key, value), expiry).await
    }

    /// As [`write`](Self::write), but all records that the batch puts expire.
    ///
    /// # Errors
    /// Also [`Error::Refused`] from a standalone node, or from a cluster whose upgrade is unfinished.
    pub async fn write_expiring(&self, batch: Batch, expiry: Expiry) -> Result<u64, Error> {
        check_batch(&batch)?;
        let send = |line: Arc<KvLine>, header, within| {
            let write = Some(self.write_request(&batch, header));
            let request = v1::WriteExpiringRequest { write, expiry: Some(expiry.to_proto()) };
            async move { line.records().write_expiring(with_deadline(request, within)).await }
        };
        version_of(self.call_records("write", kind_of(&batch), &KeySpan::around(batch.keys()), send).await?)
    }

    /// Sets or removes a record's expiry. Returns its new version, or `None` if the key does not exist.
    ///
    /// # Errors
    /// As [`write_expiring`](Self::write_expiring).
    pub async fn set_expiry(&self, key: impl Into<Bytes>, expiry: Expiry) -> Result<Option<u64>, Error> {
        let key = checked_key(key.into())?;
        let send = |line: Arc<KvLine>, header, within| {
            let request =
                v1::SetExpiryRequest { header: Some(header), key: key.clone(), expiry: Some(expiry.to_proto()) };
            async move { line.records().set_expiry(with_deadline(request, within)).await }
        };
        let response = self.call_records("set expiry", CallKind::ConditionalWrite, &KeySpan::of(&key), send).await?;
        Ok(response.condition_failed.is_none().then_some(response.version))
    }

    /// As [`get`](Self::get), with the record's expiry.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn inspect(&self, key: impl Into<Bytes>) -> Result<Option<InspectedRecord>, Error> {
        self.inspect_aged(key).await.map(|response| response.found)
    }

    /// As [`inspect`](Self::inspect), with the staleness of the response.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn inspect_aged(&self, key: impl Into<Bytes>) -> Result<Aged<Option<InspectedRecord>>, Error> {
        let key = checked_key(key.into())?;
        let (started, read) = (Instant::now(), self.consistency.to_proto());
        let send = |line: Arc<KvLine>, header, within| {
            let request = v1::GetRequest { header: Some(header), key: key.clone(), read };
            async move { line.records().inspect(with_deadline(request, within)).await }
        };
        let response = match self.call_records("get", CallKind::Read, &KeySpan::of(&key), send).await {
            // A node without the service has no records that expire.
            Err(Error::Refused { source, .. }) if source.code() == Code::Unimplemented => {
                let Aged { found, at_most } = Box::pin(self.get_aged(key.clone())).await?;
                return Ok(Aged { found: found.map(InspectedRecord::plain), at_most });
            }
            response => response?,
        };
        let at_most = started.elapsed() + Duration::from_millis(response.staleness_ms);
        Ok(Aged { found: InspectedRecord::from_response(response), at_most })
    }

    /// Deletes all keys of a range, in time that does not depend on their number. Each shard's part is atomic. Returns the number
    /// of parts. [`KeyRange::all`] deletes every record. Like a scan, a range with a bound leaves out Redis databases 1 to 15, scripts
    /// and functions.
    ///
    /// # Errors
    /// After [`Error::OutcomeUnknown`], some parts may be deleted: repeat the call. Otherwise as [`write_expiring`](Self::write_expiring).
    pub async fn delete_range(&self, range: &KeyRange) -> Result<u32, Error> {
        const OPERATION: &str = "delete range";
        let send = |line: Arc<KvLine>, within| {
            let (start, end) = (range.start().clone(), range.end().clone());
            let request = v1::DeleteRangeRequest { all: start.is_empty() && end.is_empty(), start, end };
            async move { line.records().delete_range(with_deadline(request, within)).await }
        };
        let response = match &self.shared.routing {
            Routing::Alone(ids) => {
                let send = |_, _, within| send(self.only_line(), within);
                Box::pin(self.call_node(ids, OPERATION, CallKind::Write, send)).await
            }
            Routing::Shards(shards) => {
                let sending = shards.begin(OPERATION, CallKind::Write, self.timeout, false);
                Box::pin(shards.call_once(sending, range.start(), send)).await.map(Response::into_inner)
            }
        };
        Ok(response.map_err(explain_unimplemented)?.shards)
    }

    pub(super) async fn call_records<T, Sent>(
        &self,
        operation: &'static str,
        kind: CallKind,
        span: &KeySpan,
        send: impl Fn(Arc<KvLine>, v1::RequestHeader, Duration) -> Sent,
    ) -> Result<T, Error>
    where
        Sent: Future<Output = Result<Response<T>, Status>>,
    {
        let response = match &self.shared.routing {
            Routing::Alone(ids) => {
                let send = |_, header, within| send(self.only_line(), header, within);
                Box::pin(self.call_node(ids, operation, kind, send)).await
            }
            Routing::Shards(shards) => {
                let sending = match kind {
                    CallKind::Read => self.begin_read(shards, operation, &span.low),
                    CallKind::Write | CallKind::ConditionalWrite => shards.begin(operation, kind, self.timeout, false),
                };
                Box::pin(shards.call(sending, span, send)).await.map(Response::into_inner)
            }
        };
        response.map_err(explain_unimplemented)
    }

    fn only_line(&self) -> Arc<KvLine> {
        Arc::clone(&self.shared.connections[0].kv)
    }
}

/// A node that lacks the service sends no message.
fn explain_unimplemented(mut error: Error) -> Error {
    if let Error::Refused { source, .. } = &mut error
        && source.code() == Code::Unimplemented
        && source.message().is_empty()
    {
        **source = Status::unimplemented(
            "expiry, collections and range deletes are not supported: the node is standalone or needs an upgrade",
        );
    }
    error
}
