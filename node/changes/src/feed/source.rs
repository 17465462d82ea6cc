//! Serves polls from this node's journal and replicas.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, TieredRecord};
use thermocline_kv::environment::Topology;
use thermocline_kv::{ErrorKind, KvError, Result};
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind, FeedPage, FeedPoll, FeedStep};
use thermocline_proto::v1::RecordType;
use thermocline_shard::feed::{Cursor, Head, Page, Reached, Span, Tail};
use thermocline_shard::host::{Consistency, Resident};
use thermocline_shard::operation::{api_type, is_string_head};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Feed, PAGE_BYTES, Poll};
use crate::calls::unavailable;

/// A watch polls all its shards at once for pages of this size.
const SMALL_PAGE_BYTES: usize = 16 << 10;
/// The most that a poll can ask for.
const MAX_PAGE_BYTES: usize = 2 << 20;
/// How often writes to other keys of the shard can wake a waiting poll.
const MAX_WAKEUPS: u32 = 20;

/// A local data replica, and the polled keys that it has.
struct Source {
    resident: Arc<Resident<Engine>>,
    tail: Arc<Tail>,
    span: Span,
    shard_end: Bytes,
}

impl Source {
    fn consistency(&self) -> Consistency {
        if self.resident.replica().leads() { Consistency::Leader } else { Consistency::Follower }
    }

    /// Waits until the replica has every acknowledged write of the span. A replica that is cut off from its leader fails.
    async fn barrier(&self) -> Result<u64> {
        self.resident.begin_read(&self.span.range(), self.consistency()).await.map_err(unavailable)?;
        self.position(self.tail.head().borrow().as_ref())
    }

    fn position(&self, head: Option<&Head>) -> Result<u64> {
        head.filter(|head| head.span.covers(&self.span)).map(|head| head.position).ok_or_else(changed)
    }
}

impl Feed {
    pub async fn serve_peer(&self, poll: &FeedPoll) -> Result<FeedPage> {
        self.serve(&Poll::decode(poll)?).await
    }

    pub(super) async fn serve(&self, poll: &Poll) -> Result<FeedPage> {
        let page = self.page(poll).await?;
        // Checked last, because a pause usually begins while the poll waits.
        if self.cluster.may_be_fenced() {
            return Err(
                ErrorKind::Unavailable.error("the node was paused, and has not confirmed that it is still a member")
            );
        }
        Ok(page)
    }

    async fn page(&self, poll: &Poll) -> Result<FeedPage> {
        if poll.step == FeedStep::History {
            return self.history(poll).await;
        }
        let source = self.source(&poll.cursor.span());
        let source = source.ok_or_else(|| ErrorKind::Unavailable.error("the node has no data replica of the shard"))?;
        let page = match poll.step {
            FeedStep::Start => {
                let cursor = Cursor::new(source.span.clone(), source.barrier().await?);
                FeedPage { complete_after_us: Some(0), ..page_of(&cursor, Vec::new()) }
            }
            FeedStep::Snapshot => self.snapshot(&source, poll).await.map_err(|error| {
                if self.cluster.fails_over(&source.resident, &error) {
                    ErrorKind::Unavailable.error(error.message())
                } else {
                    error
                }
            })?,
            FeedStep::Changes | FeedStep::History => self.changes(&source, poll).await?,
        };
        Ok(FeedPage { shard_end: source.shard_end, ..page })
    }

    /// A follower applies commits late, so it passes a barrier before it reports that it has nothing.
    async fn history(&self, poll: &Poll) -> Result<FeedPage> {
        let (mut cursor, mut page) = (poll.cursor.clone(), empty_page(poll));
        self.cluster.journal.read(&mut cursor, poll.target(u64::MAX), &mut page);
        if cursor == poll.cursor
            && let Some(source) = self.source(&cursor.span())
        {
            source.barrier().await?;
            self.cluster.journal.read(&mut cursor, poll.target(u64::MAX), &mut page);
        }
        Ok(page_of(&cursor, page.into_changes()))
    }

    fn source(&self, span: &Span) -> Option<Source> {
        let resident = self.cluster.host.owner(&span.start)?;
        let tail = self.cluster.journal.tail(resident.replica().id())?;
        let shard = tail.head().borrow().as_ref()?.span.clone();
        shard.contains(&span.start).then(|| Source {
            resident,
            tail,
            span: span.until(&shard.end),
            shard_end: shard.end,
        })
    }

    async fn changes(&self, source: &Source, poll: &Poll) -> Result<FeedPage> {
        let (arrived, journal) = (Instant::now(), &self.cluster.journal);
        let (mut cursor, mut page) = (poll.cursor.slice(&source.span), empty_page(poll));
        let (mut heads, deadline, mut next_wakeup) = (source.tail.head(), arrived + poll.wait, arrived);
        while Instant::now() < deadline {
            let head = source.position(heads.borrow_and_update().as_ref())?;
            let is_idle = journal.read(&mut cursor, poll.target(head), &mut page) == Reached::Target && page.is_empty();
            if !is_idle || timeout_at(deadline, heads.changed()).await.is_err() {
                break;
            }
            sleep_until(next_wakeup.min(deadline)).await;
            next_wakeup = Instant::now() + poll.wait / MAX_WAKEUPS;
        }
        let waited = arrived.elapsed();
        let head = source.barrier().await?;
        // A position beyond a barrier belongs to a history that this cluster has lost.
        let ahead = cursor.parts().find(|(_, position)| *position > head).map(|(span, _)| Reached::Gap(span));
        let reached = ahead.unwrap_or_else(|| journal.read(&mut cursor, poll.target(head), &mut page));
        let mut page = page_of(&cursor, page.into_changes());
        match reached {
            Reached::Target => page.complete_after_us = Some(waited.as_micros().try_into().unwrap_or_default()),
            Reached::Gap(span) => page.missing = Some(cursor.slice(&span).encode()),
            _ => {}
        }
        Ok(page)
    }

    /// Each page has its own engine snapshot and position, so a slow consumer holds no snapshot.
    async fn snapshot(&self, source: &Source, poll: &Poll) -> Result<FeedPage> {
        // The clock of a quiet shard stands still.
        let (range, tail, now_ms) = (source.span.range(), Arc::clone(&source.tail), self.cluster.host.now_millis());
        let mut pages = self.store.ranges().stored(&source.resident, range, source.consistency(), tail, now_ms).await?;
        let (position, page) = (pages.position(), pages.next(bulk_bytes(poll)).await?);
        let span = page.next.map_or_else(|| source.span.clone(), |next| source.span.until(&next.into()));
        let put = |TieredRecord { key, value, version, attributes, .. }| {
            let stored = api_type(attributes.record_type);
            let record_type = if poll.keys_only && is_string_head(stored, &value) { RecordType::Plain } else { stored };
            FeedChange {
                kind: FeedChangeKind::Put.into(),
                key,
                value: if poll.keys_only { Bytes::new() } else { value },
                position,
                version,
                expires_at_ms: attributes.expires_at_ms,
                record_type: record_type.into(),
            }
        };
        Ok(page_of(&Cursor::new(span, position), page.records.into_iter().map(put).collect()))
    }
}

fn bulk_bytes(poll: &Poll) -> usize {
    poll.page_bytes.map_or(PAGE_BYTES, |bytes| (bytes as usize).clamp(SMALL_PAGE_BYTES, MAX_PAGE_BYTES))
}

fn empty_page(poll: &Poll) -> Page {
    if poll.bulk { Page::new(bulk_bytes(poll), poll.keys_only) } else { Page::strict(SMALL_PAGE_BYTES, poll.keys_only) }
}

fn page_of(cursor: &Cursor, changes: Vec<FeedChange>) -> FeedPage {
    FeedPage { cursor: Some(cursor.encode()), changes, ..FeedPage::default() }
}

pub(crate) fn changed() -> KvError {
    ErrorKind::Unavailable.error("the shard has changed or its replica is stalled")
}
