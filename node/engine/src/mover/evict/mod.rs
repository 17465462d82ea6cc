//! Eviction: a tier over its high watermark moves its coldest records one tier down.
//!
//! Each tier but the slowest has an [`Evictor`] with a thread of its own, so that a slow device never delays the tier above it.
//! A hand circles the key space. One eviction takes the segment in front of the hand, demotes the records whose read count is
//! under the cutoff as large sorted files, and compacts the segment once. No table of keys is needed: the sketch is asked for
//! each record that the hand passes.

mod pacing;
mod plan;

use std::sync::Once;
use std::time::Duration;

use self::plan::Plan;
use super::bypass::ImportedFiles;
use super::demote::{Demotion, Lookups};
use super::mix::Mix;
use super::segment::{Outcome, demote_parts, demote_segment};
use super::{Moved, Mover};
use crate::cancel::Cancel;
use crate::error::{EngineError, Result, chain};
use crate::format::record::RecordKind;
use crate::lease::{Holder, RangeLease};
use crate::placement::{Inflow, MAX_COUNT, Occupancy};
use crate::range::KeyRange;
use crate::stats::MoveReason;

/// How often an evictor looks at its tier.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The pause after an eviction that failed.
const BACK_OFF: Duration = Duration::from_millis(500);
/// A tier from which nothing could leave is tried again after a write, or after this long ...
const RETRY_STUCK: Duration = Duration::from_secs(60);
/// ... for each so many bytes, which keeps the cost of the retries independent of its size.
const RETRY_STUCK_BYTES: u64 = 1 << 30;
/// When other moves have kept an eviction from stalled writers for this long, it revokes their leases.
const REVOKE_AFTER: Duration = Duration::from_secs(5);
/// The most bytes of files that one thread of an eviction passes.
const LARGEST_SEGMENT: u64 = 512 << 20;
/// The sample of a tier's records is renewed when the tier's size has changed by this part of its capacity.
const RESAMPLE_SHARE: u64 = 32;
/// A flood that had too little to evict is judged again when the size has changed by this part.
const REPLAN_SHARE: u64 = 256;
/// Promotions are compared with writes over this part of the capacity.
const LEAD_SHARE: u64 = 32;
/// A turn of the hand that frees less than this part of the tier is fruitless.
const FRUITLESS_SHARE: u64 = 50;
/// A compaction of overwritten records frees space in about so many steps.
const COMPACTION_STEPS: u32 = 5;
/// A flood leaves many files in level 0. While few reads pay for that, it begins at this part of the usual write rate.
const UNREAD_FLOOD_SHARE: u64 = 4;

/// Keeps one tier between its watermarks.
#[derive(Debug, Default)]
pub(crate) struct Evictor {
    tier: usize,
    /// The first key of the next segment.
    hand: Vec<u8>,
    /// From passing the high mark until reaching the low one.
    is_over: bool,
    /// Whether early promotions, rather than writes, fill the tier.
    is_bursty: bool,
    /// The bytes by which promotions have lately exceeded writes, and the written bytes at the last look.
    promotion_lead: u64,
    written: u64,
    /// Whether the tier has been over its high mark, or has slowed writers, since the store opened.
    has_filled: bool,
    /// Whether the last eviction found few records to move: the writes replace records, and compaction is what frees space.
    found_little: bool,
    /// Whether the last level was within the bytes that the tier keeps, before the last eviction.
    has_no_surplus: bool,
    /// Whether automatic compactions have been off since before the last eviction.
    was_manual: bool,
    /// The tier's size when its records were sampled last.
    sampled_at: Option<u64>,
    /// Its size when it last had too little to evict.
    declined_at: Option<u64>,
    /// The bytes evicted in this turn of the hand; `None` if eviction began in the middle of the turn.
    evicted_in_turn: Option<u64>,
    /// The least cutoff: raised while whole turns are fruitless, which shows that the sample is wrong.
    least_cutoff: u8,
    /// The sequence number and the cutoff of an eviction whose space a snapshot still holds.
    pinned: Option<(u64, u8)>,
    /// When a turn found nothing that can leave, and the store's state then.
    stuck: Option<(Duration, Stuck)>,
    /// Since when other operations have held every segment.
    locked_out_at: Option<Duration>,
    /// The last look during a flood.
    flooded_at: Duration,
    inflow: Inflow,
    mix: Mix,
    /// The seeks that false positives have cost on the imported files in level 0 of the next tier.
    extra_seeks: u64,
    imported: ImportedFiles,
}

/// What has to change for a stuck tier to be worth another turn: the count of writes, the target, the low mark.
type Stuck = (u64, Option<usize>, u64);

/// What a look at the tier came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Idle,
    Evicted(Moved),
}

/// Runs until the store closes.
pub(crate) fn run_evictor(mover: &Mover, tier: usize) {
    let mut pause = Duration::ZERO;
    while !mover.storage.is_closing() {
        if tier == 0 {
            mover.capacity.refresh_backpressure();
        }
        if !pause.is_zero() {
            mover.storage.environment.clock.sleep(LOOK_EVERY);
            pause = pause.saturating_sub(LOOK_EVERY);
            continue;
        }
        pause = match mover.evict_once(tier) {
            Ok(Step::Evicted(_)) => Duration::ZERO,
            Ok(Step::Idle) | Err(EngineError::RangeHeld { .. } | EngineError::LeaseLost { .. }) => LOOK_EVERY,
            // A failure of storage was reported when it happened.
            Err(EngineError::Cancelled | EngineError::OutOfSpace { .. } | EngineError::StorageFailed { .. }) => {
                BACK_OFF
            }
            Err(error) => {
                tracing::warn!(tier = mover.storage.tiers[tier].name(), error = %chain(&error), "an eviction failed");
                BACK_OFF
            }
        };
    }
}

impl Mover {
    /// Evicts one segment if the tier is too full.
    pub(crate) fn evict_once(&self, tier: usize) -> Result<Step> {
        self.control.evictors[tier].lock().step(self, u64::MAX)
    }

    /// As [`evict_once`](Self::evict_once), but the WAL and compactions do not lower the watermarks.
    pub(super) fn evict_to_watermark(&self, tier: usize) -> Result<Step> {
        self.control.evictors[tier].lock().step(self, 0)
    }
}

impl Evictor {
    pub(super) fn new(tier: usize) -> Self {
        Self { tier, ..Self::default() }
    }

    fn step(&mut self, mover: &Mover, max_transient: u64) -> Result<Step> {
        let started = mover.storage.environment.clock.monotonic();
        let occupancy = self.observe(mover, max_transient);
        self.watch_inflow(mover, &occupancy, started);
        let in_flood = mover.capacity.backpressure.is_flooded(started);
        self.watch_promotions(mover, &occupancy, in_flood);
        if self.tier == 0 {
            self.pace_compactions(mover, &occupancy, in_flood)?;
        }
        self.pace_compactions_below(mover, &occupancy)?;
        let is_flooded = in_flood && !self.found_little && self.tier == 0 && occupancy.used >= occupancy.flood_mark();
        // Promotions into a tier without room compete with the sampled records too.
        if self.is_over || is_flooded || occupancy.evicted_share().is_some() {
            self.sample(mover, &occupancy)?;
        }
        self.declined_at.take_if(|then| then.abs_diff(occupancy.used) > occupancy.capacity / REPLAN_SHARE);
        if mover.placer.policy.load().paused
            || !(self.is_over || (is_flooded && self.declined_at.is_none()))
            || self.is_stuck(mover, &occupancy, started)
        {
            return Ok(Step::Idle);
        }
        mover.fit_pins(self.tier, false);
        let Some(plan) = self.plan(mover, occupancy, is_flooded)? else {
            self.declined_at = Some(occupancy.used);
            return Ok(Step::Idle);
        };
        self.has_no_surplus = !plan.has_surplus;
        let _running = mover.control.run();
        let moved = if self.tier == 0 { self.evict_fastest(mover, &plan, started) } else { self.evict(mover, &plan) }?;
        if self.hand.is_empty() {
            self.end_turn(mover, &occupancy, &plan);
        }
        Ok(Step::Evicted(moved))
    }

    /// Measures the tier, and notes whether it is too full and whether a snapshot holds what was evicted.
    fn observe(&mut self, mover: &Mover, max_transient: u64) -> Occupancy {
        if self.sampled_at.is_none() && self.is_over {
            // The capacity of a tier on a small device includes the space that the last eviction freed.
            mover.storage.refresh_space();
        }
        let mut occupancy = mover.capacity.occupancy(self.tier);
        occupancy.transient = occupancy.transient.min(max_transient);
        // New versions that arrived during a compaction are no reason for the next one.
        // Nor are promotions, which would keep the tier just above its low mark with many small evictions.
        let goes_on =
            self.is_over && !self.is_bursty && !(self.found_little && self.hand.is_empty() && self.has_no_surplus);
        self.is_over = occupancy.used > if goes_on { occupancy.low_mark() } else { occupancy.high_mark() };
        if !self.is_over {
            (self.evicted_in_turn, self.least_cutoff, self.stuck) = (None, 0, None);
        }
        if let Some((sequence, _)) = self.pinned
            && !mover.storage.database.has_snapshot_from(sequence)
        {
            (self.pinned, self.stuck) = (None, None);
        }
        if self.tier == 0 {
            mover.capacity.backpressure.set_pinned(self.pinned.is_some());
        }
        occupancy
    }

    /// Once the tier has filled up, heavy writes count as a flood even if no writer waits. Evicting only the gap between the
    /// watermarks would rewrite both tiers for every few records.
    fn watch_inflow(&mut self, mover: &Mover, occupancy: &Occupancy, now: Duration) {
        if mover.capacity.backpressure.enforced {
            self.inflow.observe(now, mover.capacity.backpressure.written.sum());
        }
        self.has_filled |= self.is_over || mover.capacity.backpressure.is_flooded(now);
        let reads = mover.reads_reaching(0) + mover.reader.row_cache.hits() + mover.storage.database.seeks(0);
        self.mix.observe(mover.storage.stats.changes(), reads);
        let share = if self.mix.is_mostly_writes() { UNREAD_FLOOD_SHARE } else { 1 };
        if self.tier == 0 && self.has_filled && self.inflow.is_heavy(occupancy.flood_mark() / share) {
            mover.capacity.backpressure.note_flood(now);
        }
    }

    /// New records are unread and leave first. Only promotions may displace records that are read.
    fn watch_promotions(&mut self, mover: &Mover, occupancy: &Occupancy, in_flood: bool) {
        let (placement, written) = (&mover.placer.heat.placement, mover.capacity.backpressure.written.sum());
        let new = written.saturating_sub(std::mem::replace(&mut self.written, written));
        let lead = (self.promotion_lead + placement.take_admitted_bytes(self.tier)).saturating_sub(new);
        self.promotion_lead = lead.min(occupancy.capacity / LEAD_SHARE);
        self.is_bursty = !in_flood && lead > occupancy.capacity / LEAD_SHARE / 2 && placement.is_bursty(self.tier);
    }

    fn state(&self, mover: &Mover, occupancy: &Occupancy) -> Stuck {
        let low_mark = occupancy.low_mark() / (occupancy.capacity / RESAMPLE_SHARE).max(1);
        (mover.storage.stats.changes(), mover.capacity.eviction_target(self.tier).map(|(to, _)| to), low_mark)
    }

    fn is_stuck(&self, mover: &Mover, occupancy: &Occupancy, now: Duration) -> bool {
        self.stuck.is_some_and(|(since, then)| {
            let waited = now.saturating_sub(since);
            let retry_after = RETRY_STUCK * (1 + occupancy.used / RETRY_STUCK_BYTES) as u32;
            waited < BACK_OFF || (waited < retry_after && then == self.state(mover, occupancy))
        })
    }

    /// Writers pace themselves by the size and the duration of these evictions.
    fn evict_fastest(&mut self, mover: &Mover, plan: &Plan, started: Duration) -> Result<Moved> {
        // An automatic compaction rewrites the records that are leaving too, and one may outlast the switch to manual ones.
        let is_manual = mover.storage.database.is_manual(0);
        let is_alone = std::mem::replace(&mut self.was_manual, is_manual) && is_manual;
        let frees_space = is_alone && !self.found_little && self.pinned.is_none();
        let is_partial = frees_space && plan.segment != KeyRange::all();
        let in_segment = if is_partial { mover.storage.tier_bytes(&plan.segment)?[0] } else { LARGEST_SEGMENT };
        let planned = plan.eviction.bytes.min(plan.enough).min(in_segment);
        mover.capacity.backpressure.set_leaving(if frees_space { planned } else { 0 });
        let moved = self.evict(mover, plan);
        mover.capacity.backpressure.set_leaving(0);
        let now = mover.storage.environment.clock.monotonic();
        if moved.as_ref().is_ok_and(|moved| moved.records > 0 || plan.only_compacts) {
            let steps = if self.found_little { COMPACTION_STEPS } else { 1 };
            mover.capacity.backpressure.evicted_in(now.saturating_sub(started) / steps);
            if plan.eviction.takes_all {
                mover.capacity.backpressure.note_flood(now);
            }
        }
        moved
    }

    /// Demotes the cold records of the segment, gives their space back, and moves the hand on.
    fn evict(&mut self, mover: &Mover, plan: &Plan) -> Result<Moved> {
        let from = self.tier;
        let to = plan.to.unwrap_or(mover.storage.tiers.len() - 1);
        let sequence = mover.storage.database.raw().latest_sequence_number();
        // A segment that cannot be moved is left for the next turn: it must not stop the hand.
        self.hand = plan.segment.end().unwrap_or_default().to_vec();
        let lease = self.lease(mover, to, &plan.segment)?;
        let (placement, breaks_pin) = (&mover.placer.heat.placement, Once::new());
        // A pin gives way to writes if the store is full, or if its own tier is full and is skipped.
        let is_full = plan.to.is_none() && mover.capacity.occupancy(from).room() == 0;
        // Copies and tombstones need no room below.
        let keep = |key: &[u8], kind: RecordKind| match kind {
            RecordKind::Tombstone => false,
            RecordKind::Value if plan.to.is_none() => true,
            RecordKind::Value | RecordKind::CleanCopy => {
                let bounds = placement.rules.bounds(key);
                let stays = (bounds.pin == Some(from) && !is_full)
                    || (from >= bounds.fastest && placement.priority(from, key) >= plan.eviction.cutoff);
                if !stays && bounds.pin.is_some_and(|pin| (from..to).contains(&pin)) {
                    breaks_pin.call_once(|| placement.rules.recheck_pins_above(to, &plan.segment));
                }
                stays
            }
        };
        let demotion = Demotion {
            from,
            to,
            reason: MoveReason::Watermark,
            keep: &keep,
            lookups: if plan.to.is_some() { Lookups::Avoided } else { Lookups::Made },
            pace: mover.policy_pace(),
            cancel: &Cancel::default(),
            progress: &|_| (),
            enough: plan.enough,
        };
        let streams = plan.to == Some(from + 1);
        let outcome = (!plan.only_compacts).then(|| {
            if streams && plan.parts.len() > 1 {
                demote_parts(mover, &lease, &plan.parts, &demotion, &keep, plan.scope)
            } else {
                demote_segment(mover, &lease, &demotion, streams, plan.scope)
            }
        });
        let Outcome { moved, bytes, rest, is_compacted, error } = outcome.unwrap_or_default();
        drop(lease);
        let mut passed = plan.segment.clone();
        if let Some(rest) = rest.filter(|_| error.is_none()) {
            passed = passed.until_key(rest.start());
            self.hand = rest.start().to_vec();
        }
        self.sampled_at = None;
        self.evicted_in_turn = self.evicted_in_turn.map(|before| before + bytes);
        let passed_bytes = mover.storage.tier_bytes(&passed)?[from] + if is_compacted { bytes } else { 0 };
        self.found_little = bytes < plan.enough.min(plan.eviction.bytes).min(passed_bytes) / 2;
        if (moved.records > 0 || (plan.has_unsorted && plan.to.is_some())) && mover.storage.check_open().is_ok() {
            if !is_compacted {
                mover.compact_overwritten(from, &passed)?;
            }
            mover.storage.database.release_replaced_files(from);
            if mover.storage.database.has_snapshot_from(sequence) {
                self.pinned = self.pinned.or(Some((sequence, plan.eviction.cutoff)));
            }
        }
        error.map_or(Ok(moved), Err)
    }

    /// A paced move may hold its range for hours. It is revoked if it stops writers, and its caller starts it again.
    fn lease(&mut self, mover: &Mover, to: usize, segment: &KeyRange) -> Result<RangeLease> {
        let now = mover.storage.environment.clock.monotonic();
        let since = *self.locked_out_at.get_or_insert(now);
        if now.saturating_sub(since) >= REVOKE_AFTER && mover.capacity.backpressure.is_at_limit() {
            drop(mover.locks.leases.acquire(&mover.storage.database, segment, Holder::RangeOperation, BACK_OFF)?);
        }
        let lease = mover.lease_into(to, segment)?;
        self.locked_out_at = None;
        Ok(lease)
    }

    /// The hand has reached the end of the key space.
    fn end_turn(&mut self, mover: &Mover, occupancy: &Occupancy, plan: &Plan) {
        self.stuck = None;
        let is_fruitless =
            self.evicted_in_turn.replace(0).is_some_and(|bytes| bytes < occupancy.used / FRUITLESS_SHARE);
        let (cutoff, can_move) = (plan.eviction.cutoff, plan.to.is_some() && self.pinned.is_none());
        if !is_fruitless {
            self.least_cutoff = 0;
        } else if can_move && plan.has_unsorted && !plan.has_surplus {
            // Its compactions have dropped overwritten records.
        } else if can_move && cutoff <= MAX_COUNT {
            self.least_cutoff = (cutoff * 2).min(MAX_COUNT + 1);
        } else {
            mover.capacity.reclaim_soon();
            self.stuck = Some((mover.storage.environment.clock.monotonic(), self.state(mover, occupancy)));
        }
    }
}
