//! Serves polls from this node's journal and replicas.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Engine, TieredRecord};
use thermocline_kv::environment::Topology;
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind, FeedPage, FeedPoll, FeedStep, feed_server};
use thermocline_shard::feed::{Cursor, Head, Page, Reached, Span, Tail};
use thermocline_shard::host::{Consistency, Reading, Resident};
use thermocline_shard::operation::{api_type, is_expired};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Request, Response, Status};

use super::{Feed, Poll};
use crate::service::status;
use crate::telemetry::chain;

/// A watch polls all its shards at once for pages of this size.
const SMALL_PAGE_BYTES: usize = 16 << 10;
/// The most that a poll can ask for.
const MAX_PAGE_BYTES: usize = 2 << 20;
/// How often writes to other keys of the shard can wake a waiting poll.
const MAX_WAKEUPS: u32 = 20;

#[tonic::async_trait]
impl feed_server::Feed for Feed {
    async fn poll(&self, request: Request<FeedPoll>) -> Result<Response<FeedPage>, Status> {
        self.serve(&Poll::decode(request.get_ref())?).await.map(Response::new)
    }
}

/// A local data replica, and the polled keys that it has.
struct Source {
    resident: Arc<Resident<Engine>>,
    tail: Arc<Tail>,
    span: Span,
    shard_end: Bytes,
}

impl Source {
    /// Waits until the replica has every acknowledged write of the span. A replica that is cut off from its leader fails.
    async fn barrier(&self) -> Result<(Reading<Engine>, u64), Status> {
        let consistency = if self.resident.replica().leads() { Consistency::Leader } else { Consistency::Follower };
        let reading = self.resident.begin_read(&self.span.range(), consistency).await;
        let reading = reading.map_err(|error| Status::unavailable(chain(&error)))?;
        let position = self.position(self.tail.head().borrow().as_ref())?;
        Ok((reading, position))
    }

    fn position(&self, head: Option<&Head>) -> Result<u64, Status> {
        head.filter(|head| head.span.covers(&self.span)).map(|head| head.position).ok_or_else(changed)
    }
}

impl Feed {
    pub(super) async fn serve(&self, poll: &Poll) -> Result<FeedPage, Status> {
        let page = self.page(poll).await?;
        // Checked last, because a pause usually begins while the poll waits.
        if self.cluster.may_be_fenced() {
            return Err(Status::unavailable("the node was paused, and has not confirmed that it is still a member"));
        }
        Ok(page)
    }

    async fn page(&self, poll: &Poll) -> Result<FeedPage, Status> {
        if poll.step == FeedStep::History {
            return self.history(poll).await;
        }
        let source = self.source(&poll.cursor.span());
        let source = source.ok_or_else(|| Status::unavailable("the node has no data replica of the shard"))?;
        let page = match poll.step {
            FeedStep::Start => {
                let (_, position) = source.barrier().await?;
                let cursor = Cursor::new(source.span.clone(), position);
                FeedPage { complete_after_us: Some(0), ..page_of(&cursor, Vec::new()) }
            }
            FeedStep::Snapshot => {
                let page = self.snapshot(&source, poll).await;
                page.map_err(|status| self.cluster.resumable(&source.span.start, status))?
            }
            FeedStep::Changes | FeedStep::History => self.changes(&source, poll).await?,
        };
        Ok(FeedPage { shard_end: source.shard_end, ..page })
    }

    /// A follower applies commits late, so it passes a barrier before it reports that it has nothing.
    async fn history(&self, poll: &Poll) -> Result<FeedPage, Status> {
        let (mut cursor, mut page) = (poll.cursor.clone(), self.empty_page(poll));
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

    async fn changes(&self, source: &Source, poll: &Poll) -> Result<FeedPage, Status> {
        let (arrived, journal) = (Instant::now(), &self.cluster.journal);
        let (mut cursor, mut page) = (poll.cursor.slice(&source.span), self.empty_page(poll));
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
        let (_, head) = source.barrier().await?;
        // A position beyond a barrier belongs to a history that this cluster has lost.
        let ahead = cursor.parts().find(|(_, position)| *position > head).map(|(span, _)| Reached::Gap(span));
        let reached = ahead.unwrap_or_else(|| journal.read(&mut cursor, poll.target(head), &mut page));
        let mut page = page_of(&cursor, page.into_changes());
        match reached {
            Reached::Target => page.complete_after_us = Some(micros(waited)),
            Reached::Gap(span) => page.missing = Some(cursor.slice(&span).encode()),
            _ => {}
        }
        Ok(page)
    }

    /// Each page has its own engine snapshot and position, so a slow consumer holds no snapshot.
    async fn snapshot(&self, source: &Source, poll: &Poll) -> Result<FeedPage, Status> {
        let (reading, _) = source.barrier().await?;
        // The clock of a quiet shard stands still.
        let now_ms = reading.clock_ms().max(self.cluster.host.now_millis());
        let (engine, tail, span) =
            (Arc::clone(self.cluster.host.store()), Arc::clone(&source.tail), source.span.clone());
        let page_bytes = self.page_bytes;
        let read = tokio::task::spawn_blocking(move || {
            let (position, snapshot) = tail.snapshot(&span, || engine.hold_snapshot()).ok_or_else(changed)?;
            let page = snapshot.and_then(|snapshot| snapshot.confine(span.range()).page(&span.start, page_bytes));
            page.map(|page| (position, page)).map_err(|error| status::of_engine(&error))
        });
        let (position, page) = read.await.map_err(|error| Status::unavailable(chain(&error)))??;
        reading.confirm().map_err(|error| Status::unavailable(chain(&error)))?;
        let span = page.next.map_or_else(|| source.span.clone(), |next| source.span.until(&next.into()));
        let live = page.records.into_iter().filter(|record| !is_expired(record.attributes.expires_at_ms, now_ms));
        let put = |TieredRecord { key, value, version, attributes, .. }| FeedChange {
            kind: FeedChangeKind::Put.into(),
            key,
            value: if poll.keys_only { Bytes::new() } else { value },
            position,
            version,
            expires_at_ms: attributes.expires_at_ms,
            record_type: api_type(attributes.record_type).into(),
        };
        Ok(page_of(&Cursor::new(span, position), live.map(put).collect()))
    }

    fn empty_page(&self, poll: &Poll) -> Page {
        if poll.bulk {
            Page::new(
                poll.page_bytes
                    .map_or(self.page_bytes, |bytes| (bytes as usize).clamp(SMALL_PAGE_BYTES, MAX_PAGE_BYTES)),
                poll.keys_only,
            )
        } else {
            Page::strict(SMALL_PAGE_BYTES, poll.keys_only)
        }
    }
}

fn page_of(cursor: &Cursor, changes: Vec<FeedChange>) -> FeedPage {
    FeedPage { cursor: Some(cursor.encode()), changes, ..FeedPage::default() }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or_default()
}

fn changed() -> Status {
    Status::unavailable("the shard has changed or its replica is stalled")
}
