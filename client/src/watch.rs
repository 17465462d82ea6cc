//! Watches: the committed changes of a key range, resumed on another node after a failure.

use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::v1::{self, WatchEventKind};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status, Streaming};

use crate::{Error, KeyRange, Record, connection::KvLine};

const OPERATION: &str = "watch";
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// What to watch.
#[derive(Debug, Clone, Default)]
pub struct WatchOptions(v1::WatchRequest);

impl WatchOptions {
    /// The changes of a range from now on.
    #[must_use]
    pub fn range(range: &KeyRange) -> Self {
        Self(v1::WatchRequest { start: range.start().clone(), end: range.end().clone(), ..Default::default() })
    }

    /// The changes of the keys with a prefix from now on.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        Self(v1::WatchRequest { end: crate::prefix_end(&start), start, ..Default::default() })
    }

    /// Continues after the batch that had this [`WatchBatch::resume_token`].
    #[must_use]
    pub fn resume(mut self, token: impl Into<Bytes>) -> Self {
        self.0.resume_token = token.into();
        self
    }

    /// Starts with the existing records unless it resumes, and resyncs with snapshot pages instead of [`Error::ResyncRequired`].
    #[must_use]
    pub const fn snapshot(mut self, enabled: bool) -> Self {
        self.0.snapshot = enabled;
        self
    }

    /// Omits the values.
    #[must_use]
    pub const fn keys_only(mut self, enabled: bool) -> Self {
        self.0.keys_only = enabled;
        self
    }

    /// The time between empty batches while nothing changes: 10 ms to 5 s. The default is 1 s.
    #[must_use]
    pub fn progress_interval(mut self, interval: Duration) -> Self {
        self.0.progress_interval_ms = u32::try_from(interval.as_millis()).unwrap_or(u32::MAX);
        self
    }
}

/// A committed change.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// A record was written.
    #[non_exhaustive]
    Put {
        /// The record after the write.
        record: Record,
        /// The Unix time in milliseconds at which it expires.
        expires_at_ms: Option<u64>,
        /// Whether it is the head of a Redis collection.
        is_collection: bool,
    },
    /// A key was deleted, or its expired record was reclaimed.
    Delete {
        /// The key.
        key: Bytes,
        /// The version of the delete.
        version: u64,
    },
    /// All keys of a range were deleted.
    DeleteRange {
        /// The range, within the watched one.
        range: KeyRange,
        /// The version of the delete.
        version: u64,
    },
}

/// Changes in order for each key. A batch without changes or a snapshot only reports progress.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WatchBatch {
    /// The changes.
    pub changes: Vec<Change>,
    /// If set, `changes` has a put for every record in this range. Replace what you hold of it.
    pub snapshot: Option<KeyRange>,
    /// The position after this batch. Store it together with the batch's effects to process each change exactly once.
    pub resume_token: Bytes,
    /// The watch has delivered every write that was acknowledged before this time. `None` until it has caught up.
    pub complete_at: Option<std::time::Instant>,
}

/// A running watch. After an error it may be asked again, and continues where it was.
#[derive(Debug)]
pub struct Watch {
    /// By name. The first is in use.
    nodes: Vec<(String, KvLine)>,
    request: v1::WatchRequest,
    timeout: Duration,
    /// The stream, and when its call was sent.
    open: Option<(Streaming<v1::WatchResponse>, Instant)>,
}

impl Watch {
    pub(crate) fn new(nodes: Vec<(String, KvLine)>, options: WatchOptions, timeout: Duration) -> Self {
        Self { nodes, request: options.0, timeout, open: None }
    }

    /// Waits for the next batch. A watch from now starts at its first batch, which is empty. Cancelling the call loses nothing.
    ///
    /// # Errors
    /// [`Error::ResyncRequired`] if the feed no longer has the next changes, [`Error::Refused`] for a bad request or a missing
    /// permission, and [`Error::Unavailable`] if no node serves the watch within the client's timeout after a failure.
    pub async fn next_batch(&mut self) -> Result<WatchBatch, Error> {
        let (mut attempts, mut first_failure) = (0, None);
        loop {
            let source = match self.receive().await {
                Ok(batch) => return Ok(batch),
                Err(status) => Box::new(status),
            };
            let (operation, node) = (OPERATION, self.nodes[0].0.clone());
            self.open = None;
            self.nodes.rotate_left(1);
            attempts += 1;
            let is_late = first_failure.get_or_insert_with(Instant::now).elapsed() >= self.timeout;
            match source.code() {
                Code::OutOfRange => return Err(Error::ResyncRequired(source)),
                // During an upgrade, another node may have the method.
                Code::Unimplemented if (attempts as usize) < self.nodes.len() => {}
                code if !is_transient(code) => return Err(Error::Refused { operation, node, source }),
                _ if is_late => return Err(Error::Unavailable { operation, node, attempts, source }),
                _ => sleep(RECONNECT_PAUSE).await,
            }
        }
    }

    async fn receive(&mut self) -> Result<WatchBatch, Status> {
        let (stream, sent) = match &mut self.open {
            Some(open) => open,
            None => {
                let (mut client, sent) = (self.nodes[0].1.watch_client(), Instant::now());
                let opened = timeout(self.timeout, client.watch(self.request.clone())).await;
                let opened = opened.map_err(|_| Status::unavailable("the node did not respond"))??;
                self.open.insert((opened.into_inner(), sent))
            }
        };
        let response = stream.message().await?.ok_or_else(|| Status::unavailable("the node ended the stream"))?;
        let batch = batch_of(response, *sent)
            .ok_or_else(|| Status::data_loss("the response has an unknown or invalid event"))?;
        self.request.resume_token = batch.resume_token.clone();
        Ok(batch)
    }
}

/// A broken connection has one of several codes.
const fn is_transient(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::Unknown
            | Code::Internal
            | Code::Cancelled
            | Code::DeadlineExceeded
            | Code::ResourceExhausted
    )
}

fn batch_of(response: v1::WatchResponse, sent: Instant) -> Option<WatchBatch> {
    Some(WatchBatch {
        changes: response.events.into_iter().map(change_of).collect::<Option<_>>()?,
        snapshot: response.snapshot.map(|page| KeyRange::new(page.start, page.end)).transpose().ok()?,
        resume_token: response.resume_token,
        complete_at: response
            .complete_through_ms
            .map(|millis| sent.into_std() + Duration::from_millis(millis).min(sent.elapsed())),
    })
}

fn change_of(event: v1::WatchEvent) -> Option<Change> {
    let kind = event.kind();
    let v1::WatchEvent { key, value, version, expires_at_ms, collection, end, .. } = event;
    match kind {
        WatchEventKind::Put => Some(Change::Put {
            record: Record { key, value, version },
            expires_at_ms: (expires_at_ms != 0).then_some(expires_at_ms),
            is_collection: collection,
        }),
        WatchEventKind::Delete => Some(Change::Delete { key, version }),
        WatchEventKind::DeleteRange => Some(Change::DeleteRange { range: KeyRange::new(key, end).ok()?, version }),
        WatchEventKind::Unspecified => None,
    }
}
