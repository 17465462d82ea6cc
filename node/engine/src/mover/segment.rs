//! Demoting the segment of one eviction: streamed where it is large, and in chunks otherwise.

use std::cell::RefCell;
use std::thread;

use parking_lot::Mutex;

use super::demote::Demotion;
use super::purge::Source;
use super::stream::Streamed;
use super::{Moved, Mover, Part};
use crate::error::EngineError;
use crate::format::record::RecordKind;
use crate::lease::RangeLease;
use crate::range::KeyRange;

/// An eviction of so many bytes streams its records into large files.
const STREAMED_BYTES: u64 = 1 << 20;

/// Which of its cold records a segment loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Enough to reach the low watermark.
    Excess,
    All,
    /// All above the last level, which holds the hot set and is not read.
    NewRecords,
}

/// The result of demoting a segment. What moved before an error stays moved.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) moved: Moved,
    /// The bytes of the records that were to leave.
    pub(super) bytes: u64,
    /// The part of the segment that was not reached.
    pub(super) rest: Option<KeyRange>,
    /// Whether the space of the moved records is free already.
    pub(super) is_compacted: bool,
    pub(super) error: Option<EngineError>,
}

impl Outcome {
    /// The outcome of nothing, to which those of parts are added.
    fn empty() -> Self {
        Self { is_compacted: true, ..Self::default() }
    }

    fn absorb(&mut self, part: Self) {
        self.moved += part.moved;
        self.bytes += part.bytes;
        self.is_compacted &= part.is_compacted || part.bytes == 0;
        self.error = self.error.take().or(part.error);
    }
}

/// Streams disjoint parts of the leased range to their ends, each on its own thread. `keep` is that of `demotion`.
pub(super) fn demote_parts(
    mover: &Mover,
    lease: &RangeLease,
    parts: &[KeyRange],
    demotion: &Demotion<'_>,
    keep: &(dyn Fn(&[u8], RecordKind) -> bool + Sync),
    scope: Scope,
) -> Outcome {
    let Demotion { from, to, reason, lookups, pace, cancel, .. } = *demotion;
    let (queue, purging, total) = (Mutex::new(parts.to_vec()), Mutex::new(()), Mutex::new(Outcome::empty()));
    let next = || queue.lock().pop();
    let work = || {
        let demotion = Demotion { from, to, reason, keep, lookups, pace, cancel, progress: &|_| (), enough: u64::MAX };
        while let Some(part) = next() {
            let mut outcome = demote_streamed(mover, lease, &part, &demotion, scope, &purging);
            if outcome.error.is_none() {
                queue.lock().extend(outcome.rest.take());
            }
            total.lock().absorb(outcome);
        }
    };
    thread::scope(|threads| {
        for _ in 1..parts.len() {
            // If a thread cannot start, the others take its part.
            drop(thread::Builder::new().name(format!("evictor-{from}")).spawn_scoped(threads, work));
        }
        work();
    });
    let total = total.into_inner();
    Outcome { is_compacted: total.is_compacted && total.bytes > 0, ..total }
}

/// Only a move into the very next tier `streams`: the tiers that a move skips need the values too.
pub(super) fn demote_segment(
    mover: &Mover,
    lease: &RangeLease,
    demotion: &Demotion<'_>,
    streams: bool,
    scope: Scope,
) -> Outcome {
    if streams && demotion.enough >= STREAMED_BYTES {
        demote_streamed(mover, lease, lease.range(), demotion, scope, &Mutex::new(()))
    } else {
        demote_in_chunks(mover, lease, demotion)
    }
}

fn demote_in_chunks(mover: &Mover, lease: &RangeLease, demotion: &Demotion<'_>) -> Outcome {
    let rest = RefCell::new(None);
    let progress = |part: Part<'_>| *rest.borrow_mut() = part.rest.cloned();
    let (moved, bytes, ended) = mover.demote_counted(lease, &Demotion { progress: &progress, ..*demotion });
    Outcome { moved, bytes, rest: rest.into_inner(), is_compacted: false, error: ended.err() }
}

/// Records whose copies are durable are dropped even if the stream ends with an error. A tier runs one purge at a time, so
/// concurrent callers share `purging`.
fn demote_streamed(
    mover: &Mover,
    lease: &RangeLease,
    part: &KeyRange,
    demotion: &Demotion<'_>,
    scope: Scope,
    purging: &Mutex<()>,
) -> Outcome {
    let mut streamed =
        Streamed { rest: Some(part.clone()), skips_last_level: scope == Scope::NewRecords, ..Streamed::default() };
    let mut ended = mover.stream_down(lease, demotion, &mut streamed);
    let (bytes, rest) = (streamed.bytes, streamed.rest.clone());
    let range = rest.as_ref().map_or_else(|| part.clone(), |rest| part.until_key(rest.start()));
    let source = Source { tier: demotion.from, range: &range, takes_all: scope != Scope::Excess };
    let (mut moved, mut is_compacted) = (streamed.moved(0), false);
    if !streamed.records.is_empty() && mover.storage.check_open().is_ok() {
        let _alone = purging.lock();
        match mover.purge(lease, source, streamed) {
            Ok(purged) => (moved, is_compacted) = purged,
            Err(error) => ended = ended.and(Err(error)),
        }
    }
    mover.count_move(demotion, moved);
    Outcome { moved, bytes, rest, is_compacted, error: ended.err() }
}
