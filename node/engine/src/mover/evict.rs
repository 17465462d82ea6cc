//! Eviction: a tier over its high watermark moves its coldest records one tier down.
//!
//! Each tier but the slowest has an [`Evictor`] with a thread of its own, so that a slow device never delays the tier above it.
//! A hand circles the key space. One eviction takes the segment in front of the hand, demotes the records whose read count is
//! under the cutoff as large sorted files, and compacts the segment once. No table of keys is needed: the sketch is asked for
//! each record that the hand passes.

use std::cell::RefCell;
use std::time::Duration;

use super::demote::{Demotion, Lookups};
use super::{Cancel, MoveReason, Moved, Part};
use crate::engine::Inner;
use crate::error::{EngineError, Result, chain};
use crate::format::record::RecordKind;
use crate::placement::{MAX_COUNT, Occupancy};
use crate::range::KeyRange;
use crate::rocks::FileFacts;

/// How often an evictor looks at its tier.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The pause after an eviction that failed or found nothing to evict.
const BACK_OFF: Duration = Duration::from_millis(500);
/// The most bytes of files that one eviction passes: closing the store waits for their compaction.
const LARGEST_SEGMENT: u64 = 512 << 20;
/// The sample of a tier's records is renewed when the tier's size has changed by this part of its capacity.
const RESAMPLE_SHARE: u64 = 32;
/// A turn of the hand that evicts less than this part of the tier shows that the sample was wrong.
const FRUITLESS_SHARE: u64 = 50;
/// Records with a lower count are evicted beyond the low watermark while writers wait.
const UNREAD_BELOW: u8 = 2;

/// Keeps one tier between its watermarks.
#[derive(Debug)]
pub(crate) struct Evictor {
    tier: usize,
    /// The first key of the next segment.
    hand: Vec<u8>,
    /// From passing the high mark until reaching the low one.
    evicting: bool,
    /// The tier's size when its records were sampled last.
    sampled_at: Option<u64>,
    /// The bytes evicted in this turn of the hand; `None` if eviction began in the middle of the turn.
    evicted_in_turn: Option<u64>,
    /// The least cutoff: raised while whole turns free too little.
    least_cutoff: u8,
    /// The sequence number and the cutoff of an eviction whose space a snapshot still holds.
    pinned: Option<(u64, u8)>,
}

/// One eviction.
struct Plan {
    segment: KeyRange,
    /// `None`: every slower tier is full.
    to: Option<usize>,
    /// Records with a lower count leave.
    cutoff: u8,
    /// Bytes of keys and values after which the eviction ends.
    enough: u64,
}

/// Runs until the store closes.
pub(crate) fn run_evictor(store: &Inner, tier: usize) {
    let mut pause = Duration::ZERO;
    while !store.is_closing() {
        if tier == 0 {
            store.refresh_backpressure();
        }
        if !pause.is_zero() {
            store.environment.clock.sleep(LOOK_EVERY);
            pause = pause.saturating_sub(LOOK_EVERY);
            continue;
        }
        pause = match store.evict_once(tier) {
            Ok(Step::Evicted(_)) => Duration::ZERO,
            Ok(Step::Idle) | Err(EngineError::RangeHeld { .. } | EngineError::LeaseLost { .. }) => LOOK_EVERY,
            Ok(Step::Stuck) | Err(EngineError::Cancelled | EngineError::OutOfSpace { .. }) => BACK_OFF,
            // Reported when it happened.
            Err(EngineError::StorageFailed { .. }) => BACK_OFF,
            Err(error) => {
                tracing::warn!(tier = store.tiers[tier].name(), error = %chain(&error), "an eviction failed");
                BACK_OFF
            }
        };
    }
}

/// What a look at the tier came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Idle,
    Evicted(Moved),
    /// The tier is too full, and the hand found nothing that can leave.
    Stuck,
}

impl Inner {
    /// Evicts one segment if the tier is too full.
    pub(crate) fn evict_once(&self, tier: usize) -> Result<Step> {
        self.mover.evictors[tier].lock().step(self)
    }
}

impl Evictor {
    pub(super) const fn new(tier: usize) -> Self {
        Self {
            tier,
            hand: Vec::new(),
            evicting: false,
            sampled_at: None,
            evicted_in_turn: None,
            least_cutoff: 1,
            pinned: None,
        }
    }

    fn step(&mut self, store: &Inner) -> Result<Step> {
        if self.evicting {
            // The capacity of a tier on a small device includes the space that the last eviction freed.
            store.refresh_space();
        }
        let occupancy = store.occupancy(self.tier);
        self.watch_snapshots(store);
        let urgent = self.tier == 0 && store.backpressure.take_writers_waited();
        self.evicting = occupancy.used > if self.evicting { occupancy.low_mark() } else { occupancy.high_mark() };
        if !self.evicting {
            (self.evicted_in_turn, self.least_cutoff) = (None, 1);
        }
        if store.policy.load().paused || !(self.evicting || urgent) {
            self.keep_sample_fresh(store, &occupancy)?;
            return Ok(Step::Idle);
        }
        let _running = store.mover.run();
        let started = store.environment.clock.monotonic();
        let Some(plan) = self.plan(store, &occupancy, urgent)? else { return Ok(Step::Idle) };
        let moved = self.evict(store, &plan)?;
        if self.tier == 0 && moved.records > 0 {
            store.backpressure.evicted_in(store.environment.clock.monotonic().saturating_sub(started));
        }
        let can_escalate = plan.to.is_some() && self.pinned.is_none();
        let stuck = self.hand.is_empty() && self.end_turn(store, &occupancy, plan.cutoff, can_escalate);
        Ok(if stuck { Step::Stuck } else { Step::Evicted(moved) })
    }

    fn watch_snapshots(&mut self, store: &Inner) {
        self.pinned = self.pinned.filter(|(sequence, _)| store.database.has_snapshot_from(*sequence));
        if self.tier == 0 {
            store.backpressure.set_pinned(self.pinned.is_some());
        }
    }

    /// Promotions compete with the sampled records, so a tier without room needs a sample that is true to it.
    fn keep_sample_fresh(&mut self, store: &Inner, occupancy: &Occupancy) -> Result<()> {
        let is_fresh = |then: u64| then.abs_diff(occupancy.used) <= occupancy.capacity / RESAMPLE_SHARE;
        if occupancy.evicted_share().is_some() && !self.sampled_at.is_some_and(is_fresh) {
            store.sample_residents(self.tier, &store.database.files(self.tier)?)?;
            self.sampled_at = Some(occupancy.used);
        }
        Ok(())
    }

    fn plan(&mut self, store: &Inner, occupancy: &Occupancy, urgent: bool) -> Result<Option<Plan>> {
        let tier = self.tier;
        let files = store.database.files(tier)?;
        store.sample_residents(tier, &files)?;
        self.sampled_at = None;
        let residents = store.placement.residents(tier);
        let used = occupancy.used.max(1) as f64;

        let needed = occupancy.excess();
        // The sample misses level 0 and the write buffers. They count as unread until an eviction has sorted them in.
        let sorted = sorted_bytes(&files);
        let from_sorted = needed.saturating_sub(occupancy.used.saturating_sub(sorted));
        let mut cutoff = residents.cutoff(from_sorted as f64 / sorted.max(1) as f64).max(self.least_cutoff);
        // Evicting hotter records frees nothing while a snapshot holds them.
        if let Some((_, before)) = self.pinned.filter(|_| !store.backpressure.is_stalled()) {
            cutoff = cutoff.min(before);
        }
        let mut bytes = needed;
        if urgent {
            let unread = (residents.share_below(UNREAD_BELOW) * used) as u64;
            bytes = bytes.max(occupancy.urgent_excess().min(unread));
            cutoff = cutoff.max(residents.cutoff(bytes as f64 / used).min(UNREAD_BELOW));
        }
        if bytes == 0 {
            return Ok(None);
        }
        let target = store.eviction_target(tier);
        // Small evictions would compact again and again for little.
        let bytes = bytes.max(occupancy.capacity / RESAMPLE_SHARE);
        let enough = (bytes as f64 * store.database.compression_ratio(tier)) as u64;
        let passed = (bytes as f64 / residents.share_below(cutoff)) as u64;
        Ok(Some(Plan {
            segment: segment(&files, &self.hand, passed.min(LARGEST_SEGMENT)),
            to: target.map(|(to, _)| to),
            cutoff,
            enough: target.map_or(enough, |(_, room)| enough.min(room)),
        }))
    }

    /// Demotes the cold records of the segment, gives their space back, and moves the hand on.
    fn evict(&mut self, store: &Inner, plan: &Plan) -> Result<Moved> {
        let from = self.tier;
        let to = plan.to.unwrap_or(store.tiers.len() - 1);
        let sequence = store.database.raw().latest_sequence_number();
        let rest = RefCell::new(Some(plan.segment.clone()));
        let progress = |part: Part<'_>| *rest.borrow_mut() = part.rest.cloned();
        // Copies and tombstones need no room below.
        let keep = |key: &[u8], kind: RecordKind| match kind {
            RecordKind::Tombstone => false,
            RecordKind::Value if plan.to.is_none() => true,
            RecordKind::Value | RecordKind::CleanCopy => store.placement.count(from, key) >= plan.cutoff,
        };
        let demotion = Demotion {
            from,
            to,
            reason: MoveReason::Watermark,
            keep: &keep,
            lookups: if plan.to.is_some() { Lookups::Avoided } else { Lookups::Made },
            pace: store.policy_pace(),
            cancel: &Cancel::default(),
            progress: &progress,
            enough: plan.enough,
        };
        let (moved, bytes, ended) = match store.lease_into(to, &plan.segment) {
            Ok(lease) => store.demote_counted(&lease, &demotion),
            Err(error) => (Moved::default(), 0, Err(error)),
        };
        let rest = rest.into_inner();
        let passed = rest.as_ref().map_or_else(|| plan.segment.clone(), |rest| plan.segment.until_key(rest.start()));
        // A segment that cannot be moved is left for the next turn: it must not stop the hand.
        self.hand = if ended.is_ok() { &passed } else { &plan.segment }.end().unwrap_or_default().to_vec();
        if moved.records > 0 && store.check_open().is_ok() {
            store.compact(from, if ended.is_ok() { &passed } else { &plan.segment })?;
            self.evicted_in_turn = self.evicted_in_turn.map(|before| before + bytes);
            if store.database.has_snapshot_from(sequence) {
                self.pinned = self.pinned.or(Some((sequence, plan.cutoff)));
            }
        }
        ended.map(|()| moved)
    }

    /// The hand has reached the end of the key space. Returns whether another turn is pointless for now.
    fn end_turn(&mut self, store: &Inner, occupancy: &Occupancy, cutoff: u8, can_escalate: bool) -> bool {
        let fruitless = self.evicted_in_turn.replace(0).is_some_and(|bytes| bytes < occupancy.used / FRUITLESS_SHARE);
        if !fruitless {
            self.least_cutoff = 1;
            return false;
        }
        if !can_escalate || cutoff > MAX_COUNT {
            // What fills the tier may be overwritten records, which only a compaction drops.
            store.mover.reclaim_soon();
            return true;
        }
        self.least_cutoff = (cutoff * 2).min(MAX_COUNT + 1);
        false
    }
}

/// The bytes of the files below level 0.
fn sorted_bytes(files: &[FileFacts]) -> u64 {
    files.iter().filter(|file| file.level > 0).map(|file| file.bytes).sum()
}

/// The range from `hand` on in which files of about so many bytes begin. `files` are in the order of their first keys.
fn segment(files: &[FileFacts], hand: &[u8], bytes: u64) -> KeyRange {
    let rest = KeyRange::all().from_key(hand);
    // Level 0 spreads over the key space like the other levels.
    let sorted = sorted_bytes(files);
    let all: u64 = files.iter().map(|file| file.bytes).sum();
    let mut left = (bytes as f64 * sorted as f64 / all.max(1) as f64) as u64;
    for file in files.iter().filter(|file| file.level > 0 && file.first.as_slice() >= hand) {
        if left == 0 && file.first != hand {
            return rest.until_key(&file.first);
        }
        left = left.saturating_sub(file.bytes);
    }
    rest
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_ends_at_a_file_once_it_is_large_enough_and_is_never_empty() {
        let file = |first: &str| FileFacts {
            level: 6,
            first: first.into(),
            last: first.into(),
            bytes: 10,
            entries: 1,
            deletes: 0,
        };
        let files = ["a", "c", "e", "g"].map(file);
        let range = |start: &str, end: &str| KeyRange::new(start, end).unwrap();
        assert_eq!(segment(&files, b"", 20), range("", "e"));
        assert_eq!(segment(&files, b"c", 0), range("c", "e"));
        assert_eq!(segment(&files, b"d", 50), range("d", ""));
        assert_eq!(segment(&[], b"", 5), KeyRange::all());
    }
}
