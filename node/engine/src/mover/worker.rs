//! The evaluation loop: demotes by age at the policy's interval.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::deletes::Deletes;
use super::demote::{Demotion, Lookups};
use super::evict::{Evictor, Step};
use super::{Moved, Mover};
use crate::cancel::Cancel;
use crate::classify::age::{self, ColdRange, Plan};
use crate::classify::survey::warmth;
use crate::classify::thresholds::class_of;
use crate::classify::{ClassifierInput, KeyInput, StuckRange};
use crate::error::{EngineError, Result};
use crate::format::record::RecordKind;
use crate::lease::{Holder, RangeLease};
use crate::placement::{Admitted, Rule};
use crate::range::KeyRange;
use crate::stats::MoveReason;

/// How often the mover looks whether there is something to do.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// How often heat is written to its file.
const STORE_EVERY: Duration = Duration::from_secs(60);
/// Writers may refill a tier as fast as it evicts, so `reclassify` stops after this many evictions ...
const EVICTIONS: u64 = 32;
/// ... and one more for this many bytes in the tier.
const BYTES_PER_EVICTION: u64 = 256 << 20;
/// How long the mover waits for a range that somebody else holds before it leaves it for the next time.
const PATIENCE: Duration = Duration::from_millis(100);
/// The longest that demotions by age defer their compaction. Until then their space is not free, and scans cross their deletes.
const COMPACT_WITHIN: Duration = Duration::from_secs(30);

/// What the mover does now, and who may ask it.
#[derive(Default)]
pub(crate) struct MoverControl {
    /// One classification at a time.
    classifying: Mutex<()>,
    /// One turn over the tier rules at a time.
    pub(super) enforcing: Mutex<()>,
    /// The ranges in which the reclaimer waits neither for a pause nor for many deletes.
    pub(crate) expedited: Mutex<Vec<KeyRange>>,
    running: AtomicU64,
    pub(crate) frozen: AtomicBool,
    /// Until a leader has sent placement hints, heat digests decide what a follower promotes.
    pub(super) gets_hints: AtomicBool,
    /// Cold data that no slower tier took, as of the last classification.
    pub(super) stuck: Mutex<Vec<StuckRange>>,
    /// What moves left in the tiers.
    pub(super) deletes: Mutex<BTreeMap<usize, Deletes>>,
    /// The ranges of each tier to compact, once no lease is held.
    pub(super) due: Mutex<BTreeMap<usize, Vec<KeyRange>>>,
    /// Generations of ended moves whose journal entries could not be closed yet.
    pub(super) abandoned: Mutex<Vec<u64>>,
    /// One for each tier but the slowest.
    pub(super) evictors: Vec<Mutex<Evictor>>,
    /// Ranges that a demotion found empty in a tier, with the size of that tier then.
    pub(super) empty: Mutex<HashMap<(usize, KeyRange), u64>>,
}

/// Counts a move as running until dropped.
pub(crate) struct Running<'a>(&'a AtomicU64);

impl MoverControl {
    pub(crate) fn new(tiers: usize) -> Self {
        Self { evictors: (0..tiers - 1).map(|tier| Mutex::new(Evictor::new(tier))).collect(), ..Self::default() }
    }

    pub(crate) fn run(&self) -> Running<'_> {
        self.running.fetch_add(1, Ordering::SeqCst);
        Running(&self.running)
    }

    pub(crate) fn running(&self) -> u64 {
        self.running.load(Ordering::SeqCst)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Runs until the store closes.
pub(crate) fn run_mover(mover: &Mover) {
    let clock = &*mover.storage.environment.clock;
    let started = clock.monotonic();
    let (mut classified, mut stored) = (started, started);
    while !mover.storage.is_closing() {
        let interval = mover.placer.policy.load().evaluation_interval;
        clock.sleep(LOOK_EVERY.min(interval));
        let now = clock.monotonic();
        if now.saturating_sub(classified) >= interval {
            classified = now;
            log_round(mover, mover.evaluate());
        }
        if now.saturating_sub(stored) >= STORE_EVERY {
            stored = now;
            if let Err(error) = mover.placer.heat.store() {
                tracing::warn!(%error, "cannot persist heat statistics");
            }
        }
    }
}

fn log_round(mover: &Mover, round: Result<Moved>) {
    match round {
        Err(error) if !mover.storage.is_closing() => {
            tracing::warn!(error = %crate::error::chain(&error), "some planned tier moves failed");
        }
        _ => {}
    }
}

/// `None` for a move that failed for a reason that concerns only its range or its target. A later round tries again.
fn tolerated<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(EngineError::RangeHeld { .. } | EngineError::LeaseLost { .. } | EngineError::OutOfSpace { .. }) => Ok(None),
        Err(error @ (EngineError::Corrupt { .. } | EngineError::TierDamaged { .. })) => {
            tracing::error!(%error, "cannot move a range between tiers");
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl Mover {
    /// Does one round of the work of the evaluation loop, the promoter and the evictors.
    pub(crate) fn reclassify(&self) -> Result<Moved> {
        let evaluated = self.evaluate();
        let mut moved = tolerated(self.promote_queued())?.unwrap_or_default();
        for tier in 0..self.storage.tiers.len() - 1 {
            for _ in 0..EVICTIONS + self.storage.database.tier_bytes(tier) / BYTES_PER_EVICTION {
                let Some(Step::Evicted(step)) = tolerated(self.evict_to_watermark(tier))? else { break };
                moved += step;
            }
        }
        self.placer.tune_placement();
        moved += evaluated?;
        Ok(moved)
    }

    fn evaluate(&self) -> Result<Moved> {
        self.note_classified();
        let _one = self.control.classifying.lock();
        let policy = self.placer.policy.load_full();
        if policy.paused {
            self.control.stuck.lock().clear();
            return Ok(Moved::default());
        }
        self.placer.tune_placement();
        let follows_digest = self.placer.heat.take_new_digest() && !self.control.gets_hints.load(Ordering::Relaxed);
        let (ranges, keys) = self.survey()?;
        let input = ClassifierInput { tiers: &self.tier_states(), policy: &policy, ranges: &ranges, keys: &keys };
        let Plan { demotions, frozen, stuck } = age::plan(&input);
        self.control.frozen.store(frozen, Ordering::Relaxed);
        *self.control.stuck.lock() = stuck;
        let mut moved = self.carry_out_all(&demotions)?;
        moved += tolerated(self.promote_by_rate(&input, follows_digest))?.unwrap_or_default();
        Ok(moved)
    }

    /// Promotes keys by their sampled rate where the sketch cannot count them: the tier's temperature is too high, or another
    /// replica served the reads.
    fn promote_by_rate(&self, input: &ClassifierInput<'_>, follows_digest: bool) -> Result<Moved> {
        let names: Vec<&str> = input.tiers.iter().map(|tier| tier.name.as_str()).collect();
        let (slowest, mut moved) = (names.len() - 1, Moved::default());
        for to in 0..slowest {
            let exceeds_sketch = Rule::of(input.policy, &names, to).exceeds_sketch();
            let has_room = || {
                let occupancy = self.capacity.occupancy(to);
                // A digest's keys have no counts, so an eviction would take them first.
                let may_grow = exceeds_sketch || occupancy.used < occupancy.low_mark();
                may_grow && occupancy.takes_promotions() && self.storage.accepts_moves(to)
            };
            // A digest names a key's tier on its sender.
            let is_candidate = |key: &KeyInput| follows_digest || (exceeds_sketch && key.tier > to);
            let qualifies = |key: &&KeyInput| is_candidate(key) && class_of(input.policy, warmth(key), slowest) == to;
            for KeyInput { heat, .. } in input.keys.iter().filter(qualifies).take_while(|_| has_room()) {
                let key = Bytes::copy_from_slice(&heat.key);
                moved += self.promote_admitted(vec![Admitted { key, to, read: None }])?;
                self.placer.heat.with(|rates, _| rates.note_placed(&heat.key, to));
            }
        }
        Ok(moved)
    }

    /// Tries every demotion, because the next may have another target. Returns the first failure.
    ///
    /// A range can be far smaller than the overhead of its compaction. Ranges therefore move in key order, and are compacted
    /// together once they outweigh that overhead.
    pub(super) fn carry_out_all(&self, demotions: &[ColdRange]) -> Result<Moved> {
        let mut ordered: Vec<&ColdRange> = demotions.iter().collect();
        ordered.sort_by_key(|cold| (cold.from, cold.range.start()));
        let _running = (!ordered.is_empty()).then(|| self.control.run());
        let (mut moved, mut failed) = (Moved::default(), Ok(()));
        let clock = &self.storage.environment.clock;
        for of_tier in ordered.chunk_by(|one, other| one.from == other.from) {
            let (mut uncompacted, mut compacted_at) = (0_u64, clock.monotonic());
            for (index, cold) in of_tier.iter().enumerate() {
                self.storage.check_open()?;
                let mut step = self.carry_out(cold);
                uncompacted = uncompacted.saturating_add(cold.bytes);
                if index + 1 == of_tier.len()
                    || uncompacted >= self.compaction_overhead(cold.from)?
                    || clock.monotonic().saturating_sub(compacted_at) >= COMPACT_WITHIN
                {
                    step = self.compact_due(step);
                    (uncompacted, compacted_at) = (0, clock.monotonic());
                }
                match tolerated(step) {
                    Ok(step) => moved += step.unwrap_or_default(),
                    Err(error) => failed = failed.and(Err(error)),
                }
            }
        }
        failed.map(|()| moved)
    }

    fn carry_out(&self, cold: &ColdRange) -> Result<Moved> {
        let ColdRange { ref range, from, to, ref keep, bytes } = *cold;
        let (tier_bytes, is_empty) = (self.storage.database.tier_bytes(from), AtomicBool::new(true));
        let (rules, mut moved) = (&self.placer.heat.placement.rules, Moved::default());
        for (part, to) in rules.table().demotable(range, from, to) {
            let stays = |key: &[u8], kind| {
                is_empty.store(false, Ordering::Relaxed);
                kind != RecordKind::Tombstone
                    && (rules.bounds(key).is_pinned_above(to)
                        || self.placer.heat.placement.retains(from, key)
                        || keep.binary_search_by_key(&key, Vec::as_slice).is_ok())
            };
            let demotion = Demotion {
                from,
                to,
                reason: MoveReason::Demote,
                keep: &stays,
                lookups: Lookups::Made,
                pace: self.policy_pace(),
                cancel: &Cancel::default(),
                progress: &|_| {},
                enough: bytes,
            };
            moved += self.demote(&self.lease_into(to, &part)?, &demotion)?;
        }
        if is_empty.into_inner() {
            self.control.empty.lock().insert((from, range.clone()), tier_bytes);
        }
        self.placer.heat.with(|rates, now| rates.note_moved(range, now));
        Ok(moved)
    }

    /// A lease for background work, which leaves a range that stays held for later.
    pub(super) fn lease_for_move(&self, range: &KeyRange) -> Result<RangeLease> {
        self.locks.leases.acquire(&self.storage.database, range, Holder::Mover, PATIENCE)
    }

    /// A lease for a move into a tier, unless that was emptied since the move was chosen.
    pub(super) fn lease_into(&self, to: usize, range: &KeyRange) -> Result<RangeLease> {
        let lease = self.lease_for_move(range)?;
        if self.storage.tiers[to].is_leaving() {
            return Err(EngineError::LeaseLost { before: "moving into a drained tier" });
        }
        Ok(lease)
    }
}
