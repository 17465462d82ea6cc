//! Batches the keys of an RDB file. They are distinct, so batches may complete in any order.

use bytes::Bytes;
use thermocline_proto::v1::{TypedRecord, ValueType};
use thermocline_structures::keys;
use tokio::task::JoinSet;

use crate::{
    args::ImportArguments,
    command::import_tally::Tally,
    transfer::{BATCH_BYTES, Spool, StoreSink, WriteError, weight, write_batch, write_parts},
};

pub(super) struct Writer<'a> {
    sink: StoreSink,
    arguments: &'a ImportArguments,
    tally: &'a Tally<'a>,
    batch: Vec<TypedRecord>,
    batch_bytes: usize,
    /// Each task returns its number of keys.
    in_flight: JoinSet<Result<u64, WriteError>>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(sink: StoreSink, arguments: &'a ImportArguments, tally: &'a Tally<'a>) -> Self {
        Self { sink, arguments, tally, batch: Vec::new(), batch_bytes: 0, in_flight: JoinSet::new() }
    }

    /// Writes a record that fits into one request. It has the stored key of `name`.
    pub(super) async fn put(&mut self, name: Bytes, record: TypedRecord) -> Result<(), WriteError> {
        self.write_name(name, &record).await?;
        let bytes = weight(&record);
        if self.batch.len() >= self.arguments.batch as usize || self.batch_bytes + bytes > BATCH_BYTES {
            self.flush().await?;
        }
        self.batch.push(record);
        self.batch_bytes += bytes;
        Ok(())
    }

    pub(super) async fn put_collection(&mut self, name: Bytes, spool: Spool) -> Result<(), WriteError> {
        if spool.fits_one_request() {
            return self.put(name, spool.into_record()?).await;
        }
        self.write_name(name, spool.head()).await?;
        let sink = self.sink.clone();
        self.spawn(Box::pin(async move { write_parts(&sink, spool).await.map(|()| 1) })).await
    }

    pub(super) async fn finish(mut self) -> Result<(), WriteError> {
        self.flush().await?;
        self.drain(0).await
    }

    /// Writes the name of a hashed key first, so that no listing finds the key without it.
    async fn write_name(&self, name: Bytes, of: &TypedRecord) -> Result<(), WriteError> {
        let Some(key) = keys::name_record(&of.key) else { return Ok(()) };
        let (r#type, expires_at_ms) = (ValueType::String.into(), of.expires_at_ms);
        let record = TypedRecord { key, value: name, r#type, expires_at_ms, ..TypedRecord::default() };
        Ok(Box::pin(write_batch(&self.sink, vec![record])).await?)
    }

    async fn flush(&mut self) -> Result<(), WriteError> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let (sink, keys, batch) = (self.sink.clone(), self.batch.len() as u64, std::mem::take(&mut self.batch));
        self.batch_bytes = 0;
        self.spawn(Box::pin(async move { Ok(write_batch(&sink, batch).await.map(|()| keys)?) })).await
    }

    async fn spawn(
        &mut self,
        write: impl Future<Output = Result<u64, WriteError>> + Send + 'static,
    ) -> Result<(), WriteError> {
        self.drain((self.arguments.concurrency as usize).saturating_sub(1)).await?;
        self.in_flight.spawn(write);
        Ok(())
    }

    /// Waits until at most `allowed` writes are in flight.
    async fn drain(&mut self, allowed: usize) -> Result<(), WriteError> {
        while self.in_flight.len() > allowed
            && let Some(written) = self.in_flight.join_next().await
        {
            self.tally.copied(written??);
        }
        Ok(())
    }
}
