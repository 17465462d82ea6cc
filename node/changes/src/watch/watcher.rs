//! One running watch. It starts polls only when the transport asks for a response, so a stalled consumer causes no work.

use std::time::Duration;

use thermocline_kv::{ErrorKind, KvError, Result, printable};
use thermocline_proto::replica::v1::FeedStep;
use thermocline_proto::{device_marker, v1};
use thermocline_shard::feed::Span;
use thermocline_structures::keys;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::plan::{Plan, Planned};
use super::{Watches, interval, response, token};
use crate::feed::strings::{self, LargeStrings};
use crate::feed::{Feed, Polled};

/// How long a node that is down, and may have the missing changes, delays a resync.
const HISTORY_GRACE: Duration = Duration::from_secs(2);
/// As long as a poll waits for its shard.
const RESTORE_WAIT: Duration = Duration::from_secs(15);
const RESTORE_POLL: Duration = Duration::from_millis(200);

pub(super) struct Watcher {
    watches: Watches,
    request: v1::WatchRequest,
    is_edge: bool,
    received: Instant,
    interval: Duration,
    _permit: OwnedSemaphorePermit,
    plan: Plan,
    /// They are tasks so that they finish, and free their connections' windows, while the consumer stalls.
    polls: JoinSet<Result<(u64, FeedStep, Polled)>>,
    sent_mark: Option<Instant>,
    /// No response without events is sent before this time.
    quiet_until: Instant,
}

impl Watcher {
    pub(super) fn admit(watches: Watches, request: v1::WatchRequest, is_edge: bool) -> Result<Self> {
        let permits = if is_edge { &watches.edge_permits } else { &watches.permits };
        let (interval, from_now) = (interval(&request)?, request.resume_token.is_empty() && !request.snapshot);
        let plan = Plan::new(watches.cursor(&request)?, from_now, interval, request.keys_only);
        let _permit = permits.clone().try_acquire_owned().map_err(|_| {
            ErrorKind::Overloaded.error(format!("the node is serving its limit of {} watches", watches.max_watches))
        })?;
        watches.metrics.streams.inc();
        let (received, quiet_until, polls) = (Instant::now(), Instant::now(), JoinSet::new());
        Ok(Self { watches, request, is_edge, received, interval, _permit, plan, polls, sent_mark: None, quiet_until })
    }

    pub(super) async fn next(&mut self) -> Result<v1::WatchResponse> {
        loop {
            self.plan.due().into_iter().for_each(|planned| self.start(planned));
            let has_progress = self.plan.complete_at() > self.sent_mark;
            if has_progress && (self.sent_mark.is_none() || self.quiet_until <= Instant::now()) {
                return Ok(self.respond(Vec::new(), None));
            }
            let next = self.polls.join_next();
            let Ok(done) = (if has_progress { timeout_at(self.quiet_until, next).await } else { Ok(next.await) })
            else {
                continue;
            };
            let (id, step, polled) = done
                .and_then(Result::ok)
                .ok_or_else(|| ErrorKind::Internal.error("a poll of the watch was lost"))??;
            if self.plan.accept(id, &polled)
                && let Some(response) = self.deliver(step, polled)?
            {
                return Ok(response);
            }
        }
    }

    fn start(&mut self, Planned { id, poll, server, pause }: Planned) {
        let (feed, is_edge) = (self.watches.feed.clone(), self.is_edge);
        self.polls.spawn(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            let (step, keys_only) = (poll.step, poll.keys_only);
            if step == FeedStep::Snapshot {
                await_restores(&feed, &poll.cursor.span()).await?;
            }
            let mut polled = feed.read(poll.clone(), server, HISTORY_GRACE).await?;
            if step == FeedStep::Snapshot && !keys_only {
                response::fill_snapshot(&feed.store, &mut polled).await?;
            }
            if is_edge {
                strings::invalidate(&mut polled);
            } else {
                strings::expand(&poll, &mut polled, LargeStrings::Refused)?;
            }
            Ok((id, step, polled))
        });
    }

    fn deliver(&mut self, step: FeedStep, polled: Polled) -> Result<Option<v1::WatchResponse>> {
        if let Some(missing) = &polled.missing {
            self.watches.metrics.resyncs.inc();
            if !self.request.snapshot {
                return Err(resync(missing));
            }
        }
        let snapshot = (step == FeedStep::Snapshot).then(|| polled.cursor.span());
        let mut events: Vec<_> = polled.changes.into_iter().filter_map(response::event_of).collect();
        // An edge may have cached a marker or a mapped key.
        if !self.is_edge && !device_marker::is_marker_range(&self.request.start, &self.request.end) {
            // A range delete may start at a marker and reach beyond them.
            events.retain(|event| !event.end.is_empty() || !device_marker::is_marker(&event.key));
        }
        if !self.is_edge {
            events.retain(|event| !affects_only_mapped_keys(event));
        }
        Ok((snapshot.is_some() || !events.is_empty()).then(|| self.respond(events, snapshot)))
    }

    fn respond(&mut self, events: Vec<v1::WatchEvent>, snapshot: Option<Span>) -> v1::WatchResponse {
        self.watches.metrics.events.inc_by(events.len() as u64);
        (self.sent_mark, self.quiet_until) = (self.plan.complete_at(), Instant::now() + self.interval / 4);
        v1::WatchResponse {
            events,
            snapshot: snapshot.map(|Span { start, end }| v1::SnapshotRange { start, end }),
            resume_token: token::encode(&self.watches.feed.cluster.id, self.plan.cursor()),
            complete_through_ms: self.sent_mark.and_then(|mark| (mark - self.received).as_millis().try_into().ok()),
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.watches.metrics.streams.dec();
    }
}

/// Waits until no restore fences the span.
async fn await_restores(feed: &Feed, span: &Span) -> Result<()> {
    let (range, give_up) = (span.range(), Instant::now() + RESTORE_WAIT);
    while feed.cluster.book.restore_fence.blocks_scan(&range) {
        if Instant::now() >= give_up {
            return Err(ErrorKind::Unavailable.error("the restore of these keys is unfinished; resume the watch later"));
        }
        sleep(RESTORE_POLL).await;
    }
    Ok(())
}

pub(super) fn resync(missing: &Span) -> KvError {
    ErrorKind::FeedGap.error(format!(
        "the change feed does not reach back to this watch's position for the keys from \"{}\"; resync with a snapshot",
        printable(&missing.start)
    ))
}

/// Mapped keys are those of the Redis port that are not their own names.
fn affects_only_mapped_keys(event: &v1::WatchEvent) -> bool {
    event.key.starts_with(keys::PREFIX) && (event.end.is_empty() || event.end.starts_with(keys::PREFIX))
}
