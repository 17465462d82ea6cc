//! A poll and its result, checked. `feed.proto` describes the fields.

use std::time::Duration;

use bytes::Bytes;
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::replica::v1::{FeedChange, FeedCursor, FeedPage, FeedPoll, FeedStep};
use thermocline_shard::NodeId;
use thermocline_shard::feed::{Cursor, Span};
use tokio::time::Instant;

#[derive(Debug, Clone)]
pub(crate) struct Poll {
    pub(crate) cursor: Cursor,
    pub(crate) step: FeedStep,
    pub(crate) wait: Duration,
    pub(crate) bulk: bool,
    pub(crate) keys_only: bool,
    pub(crate) through: Option<u64>,
    pub(crate) page_bytes: Option<u32>,
}

impl Poll {
    /// A poll for a full page with values, which does not wait.
    pub(crate) const fn bulk(cursor: Cursor, step: FeedStep) -> Self {
        Self { cursor, step, wait: Duration::ZERO, bulk: true, keys_only: false, through: None, page_bytes: None }
    }

    /// The position to read up to, in a journal that ends at `head`.
    pub(super) fn target(&self, head: u64) -> u64 {
        self.through.map_or(head, |through| through.min(head))
    }

    pub(super) fn decode(message: &FeedPoll) -> Result<Self> {
        let (cursor, wait) = (cursor_of(message.cursor.as_ref())?, Duration::from_millis(message.wait_ms.into()));
        let FeedPoll { bulk, keys_only, through, page_bytes, .. } = *message;
        Ok(Self { cursor, step: message.step(), wait, bulk, keys_only, through, page_bytes })
    }

    pub(super) fn encode(&self) -> FeedPoll {
        FeedPoll {
            cursor: Some(self.cursor.encode()),
            step: self.step.into(),
            wait_ms: u32::try_from(self.wait.as_millis()).unwrap_or(u32::MAX),
            bulk: self.bulk,
            keys_only: self.keys_only,
            through: self.through,
            page_bytes: self.page_bytes,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Polled {
    pub(crate) cursor: Cursor,
    pub(crate) changes: Vec<FeedChange>,
    pub(crate) shard_end: Bytes,
    /// The ranges with a position have every write that was acknowledged before this time.
    pub(crate) complete_at: Option<Instant>,
    /// A range that needs a resync.
    pub(crate) missing: Option<Span>,
    pub(crate) server: NodeId,
}

impl Polled {
    /// The poll was `sent` before the server received it, so network delay only makes `complete_at` earlier.
    pub(super) fn decode(page: FeedPage, server: NodeId, sent: Instant) -> Result<Self> {
        Ok(Self {
            cursor: cursor_of(page.cursor.as_ref())?,
            changes: page.changes,
            shard_end: Bytes::copy_from_slice(&page.shard_end),
            complete_at: page.complete_after_us.map(|micros| sent + Duration::from_micros(micros).min(sent.elapsed())),
            missing: page.missing.as_ref().and_then(Cursor::decode).map(|cursor| cursor.span()),
            server,
        })
    }
}

fn cursor_of(message: Option<&FeedCursor>) -> Result<Cursor> {
    message.and_then(Cursor::decode).ok_or_else(|| ErrorKind::Invalid.error("the feed cursor is malformed"))
}
