//! Demoting the segment of one eviction: streamed where it is large, and in chunks otherwise.

use std::cell::RefCell;

use super::demote::Demotion;
use super::purge::Source;
use super::stream::Streamed;
use super::{Moved, Mover, Part};
use crate::error::EngineError;
use crate::lease::RangeLease;
use crate::range::KeyRange;

/// An eviction of so many bytes streams its records into large files.
const STREAMED_BYTES: u64 = 1 << 20;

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

/// Only a move into the very next tier `streams`: the tiers that a move skips need the values too.
pub(super) fn demote_segment(
    mover: &Mover,
    lease: &RangeLease,
    demotion: &Demotion<'_>,
    streams: bool,
    takes_all: bool,
) -> Outcome {
    if streams && demotion.enough >= STREAMED_BYTES {
        demote_streamed(mover, lease, demotion, takes_all)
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

/// Records whose copies are durable are dropped even if the stream ends with an error.
fn demote_streamed(mover: &Mover, lease: &RangeLease, demotion: &Demotion<'_>, takes_all: bool) -> Outcome {
    let mut streamed = Streamed::default();
    let mut ended = mover.stream_down(lease, demotion, &mut streamed);
    let (bytes, rest) = (streamed.bytes, streamed.rest.clone());
    let range = rest.as_ref().map_or_else(|| lease.range().clone(), |rest| lease.range().until_key(rest.start()));
    let source = Source { tier: demotion.from, range: &range, takes_all };
    let (mut moved, mut is_compacted) = (streamed.moved(0), false);
    if !streamed.records.is_empty() && mover.storage.check_open().is_ok() {
        match mover.purge(lease, source, streamed) {
            Ok(purged) => (moved, is_compacted) = purged,
            Err(error) => ended = ended.and(Err(error)),
        }
    }
    mover.count_move(demotion, moved);
    Outcome { moved, bytes, rest, is_compacted, error: ended.err() }
}
