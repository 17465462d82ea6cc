//! The writer for sources that yield whole records.

use std::io;

use bytes::Bytes;
use thermocline_client::{DisplayKey, Error as ClientError};
use thermocline_proto::{
    MAX_VALUE_BYTES,
    v1::{CollectionElement, TypedRecord, ValueType},
};
use thermocline_structures::{keys, string};

use super::pipeline::{Entry, SEVERAL_REQUESTS, Writer};
use crate::{
    error::{BoxError, Stop},
    spool::{Spool, element_overhead, record_weight},
};

/// Takes batches of records.
pub trait BatchSink: Send + Sync + 'static {
    /// Writes all of them, in order where a key repeats.
    fn write(&self, batch: Vec<(Bytes, Bytes)>) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// As [`write`](Self::write), with types and expiry times. For one part of a collection, it returns the length so far.
    fn write_typed(&self, batch: Vec<TypedRecord>) -> impl Future<Output = Result<u64, ClientError>> + Send;
}

/// Also takes sorted records.
#[doc(hidden)]
pub trait SortedSink: BatchSink {
    /// Announces records by ascending sample keys, each with the bytes near it. Returns the first key and the leader of each
    /// shard, if they are known.
    fn prepare(&self, samples: &[(Bytes, u64)]) -> impl Future<Output = Vec<(Bytes, u64)>>;

    /// Writes a large batch of strictly ascending keys.
    fn write_sorted(&self, batch: Vec<(Bytes, Bytes)>) -> impl Future<Output = Result<(), ClientError>> + Send;
}

#[derive(Debug)]
pub(super) enum Content {
    /// A string, or a collection that fits into one request.
    Small(TypedRecord),
    Large(Box<Spool>),
}

impl Content {
    /// A string of any length.
    pub(super) fn string(mut record: TypedRecord) -> io::Result<Self> {
        if record.value.len() <= MAX_VALUE_BYTES {
            return Ok(Self::Small(record));
        }
        let value = std::mem::take(&mut record.value);
        let mut spool = Spool::new(TypedRecord { r#type: ValueType::LargeString.into(), ..record })?;
        for element in string::portable::elements(&value) {
            spool.append(&[CollectionElement { name: element.name, value: element.value, ..Default::default() }])?;
        }
        Ok(Self::Large(Box::new(spool)))
    }

    pub(super) fn head(&self) -> &TypedRecord {
        match self {
            Self::Small(record) => record,
            Self::Large(spool) => spool.head(),
        }
    }

    pub(super) fn into_entry(self) -> Entry<Self> {
        let weight = if let Self::Small(record) = &self { record_weight(record) } else { SEVERAL_REQUESTS };
        Entry::new(self.head().key.clone(), weight, self)
    }
}

impl<S: BatchSink> Writer<Content> for S {
    async fn write_entries(&self, batch: Vec<Entry<Content>>) -> Result<(), Stop> {
        let (line, mut records) = (batch.first().map_or(0, |entry| entry.line), Vec::with_capacity(batch.len()));
        for Entry { key, content, .. } in batch {
            match content {
                Content::Small(record) => records.push(record),
                // It is alone in its batch.
                Content::Large(spool) => {
                    let key = DisplayKey(&key).to_string();
                    let written = Box::pin(write_parts(self, *spool)).await;
                    return written.map_err(|source| Stop::Collection { key, line, source });
                }
            }
        }
        Box::pin(write_batch(self, records)).await.map_err(|error| Stop::Store { line, source: Box::new(error) })
    }
}

/// Whether a plain write can store it. Only a typed write checks that the cluster supports mapped keys.
pub(super) fn is_plain(record: &TypedRecord) -> bool {
    record.r#type() == ValueType::String && record.expires_at_ms == 0 && !record.key.starts_with(keys::PREFIX)
}

/// Writes whole records. It prefers plain writes, which also work on a standalone node and on those of every release.
pub(super) async fn write_batch(sink: &impl BatchSink, records: Vec<TypedRecord>) -> Result<(), ClientError> {
    if records.iter().all(is_plain) {
        let pairs: Vec<_> = records.into_iter().map(|record| (record.key, record.value)).collect();
        sink.write(pairs).await
    } else {
        sink.write_typed(records).await.map(drop)
    }
}

/// Writes a collection that takes several requests.
async fn write_parts(sink: &impl BatchSink, spool: Spool) -> Result<(), BoxError> {
    let overhead = element_overhead(spool.head().key.len());
    let (mut parts, mut stored) = (spool.into_parts(usize::MAX, overhead)?, 0);
    while let Some(part) = parts.next_part()? {
        // Members that repeat make the stored length smaller than the offset in the file.
        stored = sink.write_typed(vec![TypedRecord { offset: stored, ..part }]).await?;
    }
    Ok(())
}
