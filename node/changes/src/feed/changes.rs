//! `Cuts.ReadChanges`: makes the polls of a [`Batch`].

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::replica::v1::{FeedCursor, FeedStep};
use thermocline_proto::v1;
use thermocline_shard::feed::{Cursor, Span};
use tokio::time::Instant;

use super::batch::Batch;
use super::{Feed, Poll, Polled};

/// Each can hold a record of the maximum size.
const CONCURRENT_POLLS: usize = 4;
/// No round starts after this time.
const BATCH_TIME: Duration = Duration::from_secs(2);
/// How long a node that is down, and may have the missing changes, delays a call that finds gaps.
const HISTORY_GRACE: Duration = Duration::from_secs(20);
/// A round ends early after this time.
const CALL_TIME: Duration = Duration::from_secs(30);

impl Feed {
    #[inline(never)]
    pub fn read_changes<'a>(
        &'a self,
        request: &'a v1::ReadChangesRequest,
    ) -> BoxFuture<'a, Result<v1::ReadChangesResponse>> {
        Box::pin(async move {
            let after = cursor_of("after", request.after.as_ref())?
                .ok_or_else(|| ErrorKind::Invalid.error("after is missing"))?;
            let ranges = match cursor_of("through", request.through.as_ref())? {
                Some(through) => through.parts().map(|(span, position)| (span, Some(position))).collect(),
                None => self.shards_of(after.span()).await.into_iter().map(|span| (span, None)).collect(),
            };
            let (mut batch, started) = (Batch::new(after, ranges), Instant::now());
            while !batch.is_done() && started.elapsed() < BATCH_TIME {
                let mut pages = stream::iter(batch.round())
                    .map(|poll| self.read_page(poll, started))
                    .buffer_unordered(CONCURRENT_POLLS);
                while let Some(page) = pages.next().await {
                    let (poll, polled) = page?;
                    batch.accept(&poll, polled)?;
                    if batch.is_done() || started.elapsed() >= CALL_TIME {
                        break;
                    }
                }
            }
            Ok(batch.finish())
        })
    }

    async fn read_page(&self, poll: Poll, started: Instant) -> Result<(Poll, Polled)> {
        let mut polled = self.read(poll.clone(), None, HISTORY_GRACE.saturating_sub(started.elapsed())).await?;
        if self.precedes_recovery(&poll).await? {
            let span = polled.cursor.span();
            let cursor = poll.cursor.slice(&span);
            polled = Polled { cursor, changes: Vec::new(), complete_at: None, missing: Some(span), ..polled };
        }
        Ok((poll, polled))
    }

    /// Whether the shard may have been recovered since the poll's cut. A survivor commits its whole log, so it can have other
    /// changes at the cut's positions than the lost replicas had.
    async fn precedes_recovery(&self, poll: &Poll) -> Result<bool> {
        let floor = self.cluster.book.fence().map_or(0, |fence| fence.version_floor);
        if poll.through.is_none_or(|through| through >= floor) {
            return Ok(false);
        }
        let head = self.read(Poll::bulk(poll.cursor.clone(), FeedStep::Start), None, Duration::ZERO).await?;
        Ok(head.cursor.parts().any(|(_, position)| position >= floor))
    }

    /// Divides a span at the known shard boundaries. The polls find the others.
    async fn shards_of(&self, mut rest: Span) -> Vec<Span> {
        let mut spans = Vec::new();
        loop {
            let end = self.cluster.router.owner(&rest.start).await.ok().map(|route| route.end);
            let Some(end) = end.filter(|end| rest.start < *end && *end < rest.end) else { break };
            spans.push(rest.until(&end));
            rest.start = end;
        }
        spans.push(rest);
        spans
    }
}

pub(super) fn cursor_of(field: &str, positions: Option<&v1::Positions>) -> Result<Option<Cursor>> {
    let Some(v1::Positions { bounds, positions }) = positions.cloned() else { return Ok(None) };
    Cursor::decode(&FeedCursor { bounds, positions }).map(Some).ok_or_else(|| {
        ErrorKind::Invalid.error(format!("{field} needs ascending bounds up to FF FF, and a position between each two"))
    })
}
