//! Plans the polls of one `Cuts.ReadChanges` call, and assembles its response. Pure.
//!
//! The call polls in rounds. A round has one poll for each unfinished key range, so a key's changes stay in order and a busy shard
//! does not starve the others.

use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::replica::v1::{FeedChange, FeedChangeKind, FeedCursor, FeedStep};
use thermocline_proto::v1::{self, record_change::Kind};
use thermocline_shard::feed::{Cursor, Span, UNSYNCED, change_bytes};

use super::{Poll, Polled};

const RESPONSE_BYTES: usize = 4 << 20;

pub(super) struct Batch {
    cursor: Cursor,
    changes: Vec<v1::RecordChange>,
    gaps: Vec<v1::KeyInterval>,
    room: usize,
    next_round: Vec<Poll>,
    /// The polls whose results are not accepted yet, including those of the next round.
    unfinished: usize,
}

impl Batch {
    /// Reads each of the disjoint `ranges` through a position, or else through its latest change.
    pub(super) fn new(cursor: Cursor, ranges: Vec<(Span, Option<u64>)>) -> Self {
        let mut batch = Self {
            cursor,
            changes: Vec::new(),
            gaps: Vec::new(),
            room: RESPONSE_BYTES,
            next_round: Vec::new(),
            unfinished: 0,
        };
        for (span, through) in ranges {
            batch.plan(batch.cursor.slice(&span), through);
        }
        batch
    }

    pub(super) const fn is_done(&self) -> bool {
        self.room == 0 || self.unfinished == 0
    }

    /// The polls share the remaining room.
    pub(super) fn round(&mut self) -> Vec<Poll> {
        let page_bytes = u32::try_from(self.room / self.next_round.len().max(1)).ok();
        self.next_round.drain(..).map(|poll| Poll { page_bytes, ..poll }).collect()
    }

    pub(super) fn accept(&mut self, poll: &Poll, polled: Polled) -> Result<()> {
        check(poll, &polled)?;
        let Polled { mut cursor, changes, complete_at, missing, .. } = polled;
        self.unfinished -= 1;
        self.room =
            self.room.saturating_sub(changes.iter().map(|change| change_bytes(&change.key, &change.value)).sum());
        self.changes.extend(changes.into_iter().map(record_change));
        for (span, position) in cursor.parts().filter(|(_, position)| *position != UNSYNCED) {
            self.cursor.set(&span, position);
        }
        if let Some(gap) = missing {
            cursor.set(&gap, UNSYNCED);
            self.gaps.push(v1::KeyInterval { start: gap.start, end: gap.end });
        }
        // A page ends with its shard.
        if let Some(rest) = Span::new(&cursor.span().end, &poll.cursor.span().end) {
            self.plan(poll.cursor.slice(&rest), poll.through);
        }
        if complete_at.is_none() {
            self.plan(cursor, poll.through);
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> v1::ReadChangesResponse {
        let FeedCursor { bounds, positions } = self.cursor.encode();
        self.gaps.sort_by(|left, right| left.start.cmp(&right.start));
        v1::ReadChangesResponse {
            changes: self.changes,
            cursor: Some(v1::Positions { bounds, positions }),
            gaps: self.gaps,
            caught_up: self.unfinished == 0,
        }
    }

    /// A range that is left out or at its target costs no poll.
    fn plan(&mut self, cursor: Cursor, through: Option<u64>) {
        if is_behind(&cursor, through.unwrap_or(u64::MAX)) {
            self.next_round.push(Poll { through, ..Poll::bulk(cursor, FeedStep::Changes) });
            self.unfinished += 1;
        }
    }
}

fn is_behind(cursor: &Cursor, target: u64) -> bool {
    cursor.parts().any(|(_, position)| position != UNSYNCED && position < target)
}

fn check(poll: &Poll, polled: &Polled) -> Result<()> {
    let Some(through) = poll.through else { return Ok(()) };
    let overshot = |(span, position): (Span, u64)| position > through && is_behind(&poll.cursor.slice(&span), position);
    if polled.cursor.parts().any(overshot) {
        return Err(ErrorKind::Unavailable.error("a node runs a version that cannot read changes up to a cut"));
    }
    if polled.complete_at.is_some() && is_behind(&polled.cursor, through) {
        return Err(
            ErrorKind::Unavailable.error(format!("a shard on {} has not reached position {through}", polled.server))
        );
    }
    Ok(())
}

fn record_change(change: FeedChange) -> v1::RecordChange {
    let kind = change.kind();
    let FeedChange { key, value, position, expires_at_ms, record_type, .. } = change;
    let kind = match kind {
        FeedChangeKind::Put => Kind::Put(v1::TieredRecord {
            key,
            value,
            expires_at_ms,
            r#type: record_type,
            ..v1::TieredRecord::default()
        }),
        FeedChangeKind::Delete => Kind::Delete(key),
        FeedChangeKind::DeleteRange => Kind::DeleteRange(v1::KeyInterval { start: key, end: value }),
    };
    v1::RecordChange { position, kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use thermocline_shard::NodeId;
    use tokio::time::Instant;

    use super::*;

    fn span(start: &str, end: &str) -> Span {
        Span::new(start.as_bytes(), end.as_bytes()).unwrap()
    }

    fn page(span: Span, position: u64) -> Polled {
        Polled {
            shard_end: span.end.clone(),
            cursor: Cursor::new(span, position),
            changes: Vec::new(),
            complete_at: None,
            missing: None,
            server: NodeId(1),
        }
    }

    fn from_1_through_9() -> (Batch, Poll) {
        let mut batch = Batch::new(Cursor::new(span("a", "z"), 1), vec![(span("a", "z"), Some(9))]);
        let poll = batch.round().remove(0);
        (batch, poll)
    }

    #[test]
    fn a_gap_stands_still_while_the_next_shard_catches_up() {
        let (mut batch, poll) = from_1_through_9();
        batch.accept(&poll, Polled { missing: Some(span("a", "m")), ..page(span("a", "m"), 3) }).unwrap();
        let round = batch.round();
        assert_eq!((round.len(), round[0].cursor.span()), (1, span("m", "z")));
        batch.accept(&round[0], page(span("m", "z"), 9)).unwrap();
        let response = batch.finish();
        assert_eq!(
            (response.cursor.unwrap().positions, response.gaps.len(), response.caught_up),
            (vec![3, 9], 1, true)
        );
    }

    #[test]
    fn a_full_response_is_not_caught_up() {
        let (mut batch, poll) = from_1_through_9();
        let changes = vec![FeedChange { value: vec![0; RESPONSE_BYTES].into(), ..FeedChange::default() }];
        batch.accept(&poll, Polled { changes, ..page(span("a", "z"), 2) }).unwrap();
        assert!(batch.is_done() && !batch.finish().caught_up);
    }

    #[test]
    fn a_shard_that_misses_the_cut_is_an_error() {
        for position in [8, 10] {
            let (mut batch, poll) = from_1_through_9();
            let polled = Polled { complete_at: Some(Instant::now()), ..page(span("a", "z"), position) };
            assert!(batch.accept(&poll, polled).is_err(), "{position}");
        }
    }

    #[test]
    fn idle_and_omitted_ranges_are_not_polled() {
        let ranges = vec![(span("a", "m"), Some(9)), (span("m", "z"), None)];
        assert!(Batch::new(Cursor::new(span("a", "m"), 9), ranges).is_done());
    }
}
