//! The records of an export, in key order. It resumes after failures, and hands out a collection only once it is whole.

use std::{collections::VecDeque, io, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use thermocline_client::{Client, Error as ClientError, InspectedRecord, Scan, ScanOptions, key_after, prefix_end};
use thermocline_proto::{
    MAX_KEY_BYTES,
    v1::{ExportResponse, TypedRecord, ValueType},
};
use tonic::{Code, Status, Streaming};

use crate::{error::SourceError, spool::Spool};

/// Streams that may break in a row without completing a key.
const MAX_BREAKS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(250);
const CONCURRENT_INSPECTIONS: usize = 64;
pub(super) const UNKNOWN_TYPE: &str = "its type is unknown or its head is corrupt";

/// One key of the cluster.
#[derive(Debug)]
pub enum Exported {
    /// A string, or a collection whose elements were not requested.
    Record(TypedRecord),
    /// A whole collection.
    Collection(Box<Spool>),
    /// A collection that cannot be read.
    Unreadable {
        /// Its key.
        key: Bytes,
        /// Why.
        reason: &'static str,
    },
}

impl Exported {
    /// Checks the elements against the `length` in the collection's head.
    pub(super) fn collection(spool: Spool, length: u64) -> Self {
        if spool.head().length == length {
            Self::Collection(Box::new(spool))
        } else {
            Self::Unreadable { key: spool.head().key.clone(), reason: "its records are corrupt or incomplete" }
        }
    }
}

enum Feed {
    Closed,
    Stream(Box<Streaming<ExportResponse>>),
    /// For nodes without the Transfer service.
    Scan(Box<Scan>),
}

/// Reads a key range.
pub struct LiveSource {
    client: Client,
    /// The keys that were not handed out yet. A limit of 0 means none.
    rest: ScanOptions,
    omit_elements: bool,
    feed: Feed,
    received: VecDeque<TypedRecord>,
    /// The `next_key` that follows the received records.
    next_key: Option<Bytes>,
    incomplete: Option<Spool>,
    breaks: u32,
}

/// Restricts a range to the keys after `last`.
pub fn resume_after(range: &mut ScanOptions, last: &[u8]) {
    // Nodes refuse a bound that is longer than a key. No key extends one of the maximum length.
    resume_at(range, if last.len() < MAX_KEY_BYTES { key_after(last) } else { prefix_end(last) });
}

/// An empty key lies after all others here.
fn resume_at(range: &mut ScanOptions, key: Bytes) {
    if key.is_empty() || (!range.end.is_empty() && key >= range.end) {
        range.limit = Some(0);
    }
    range.start = key;
}

impl LiveSource {
    /// Reads `range`, whose only limit may be 0.
    pub const fn new(client: Client, range: ScanOptions, omit_elements: bool) -> Self {
        Self {
            client,
            rest: range,
            omit_elements,
            feed: Feed::Closed,
            received: VecDeque::new(),
            next_key: None,
            incomplete: None,
            breaks: 0,
        }
    }

    /// The next key, or `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<Exported>, SourceError> {
        loop {
            while let Some(record) = self.received.pop_front() {
                let key = record.key.clone();
                if let Some(exported) = self.assemble(record)? {
                    resume_after(&mut self.rest, &key);
                    self.breaks = 0;
                    return Ok(Some(exported));
                }
            }
            if let Some(key) = self.next_key.take() {
                resume_at(&mut self.rest, key);
                (self.feed, self.breaks) = (Feed::Closed, 0);
            }
            if self.rest.limit == Some(0) {
                return Ok(None);
            }
            Box::pin(self.receive()).await?;
        }
    }

    /// `None` while more parts of a collection are to come.
    fn assemble(&mut self, record: TypedRecord) -> io::Result<Option<Exported>> {
        let unreadable = |key, reason| Ok(Some(Exported::Unreadable { key, reason }));
        match record.r#type() {
            ValueType::Unspecified if matches!(self.feed, Feed::Scan(_)) => {
                return unreadable(record.key, "the nodes need an upgrade to export collections");
            }
            ValueType::Unspecified => return unreadable(record.key, UNKNOWN_TYPE),
            of if of == ValueType::String || self.omit_elements => return Ok(Some(Exported::Record(record))),
            _ => {}
        }
        let (length, more) = (record.length, record.more);
        let spool = match self.incomplete.take() {
            Some(mut spool) => spool.append(&record.elements).map(|()| spool)?,
            None => Spool::new(record)?,
        };
        if more {
            self.incomplete = Some(spool);
            Ok(None)
        } else {
            Ok(Some(Exported::collection(spool, length)))
        }
    }

    async fn receive(&mut self) -> Result<(), SourceError> {
        match &mut self.feed {
            Feed::Closed => self.feed = Self::open(&self.client, &self.rest, self.omit_elements).await?,
            Feed::Scan(scan) => match scan.next_chunk().await? {
                Some(chunk) => self.received = inspect_all(&self.client, chunk).await?,
                None => self.next_key = Some(Bytes::new()),
            },
            Feed::Stream(stream) => match tokio::time::timeout(self.client.timeout(), stream.message()).await {
                Ok(Ok(Some(response))) => (self.received, self.next_key) = (response.records.into(), response.next_key),
                Ok(Ok(None)) => self.restart(Status::unavailable("the node has stopped")).await?,
                Ok(Err(status)) => self.restart(status).await?,
                Err(_) => self.restart(Status::deadline_exceeded("the node did not respond in time")).await?,
            },
        }
        Ok(())
    }

    async fn open(client: &Client, rest: &ScanOptions, omit_elements: bool) -> Result<Feed, ClientError> {
        match client.open_export(&rest.start, &rest.end, omit_elements).await {
            Err(ClientError::Refused { source, .. }) if source.code() == Code::Unimplemented => {
                Ok(Feed::Scan(Box::new(client.scan(rest.clone()))))
            }
            opened => Ok(Feed::Stream(Box::new(opened?))),
        }
    }

    /// The next stream has another snapshot, so it reads an incomplete collection from its start.
    async fn restart(&mut self, status: Status) -> Result<(), SourceError> {
        use Code::{DataLoss, FailedPrecondition, InvalidArgument, OutOfRange, PermissionDenied, Unauthenticated};
        (self.feed, self.incomplete, self.breaks) = (Feed::Closed, None, self.breaks + 1);
        let lasting = [DataLoss, FailedPrecondition, InvalidArgument, OutOfRange, PermissionDenied, Unauthenticated];
        if self.breaks > MAX_BREAKS || lasting.contains(&status.code()) {
            return Err(SourceError::Stream(Box::new(status)));
        }
        tracing::info!(%status, "resuming the export");
        tokio::time::sleep(PAUSE * self.breaks).await;
        Ok(())
    }
}

/// A scan has neither expiry times nor types, so each record is read again. A standalone node reports neither.
async fn inspect_all(
    client: &Client,
    chunk: Vec<thermocline_client::Record>,
) -> Result<VecDeque<TypedRecord>, ClientError> {
    if client.routes().is_empty() {
        return Ok(chunk.into_iter().map(string).collect());
    }
    let inspections = stream::iter(chunk).map(|record| client.inspect(record.key)).buffered(CONCURRENT_INSPECTIONS);
    let found: Vec<Option<InspectedRecord>> = inspections.try_collect().await?;
    let typed = |found: InspectedRecord| {
        if found.is_collection {
            return TypedRecord { key: found.record.key, ..TypedRecord::default() };
        }
        let since_epoch = found.expires_at.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        TypedRecord { expires_at_ms: since_epoch.map_or(0, |time| time.as_millis() as u64), ..string(found.record) }
    };
    Ok(found.into_iter().flatten().map(typed).collect())
}

fn string(record: thermocline_client::Record) -> TypedRecord {
    TypedRecord { key: record.key, value: record.value, r#type: ValueType::String.into(), ..TypedRecord::default() }
}
