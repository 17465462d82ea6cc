//! Decides the polls of one watch. Pure.
//!
//! The watched range is divided into *lanes*, one for each shard, which follow splits and merges. A lane has one poll in flight,
//! which keeps each key's changes in order. Only one lane at a time makes a bulk poll, which bounds the watch's memory.

use std::time::Duration;

use thermocline_proto::replica::v1::FeedStep;
use thermocline_shard::NodeId;
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};
use tokio::time::Instant;

use crate::feed::{Poll, Polled};

/// The least time between a lane's polls once it has caught up. Changes are batched meanwhile.
const MIN_PAUSE: Duration = Duration::from_millis(5);
/// Bounds the poll rate of a watch over many busy shards.
const PAUSE_PER_LANE: Duration = Duration::from_millis(1);

#[derive(Debug, Clone)]
struct Lane {
    span: Span,
    /// The id of its latest poll.
    poll: u64,
    is_polling: bool,
    has_backlog: bool,
    complete_at: Option<Instant>,
    server: Option<NodeId>,
}

/// A poll to make after a pause.
pub(super) struct Planned {
    pub(super) id: u64,
    pub(super) poll: Poll,
    pub(super) server: Option<NodeId>,
    pub(super) pause: Duration,
}

pub(super) struct Plan {
    cursor: Cursor,
    /// In key order, without gaps.
    lanes: Vec<Lane>,
    last_poll: u64,
    bulk_poll: Option<u64>,
    /// Ranges without a position get the current one, instead of a snapshot.
    is_starting: bool,
    interval: Duration,
    keys_only: bool,
}

impl Plan {
    pub(super) fn new(cursor: Cursor, from_now: bool, interval: Duration, keys_only: bool) -> Self {
        let lane = Lane {
            span: cursor.span(),
            poll: 0,
            is_polling: false,
            has_backlog: false,
            complete_at: None,
            server: None,
        };
        Self { cursor, lanes: vec![lane], last_poll: 0, bulk_poll: None, is_starting: from_now, interval, keys_only }
    }

    pub(super) const fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// The accepted pages have every write that was acknowledged before this time.
    pub(super) fn complete_at(&self) -> Option<Instant> {
        self.lanes.iter().map(|lane| lane.complete_at).min().flatten()
    }

    /// The polls that can start now. The lane that has waited longest gets the bulk poll.
    pub(super) fn due(&mut self) -> Vec<Planned> {
        let mut idle: Vec<_> = (0..self.lanes.len()).filter(|index| !self.lanes[*index].is_polling).collect();
        idle.sort_by_key(|index| self.lanes[*index].poll);
        let pause = PAUSE_PER_LANE.mul_f64(self.lanes.len() as f64).max(MIN_PAUSE);
        let mut due = Vec::new();
        for index in idle {
            let poll = self.next_poll(&self.lanes[index]).filter(|poll| !poll.bulk || self.bulk_poll.is_none());
            let Some(mut poll) = poll else { continue };
            self.last_poll += 1;
            if poll.bulk {
                self.bulk_poll = Some(self.last_poll);
            }
            let (lane, pause) = (&mut self.lanes[index], pause.min(poll.wait));
            (lane.poll, lane.is_polling) = (self.last_poll, true);
            poll.wait -= pause;
            due.push(Planned { id: lane.poll, poll, server: lane.server, pause });
        }
        due
    }

    fn next_poll(&self, lane: &Lane) -> Option<Poll> {
        let cursor = self.cursor.slice(&lane.span);
        let poll = |cursor, step, bulk| Poll { bulk, keys_only: self.keys_only, ..Poll::bulk(cursor, step) };
        Some(match cursor.unsynced() {
            None if self.is_starting => return None,
            Some(_) if self.is_starting => poll(cursor, FeedStep::Start, false),
            _ if lane.has_backlog => poll(cursor, FeedStep::Changes, true),
            Some(span) => poll(cursor.slice(&span), FeedStep::Snapshot, true),
            None if lane.complete_at.is_none() => poll(cursor, FeedStep::Changes, false),
            None => Poll { wait: self.interval, ..poll(cursor, FeedStep::Changes, false) },
        })
    }

    /// Advances by a poll's result. `false`: its lane has been merged meanwhile, and the page must be dropped.
    pub(super) fn accept(&mut self, id: u64, polled: &Polled) -> bool {
        self.bulk_poll.take_if(|bulk| *bulk == id);
        let Some(index) = self.lanes.iter().position(|lane| lane.poll == id && lane.is_polling) else { return false };
        self.cursor.update(&polled.cursor);
        if let Some(missing) = &polled.missing {
            self.cursor.set(missing, UNSYNCED);
        }
        self.lanes[index].is_polling = false;
        self.split(index, polled);
        let lane = &mut self.lanes[index];
        // Changes alternate with snapshot pages, so the earlier pages stay within the journal's reach.
        lane.has_backlog = polled.complete_at.is_none();
        let is_synced = self.cursor.slice(&lane.span).unsynced().is_none();
        lane.complete_at = lane.complete_at.max(polled.complete_at).filter(|_| is_synced);
        lane.server = Some(polled.server);
        self.merge(index, polled);
        self.is_starting = self.is_starting && self.cursor.unsynced().is_some();
        true
    }

    fn split(&mut self, index: usize, polled: &Polled) {
        let lane = &mut self.lanes[index];
        if lane.span.start < polled.shard_end && polled.shard_end < lane.span.end {
            let end = std::mem::replace(&mut lane.span.end, polled.shard_end.clone());
            let right = Lane { span: Span { start: polled.shard_end.clone(), end }, server: None, ..lane.clone() };
            self.lanes.insert(index + 1, right);
        }
    }

    fn merge(&mut self, index: usize, polled: &Polled) {
        while self.lanes.get(index + 1).is_some_and(|right| right.span.start < polled.shard_end) {
            let right = self.lanes.remove(index + 1);
            let lane = &mut self.lanes[index];
            (lane.span.end, lane.complete_at) = (right.span.end, lane.complete_at.min(right.complete_at));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(planned: &Planned, shard_end: &'static str, position: u64, complete_at: Option<Instant>) -> Polled {
        let cursor = Cursor::new(planned.poll.cursor.span().until(&shard_end.into()), position);
        Polled {
            cursor,
            changes: Vec::new(),
            shard_end: shard_end.into(),
            complete_at,
            missing: None,
            server: NodeId(1),
        }
    }

    /// A watch of `a..z` whose first poll has found a shard boundary at `m`.
    fn two_lanes(now: Instant) -> (Plan, Vec<Planned>) {
        let mut plan = Plan::new(Cursor::new(Span::new(b"a", b"z").unwrap(), 1), false, Duration::from_secs(1), false);
        let first = plan.due().remove(0);
        assert!(plan.accept(first.id, &result(&first, "m", 2, Some(now))));
        let due = plan.due();
        (plan, due)
    }

    #[test]
    fn the_progress_mark_is_that_of_the_slowest_shard() {
        let now = Instant::now();
        let (mut plan, due) = two_lanes(now);
        plan.accept(due[0].id, &result(&due[0], "m", 3, Some(now + MIN_PAUSE)));
        assert_eq!(plan.complete_at(), None);
        plan.accept(due[1].id, &result(&due[1], "z", 3, Some(now)));
        assert_eq!(plan.complete_at(), Some(now));
    }

    #[test]
    fn a_merge_drops_the_poll_of_the_absorbed_lane() {
        let now = Instant::now();
        let (mut plan, due) = two_lanes(now);
        assert!(plan.accept(due[0].id, &result(&due[0], "z", 3, Some(now))));
        assert!(!plan.accept(due[1].id, &result(&due[1], "z", 9, Some(now))));
        assert_eq!((plan.cursor().position(b"n"), plan.complete_at(), plan.due().len()), (1, None, 1));
    }

    #[test]
    fn lanes_with_a_backlog_take_turns() {
        let (mut plan, due) = two_lanes(Instant::now());
        plan.accept(due[0].id, &result(&due[0], "m", 3, None));
        plan.accept(due[1].id, &result(&due[1], "z", 3, None));
        for end in ["m", "z", "m"] {
            let due = plan.due();
            assert!(due.len() == 1 && due[0].poll.bulk && due[0].poll.cursor.span().end == end);
            plan.accept(due[0].id, &result(&due[0], end, 4, None));
        }
    }
}
