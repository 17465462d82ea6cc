//! One running watch. It starts polls only when the transport asks for a response, so a stalled consumer causes no work.

use std::sync::Arc;
use std::time::Duration;

use thermocline_proto::replica::v1::FeedStep;
use thermocline_proto::{device_marker, v1};
use thermocline_shard::feed::Span;
use thermocline_structures::keys;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use super::plan::{Plan, Planned};
use super::{Polled, WatchService, response, token};
use crate::owned_range::printable;

/// How long a node that is down, and may have the missing changes, delays a resync.
const HISTORY_GRACE: Duration = Duration::from_secs(2);

/// What a call asked for, beside its polls.
pub(super) struct Call {
    pub(super) received: Instant,
    pub(super) interval: Duration,
    pub(super) wants_snapshots: bool,
    pub(super) wants_markers: bool,
    /// The keys of the Redis port that are not their own names.
    pub(super) wants_mapped_keys: bool,
    pub(super) _permit: OwnedSemaphorePermit,
}

pub(super) struct Watcher {
    service: WatchService,
    call: Call,
    plan: Plan,
    /// They are tasks so that they finish, and free their connections' windows, while the consumer stalls.
    polls: JoinSet<Result<(u64, FeedStep, Polled), Status>>,
    sent_mark: Option<Instant>,
    /// No response without events is sent before this time.
    quiet_until: Instant,
}

impl Watcher {
    pub(super) fn new(service: WatchService, call: Call, plan: Plan) -> Self {
        service.metrics.streams.inc();
        Self { service, quiet_until: call.received, call, plan, polls: JoinSet::new(), sent_mark: None }
    }

    pub(super) async fn next(&mut self) -> Result<v1::WatchResponse, Status> {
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
            let (id, step, polled) =
                done.and_then(Result::ok).ok_or_else(|| Status::internal("a poll of the watch was lost"))??;
            if self.plan.accept(id, &polled)
                && let Some(response) = self.deliver(step, polled)?
            {
                return Ok(response);
            }
        }
    }

    fn start(&mut self, Planned { id, poll, server, pause }: Planned) {
        let (feed, store) = (self.service.feed.clone(), Arc::clone(&self.service.store));
        self.polls.spawn(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            let (step, keys_only) = (poll.step, poll.keys_only);
            if step == FeedStep::Snapshot {
                feed.await_restores(&poll.cursor.span()).await?;
            }
            let mut polled = feed.read(poll, server, HISTORY_GRACE).await?;
            if step == FeedStep::Snapshot && !keys_only {
                response::fill_snapshot(&store, &mut polled).await?;
            }
            Ok((id, step, polled))
        });
    }

    fn deliver(&mut self, step: FeedStep, polled: Polled) -> Result<Option<v1::WatchResponse>, Status> {
        if let Some(missing) = &polled.missing {
            self.service.metrics.resyncs.inc();
            if !self.call.wants_snapshots {
                return Err(resync(missing));
            }
        }
        let snapshot = (step == FeedStep::Snapshot).then(|| polled.cursor.span());
        let mut events: Vec<_> = polled.changes.into_iter().filter_map(response::event_of).collect();
        if !self.call.wants_markers {
            // A range delete may start at a marker and reach beyond them.
            events.retain(|event| !event.end.is_empty() || !device_marker::is_marker(&event.key));
        }
        if !self.call.wants_mapped_keys {
            events.retain(|event| !affects_only_mapped_keys(event));
        }
        Ok((snapshot.is_some() || !events.is_empty()).then(|| self.respond(events, snapshot)))
    }

    fn respond(&mut self, events: Vec<v1::WatchEvent>, snapshot: Option<Span>) -> v1::WatchResponse {
        self.service.metrics.events.inc_by(events.len() as u64);
        (self.sent_mark, self.quiet_until) = (self.plan.complete_at(), Instant::now() + self.call.interval / 4);
        v1::WatchResponse {
            events,
            snapshot: snapshot.map(|Span { start, end }| v1::SnapshotRange { start, end }),
            resume_token: token::encode(&self.service.feed.cluster.id, self.plan.cursor()),
            complete_through_ms: self
                .sent_mark
                .and_then(|mark| (mark - self.call.received).as_millis().try_into().ok()),
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.service.metrics.streams.dec();
    }
}

pub(super) fn resync(missing: &Span) -> Status {
    Status::out_of_range(format!(
        "the change feed does not reach back to this watch's position for the keys from \"{}\"; resync with a snapshot",
        printable(&missing.start)
    ))
}

fn affects_only_mapped_keys(event: &v1::WatchEvent) -> bool {
    event.key.starts_with(keys::PREFIX) && (event.end.is_empty() || event.end.starts_with(keys::PREFIX))
}
