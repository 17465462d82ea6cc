//! Moves the records that lie outside the tiers of their rule, one chunk of each pending range in turn.
//!
//! Eviction and promotion respect the rules themselves. That leaves new rules, ranges that arrive whole, and writes above a rule's
//! fastest tier. Copies go up without the WAL, so every pin is also checked when the store opens.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::chunk::{Candidate, Chunk};
use super::demote::{Demotion, Lookups};
use super::promote::GROUP;
use super::{Interrupts, Moved, Mover};
use crate::cancel::Cancel;
use crate::error::{EngineError, Result, chain};
use crate::format::keys;
use crate::format::record::RecordKind;
use crate::placement::{Bounds, Pending, RuleTable, TierRules};
use crate::range::KeyRange;
use crate::stats::MoveReason;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Pins are measured at most this often, and for at most this part of the time.
const FIT_EVERY: Duration = Duration::from_secs(1);
const FIT_REST: u32 = 10;
/// Writes gather for this long before they are demoted.
const DEMOTE_EVERY: Duration = Duration::from_secs(5);
const BACK_OFF: Duration = Duration::from_secs(10);
/// A chunk takes at most this part of its target, which is less than the room above the high mark.
const CHUNK_SHARE: u64 = 32;
/// How often a promotion that a write to its stripe cancelled is tried at once.
const ATTEMPTS: usize = 8;
/// When demotions pause, their space is freed if they moved so many records or bytes.
const WORTH_COMPACTING: Moved = Moved { records: 256, bytes: 256 << 10 };

/// The first part of a pending range, which is now in place; `None` if the move has to wait.
type Placed = Option<(KeyRange, Moved)>;

/// The result of one turn over the pending ranges.
#[derive(Default)]
struct Turn {
    has_advanced: bool,
    promoted: Moved,
    demoted: Moved,
    /// The first failure. It does not stop the other ranges.
    error: Option<EngineError>,
}

impl Turn {
    fn advance(
        &mut self,
        rules: &TierRules,
        pending: &Mutex<Pending>,
        place: impl FnOnce(&KeyRange) -> Result<Placed>,
    ) -> Moved {
        let front = pending.lock().front();
        match front.as_ref().map_or(Ok(None), place) {
            Ok(Some((part, moved))) => {
                pending.lock().finish(&part, rules.next_epoch());
                self.has_advanced = true;
                return moved;
            }
            Ok(None)
            | Err(EngineError::RangeHeld { .. } | EngineError::LeaseLost { .. } | EngineError::OutOfSpace { .. }) => {}
            Err(error) => self.error = self.error.take().or(Some(error)),
        }
        Moved::default()
    }
}

/// Decides when the background thread measures pins and looks for new writes.
#[derive(Default)]
struct Enforcer {
    table: Arc<RuleTable>,
    fit_at: Duration,
    /// The bytes and the pin budget of each tier at the last measurement.
    fitted: Vec<(u64, u64)>,
    demote_at: Duration,
    /// The store's count of writes at the last look.
    changes: u64,
    is_demoting: bool,
    uncompacted: Moved,
}

impl Enforcer {
    /// Returns whether to go on at once.
    fn step(&mut self, mover: &Mover, now: Duration) -> Result<bool> {
        let table = mover.placer.heat.placement.rules.table();
        if !Arc::ptr_eq(&table, &self.table) {
            *self = Self { table, uncompacted: self.uncompacted, ..Self::default() };
        }
        if self.table.rules.is_empty() {
            return Ok(false);
        }
        if now >= self.fit_at {
            self.fit(mover, now);
        }
        if now >= self.demote_at {
            self.demote_at = now + DEMOTE_EVERY;
            let changes = mover.storage.stats.changes();
            if std::mem::replace(&mut self.changes, changes) != changes {
                mover.find_too_fast(&self.table);
            }
            self.compact_in_pause(mover)?;
        }
        let turn = mover.rule_turn(&self.table);
        self.uncompacted += turn.demoted;
        self.is_demoting |= turn.demoted.records > 0;
        match turn.error {
            Some(error) if !turn.has_advanced => Err(error),
            _ => Ok(turn.has_advanced),
        }
    }

    fn fit(&mut self, mover: &Mover, now: Duration) {
        let tiers = (0..mover.storage.tiers.len()).map(|tier| mover.capacity.occupancy(tier));
        let sizes: Vec<(u64, u64)> = tiers.map(|tier| (tier.used, tier.pin_budget())).collect();
        if sizes != self.fitted {
            (0..sizes.len() - 1).for_each(|tier| mover.fit_pins(tier, true));
            self.fitted = sizes;
        }
        let took = mover.storage.environment.clock.monotonic().saturating_sub(now);
        self.fit_at = now + FIT_EVERY.max(took * FIT_REST);
    }

    fn compact_in_pause(&mut self, mover: &Mover) -> Result<()> {
        let Moved { records, bytes } = self.uncompacted;
        let is_little = records < WORTH_COMPACTING.records && bytes < WORTH_COMPACTING.bytes;
        if std::mem::take(&mut self.is_demoting) || is_little || mover.capacity.is_left_to_eviction(0) {
            return Ok(());
        }
        (0..mover.storage.tiers.len() - 1).for_each(|tier| mover.all_left_is_due(tier));
        mover.compact_due(Ok(std::mem::take(&mut self.uncompacted))).map(drop)
    }
}

/// Runs until the store closes.
pub(crate) fn run_enforcer(mover: &Mover) {
    let clock = &*mover.storage.environment.clock;
    let (mut enforcer, mut retry_at) = (Enforcer::default(), Duration::ZERO);
    while !mover.storage.is_closing() {
        let now = clock.monotonic();
        let stepped = if now < retry_at { Ok(false) } else { enforcer.step(mover, now) };
        match stepped {
            Ok(true) => {}
            Ok(false) | Err(EngineError::Cancelled | EngineError::StorageFailed { .. }) => clock.sleep(LOOK_EVERY),
            Err(error) => {
                tracing::warn!(error = %chain(&error), "cannot move records to the tiers of their prefix rule");
                retry_at = now + BACK_OFF;
            }
        }
    }
}

impl Mover {
    /// Does now what the background thread would, until all is in place or has to wait.
    pub(crate) fn enforce_rules(&self) -> Result<Moved> {
        let (table, mut moved) = (self.placer.heat.placement.rules.table(), Moved::default());
        (0..self.storage.tiers.len() - 1).for_each(|tier| self.fit_pins(tier, true));
        self.find_too_fast(&table);
        loop {
            let turn = self.rule_turn(&table);
            moved += turn.promoted;
            moved += turn.demoted;
            if !turn.has_advanced {
                return turn.error.map_or(Ok(moved), Err);
            }
        }
    }

    /// A seek for each range spares writers a lookup of their rule.
    fn find_too_fast(&self, table: &RuleTable) {
        for rule in &table.rules {
            for (range, pending) in rule.stated.ranges.iter().zip(&rule.too_fast) {
                if (0..rule.bounds().fastest).any(|tier| self.may_have_records(tier, range)) {
                    pending.lock().add(range);
                }
            }
        }
    }

    fn may_have_records(&self, tier: usize, range: &KeyRange) -> bool {
        let (start, end) = keys::bounds(range);
        self.storage.database.may_have_records(tier, Some((&start[..], &end[..])))
    }

    fn rule_turn(&self, table: &RuleTable) -> Turn {
        let _alone = self.control.enforcing.lock();
        let (rules, mut turn) = (&self.placer.heat.placement.rules, Turn::default());
        for rule in table.rules.iter().take_while(|_| !self.placer.policy.load().paused) {
            for (too_slow, too_fast) in rule.too_slow.iter().zip(&rule.too_fast) {
                let bounds = rule.bounds();
                if let Some(pin) = bounds.pin {
                    let promoted = turn.advance(rules, too_slow, |range| self.load_pin(range, pin));
                    turn.promoted += promoted;
                }
                let demoted = turn.advance(rules, too_fast, |range| self.demote_to_bounds(range, bounds));
                turn.demoted += demoted;
            }
        }
        turn
    }

    fn rule_chunk(&self, from: usize, to: usize, range: &KeyRange) -> Result<Chunk> {
        let bytes = (self.capacity.occupancy(to).capacity / CHUNK_SHARE).clamp(1, self.chunk_bytes);
        self.chunk_of(from, range, &|_, _| false, bytes)
    }

    /// Copies the start of a range up to `to`. Above the high mark it waits for the evictor, and leaves the room to writers.
    fn load_pin(&self, range: &KeyRange, to: usize) -> Result<Placed> {
        self.storage.check_open()?;
        if !self.takes_promotions(to) {
            return Ok(None);
        }
        // The lease waits out moves that began before the pin. The fastest tier needs none after that, and its evictor must not wait.
        let lease = self.lease_into(to, range)?;
        let lease = (to > 0).then_some(lease);
        let (mut part, mut moved, mut read) = (range.clone(), Moved::default(), 0);
        for from in to + 1..self.storage.tiers.len() {
            if !self.may_have_records(from, &part) {
                continue;
            }
            let occupancy = self.capacity.occupancy(to);
            if (read == 0 && occupancy.used > occupancy.high_mark()) || !self.takes_promotions(to) {
                return Ok(None);
            }
            let _running = self.control.run();
            let chunk = self.rule_chunk(from, to, &part)?;
            let raised = match &lease {
                Some(lease) => Some(self.raise_between(lease, to, from, &chunk.records, MoveReason::Promote)?),
                None => self.raise_all(&chunk.records)?,
            };
            let Some(raised) = raised else { return Ok(None) };
            moved += raised;
            read += chunk.bytes;
            part = chunk.covered;
        }
        drop(lease);
        if read > 0 {
            self.throttle(to, read, self.policy_pace(), &Interrupts { cancel: &Cancel::default(), lease: None })?;
        }
        Ok(Some((part, moved)))
    }

    /// Copies records into the fastest tier. `None` if writes or a fence kept one of them out.
    fn raise_all(&self, records: &[Candidate]) -> Result<Option<Moved>> {
        let mut moved = Moved::default();
        'groups: for group in records.chunks(GROUP) {
            self.storage.check_open()?;
            for _ in 0..ATTEMPTS {
                let mut rising = Vec::new();
                for record in group {
                    rising.extend(self.look_up_below(&Bytes::copy_from_slice(record.user_key()))?);
                }
                let missing = rising.len() as u64;
                let raised = self.raise_for(MoveReason::Promote, rising)?;
                moved += raised;
                if raised.records == missing {
                    continue 'groups;
                }
            }
            return Ok(None);
        }
        Ok(Some(moved))
    }

    /// Moves the start of a range down to the fastest allowed tier with room.
    fn demote_to_bounds(&self, range: &KeyRange, bounds: Bounds) -> Result<Placed> {
        self.storage.check_open()?;
        let (mut part, mut moved) = (range.clone(), Moved::default());
        for from in 0..bounds.fastest {
            if !self.may_have_records(from, &part) {
                continue;
            }
            let target = self.capacity.eviction_target(bounds.fastest - 1);
            let Some((to, _)) = target.filter(|(to, _)| !bounds.is_pinned_above(*to)) else { return Ok(None) };
            // In a flood, evictions take these records first and at a lower cost.
            let is_flooded = self.capacity.backpressure.is_flooded(self.storage.environment.clock.monotonic());
            if is_flooded && self.capacity.is_left_to_eviction(from) {
                return Ok(None);
            }
            let _running = self.control.run();
            // The lease and the compaction then cover only this chunk.
            let Chunk { covered, bytes, .. } = self.rule_chunk(from, to, &part)?;
            part = covered;
            let cancel = Cancel::default();
            self.throttle(to, bytes, self.policy_pace(), &Interrupts { cancel: &cancel, lease: None })?;
            // The reclaimer finds the space that deletes free by their tombstones, and the slowest tier has none.
            let is_expedited = |key: &[u8]| self.control.expedited.lock().iter().any(|range| range.contains(key));
            let keep = |key: &[u8], kind: RecordKind| {
                // A pin may have replaced the rule since this turn began.
                self.placer.heat.placement.rules.bounds(key).is_pinned_above(to)
                    || (kind == RecordKind::Tombstone && is_expedited(key))
            };
            let demotion = Demotion {
                from,
                to,
                reason: MoveReason::Demote,
                keep: &keep,
                lookups: Lookups::Avoided,
                pace: None,
                cancel: &cancel,
                progress: &|_| (),
                // Writes that arrive meanwhile cause another pass.
                enough: bytes,
            };
            let demoted = self.demote(&self.lease_into(to, &part)?, &demotion);
            moved += self.compact_due(demoted)?;
        }
        Ok(Some((part, moved)))
    }
}
