//! Writes: puts, deletes, batches.

use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::v1;
use tonic::{Response, Status};

use super::{
    Client, KvClient, Routing, call::with_deadline, check_key_length, check_value_length, checked_key, span::KeySpan,
};
use crate::{Batch, Error, retry::CallKind};

impl Client {
    /// Writes a key; returns the version it has now.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::OutcomeUnknown`] where it may or may not have been written.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, Error> {
        let key = checked_key(key.into())?;
        let value = value.into();
        check_value_length(&value)?;
        let alone = |mut kv: KvClient, header, remaining| {
            let (key, value) = (key.clone(), value.clone());
            let request = v1::PutRequest { header: Some(header), key, value, durability: self.durability.to_proto() };
            async move { kv.put(with_deadline(request, remaining)).await }
        };
        let batch = Batch::new().put(key.clone(), value.clone());
        let response = self.written("put", &batch, alone).await?;
        Ok(response.version)
    }

    /// Deletes a key, whether it has a record or not; returns the version of the deletion.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::OutcomeUnknown`] where it may or may not have been deleted.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<u64, Error> {
        let key = checked_key(key.into())?;
        let alone = |mut kv: KvClient, header, remaining| {
            let (key, durability) = (key.clone(), self.durability.to_proto());
            let request = v1::DeleteRequest { header: Some(header), key, durability };
            async move { kv.delete(with_deadline(request, remaining)).await }
        };
        let response = self.written("delete", &Batch::new().delete(key.clone()), alone).await?;
        Ok(response.version)
    }

    /// Writes a batch: all of it, or nothing; returns the version its mutations carry.
    ///
    /// # Errors
    /// [`Error::ConditionFailed`], and those of a put. [`Error::BatchSpansShards`] from a cluster whose upgrade is unfinished.
    pub async fn write(&self, batch: Batch) -> Result<u64, Error> {
        check_batch(&batch)?;
        let alone = |mut kv: KvClient, header, remaining| {
            let request = self.write_request(&batch, header);
            async move { kv.write(with_deadline(request, remaining)).await }
        };
        version_of(self.written("write", &batch, alone).await?)
    }

    /// Has the owner of the keys write them: a shard together with what others write, a node that stands alone by the call `alone`.
    async fn written<Send, Answer>(
        &self,
        operation: &'static str,
        batch: &Batch,
        alone: Send,
    ) -> Result<v1::WriteResponse, Error>
    where
        Send: Fn(KvClient, v1::RequestHeader, Duration) -> Answer,
        Answer: Future<Output = Result<Response<v1::WriteResponse>, Status>>,
    {
        let kind = kind_of(batch);
        let span = KeySpan::around(batch.keys());
        match &self.shared.routing {
            Routing::Alone(ids) => self.call_node(ids, operation, kind, alone).await,
            Routing::Shards(shards) => {
                let sending = shards.begin(operation, kind, self.timeout, false);
                shards.write(sending, &span, |header| self.write_request(batch, header)).await
            }
        }
    }

    pub(super) fn write_request(&self, batch: &Batch, header: v1::RequestHeader) -> v1::WriteRequest {
        v1::WriteRequest {
            header: Some(header),
            conditions: batch.conditions.clone(),
            mutations: batch.mutations.clone(),
            durability: self.durability.to_proto(),
        }
    }
}

pub(super) fn check_batch(batch: &Batch) -> Result<(), Error> {
    if batch.is_empty() {
        return Err(Error::EmptyBatch);
    }
    batch.keys().try_for_each(|key| check_key_length(key))?;
    batch.values().try_for_each(|value| check_value_length(value))
}

pub(super) const fn kind_of(batch: &Batch) -> CallKind {
    if batch.conditions.is_empty() { CallKind::Write } else { CallKind::ConditionalWrite }
}

pub(super) fn version_of(response: v1::WriteResponse) -> Result<u64, Error> {
    response.condition_failed.map_or(Ok(response.version), |failed| {
        Err(Error::ConditionFailed {
            index: failed.index,
            actual_version: (failed.actual_version != 0).then_some(failed.actual_version),
        })
    })
}
