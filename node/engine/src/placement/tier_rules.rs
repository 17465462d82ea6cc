//! Tier rules: key ranges with a fastest and a slowest tier, and the parts of them that may be misplaced.
//!
//! A rule with a slowest tier is a *pin*. Where a pin holds and nothing is pending, every live key has its first record in the
//! pin's tier or above, and reads skip the slower tiers. So whoever may put a pinned record below its tier calls
//! [`recheck`](TierRules::recheck) first, under its lease. Only the loader clears that mark, after it has had the lease itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::error::{EngineError, Result};
use crate::range::KeyRange;

/// A pin that has yielded resumes within this share of its room.
const RESUME_SHARE: f64 = 0.9;

/// Bounds the tiers of some key ranges.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TierRule {
    pub(crate) name: String,
    pub(crate) ranges: Vec<KeyRange>,
    fastest: Option<String>,
    pub(crate) slowest: Option<String>,
}

impl TierRule {
    /// Tiers are given by name, and `None` sets no bound.
    #[must_use]
    pub fn new(name: String, mut ranges: Vec<KeyRange>, fastest: Option<String>, slowest: Option<String>) -> Self {
        ranges.retain(|range| range.contains(range.start()));
        Self { name, ranges, fastest, slowest }
    }

    /// `None` if the rule is invalid in a store with these tiers.
    fn bounds(&self, tiers: &[&str]) -> Option<Bounds> {
        let index = |name: &str| tiers.iter().position(|tier| *tier == name);
        let last = tiers.len() - 1;
        let fastest = self.fastest.as_deref().map_or(Some(0), index)?;
        let slowest = self.slowest.as_deref().map_or(Some(last), index)?;
        (fastest <= slowest).then_some(Bounds { fastest, pin: (slowest < last).then_some(slowest) })
    }
}

/// How far a store has carried out a [`TierRule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TierRuleState {
    /// Its records are within its tiers, except for recent writes.
    Placed,
    /// Some of its records may still have to move.
    Moving,
    /// It does not fit in its slowest tier beside the earlier rules, so only its fastest tier applies.
    Yielded,
    /// It is ignored, because it names an unknown tier or its tiers are in the wrong order.
    Invalid,
}

/// The tiers that a record may be in. The default allows all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) fastest: usize,
    /// The slowest tier, unless that is the store's slowest.
    pub(crate) pin: Option<usize>,
}

impl Bounds {
    pub(crate) fn is_pinned_above(self, tier: usize) -> bool {
        self.pin.is_some_and(|pin| pin < tier)
    }

    /// The allowed tier that is closest to `tier`.
    pub(crate) fn nearest(self, tier: usize) -> usize {
        self.pin.unwrap_or(tier).min(tier).max(self.fastest)
    }
}

/// The keys of one range that are still to be checked. Keys that are added during a pass wait for the next one.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    current: Option<KeyRange>,
    added: Option<KeyRange>,
    /// The [epoch](TierRules::epoch) in which a part was last finished.
    epoch: u64,
}

impl Pending {
    pub(crate) fn add(&mut self, range: &KeyRange) {
        self.added = Some(self.added.as_ref().unwrap_or(range).hull(range));
    }

    /// The rest of the current pass, or else all of the next one.
    pub(crate) fn front(&mut self) -> Option<KeyRange> {
        self.current = self.current.take().or_else(|| self.added.take());
        self.current.clone()
    }

    /// Removes a part from the start of the [`front`](Self::front).
    pub(crate) fn finish(&mut self, part: &KeyRange, epoch: u64) {
        self.epoch = epoch;
        self.current = self.current.take().and_then(|current| current.without(part).pop());
    }

    fn is_clear_since(&self, range: &KeyRange, epoch: u64) -> bool {
        self.epoch <= epoch && !self.current.iter().chain(&self.added).any(|pending| pending.overlaps(range))
    }

    const fn is_empty(&self) -> bool {
        self.current.is_none() && self.added.is_none()
    }
}

/// A rule in one store.
pub(crate) struct ActiveRule {
    pub(crate) stated: TierRule,
    /// `None` if it is invalid.
    pub(crate) wanted: Option<Bounds>,
    has_yielded: AtomicBool,
    /// The estimated share of its room at which it last resumed, and that room, until it is loaded.
    resumed_at: Mutex<Option<(f64, u64)>>,
    /// For each of its ranges, where records may be below the pin, and above the fastest tier.
    pub(crate) too_slow: Vec<Mutex<Pending>>,
    pub(crate) too_fast: Vec<Mutex<Pending>>,
}

impl ActiveRule {
    fn new(stated: &TierRule, tiers: &[&str]) -> Self {
        let pending = || -> Vec<Mutex<Pending>> { stated.ranges.iter().map(|_| Mutex::default()).collect() };
        let rule = Self {
            stated: stated.clone(),
            wanted: stated.bounds(tiers),
            has_yielded: AtomicBool::new(false),
            resumed_at: Mutex::new(None),
            too_slow: pending(),
            too_fast: pending(),
        };
        rule.recheck(&KeyRange::all());
        rule
    }

    /// The bounds in force.
    pub(crate) fn bounds(&self) -> Bounds {
        let wanted = self.wanted.unwrap_or_default();
        if self.has_yielded() { Bounds { pin: None, ..wanted } } else { wanted }
    }

    pub(crate) fn has_yielded(&self) -> bool {
        self.has_yielded.load(Ordering::SeqCst)
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.too_slow.iter().all(|pending| pending.lock().is_empty())
    }

    /// Yields or resumes by the pin's size and the room that earlier pins leave. Returns whether the pin holds.
    ///
    /// Slower tiers may compress better, so a load can disprove an estimate. The next attempt then needs a lower one.
    pub(crate) fn fit(&self, bytes: u64, room: u64) -> bool {
        let (share, mut resumed_at) = (bytes as f64 / room.max(1) as f64, self.resumed_at.lock());
        if bytes > room {
            if !self.has_yielded.swap(true, Ordering::SeqCst) {
                // A room that shrank disproves nothing.
                *resumed_at = resumed_at.filter(|(_, room_then)| bytes > *room_then);
            }
        } else if !self.has_yielded() {
            *resumed_at = resumed_at.filter(|_| !self.is_loaded());
        } else if share <= resumed_at.map_or(1.0, |(then, _)| then) * RESUME_SHARE {
            *resumed_at = Some((share, room));
            self.recheck(&KeyRange::all());
            self.has_yielded.store(false, Ordering::SeqCst);
        }
        !self.has_yielded()
    }

    fn recheck(&self, range: &KeyRange) {
        let wanted = self.wanted.unwrap_or_default();
        for (index, own) in self.stated.ranges.iter().enumerate() {
            let Some(part) = own.intersection(range) else { continue };
            if wanted.pin.is_some() {
                self.too_slow[index].lock().add(&part);
            }
            if wanted.fastest > 0 {
                self.too_fast[index].lock().add(&part);
            }
        }
    }

    pub(crate) fn state(&self) -> TierRuleState {
        if self.wanted.is_none() {
            TierRuleState::Invalid
        } else if self.has_yielded() {
            TierRuleState::Yielded
        } else if self.is_loaded() && self.too_fast.iter().all(|pending| pending.lock().is_empty()) {
            TierRuleState::Placed
        } else {
            TierRuleState::Moving
        }
    }
}

/// One set of rules.
#[derive(Default)]
pub(crate) struct RuleTable {
    pub(crate) rules: Vec<Arc<ActiveRule>>,
    /// All ranges in key order, each with the index of its rule.
    spans: Vec<(KeyRange, usize)>,
}

impl RuleTable {
    /// The table of other rules. Those that are unchanged keep their progress.
    fn successor(&self, stated: &[TierRule], tiers: &[&str]) -> Result<Self> {
        let mut next = Self::default();
        for (index, rule) in stated.iter().enumerate() {
            let known = self.rules.iter().find(|known| known.stated == *rule);
            next.rules.push(known.map_or_else(|| Arc::new(ActiveRule::new(rule, tiers)), Arc::clone));
            next.spans.extend(rule.ranges.iter().map(|range| (range.clone(), index)));
        }
        next.spans.sort_by(|one, other| one.0.start().cmp(other.0.start()));
        if let Some(pair) = next.spans.windows(2).find(|pair| pair[0].0.overlaps(&pair[1].0)) {
            let (one, other) = (&stated[pair[0].1].name, &stated[pair[1].1].name);
            return Err(EngineError::Invalid(format!("the ranges of the tier rules {one} and {other} overlap")));
        }
        Ok(next)
    }

    /// The valid rule that covers a key.
    pub(crate) fn rule_of(&self, key: &[u8]) -> Option<&ActiveRule> {
        let after = self.spans.partition_point(|(range, _)| range.start() <= key);
        let (range, index) = self.spans[..after].last()?;
        let rule = &*self.rules[*index];
        (range.contains(key) && rule.wanted.is_some()).then_some(rule)
    }

    /// Divides a demotion at the pins above `to`. Returns the parts that may leave `from`, each with its target.
    pub(crate) fn demotable(&self, range: &KeyRange, from: usize, to: usize) -> Vec<(KeyRange, usize)> {
        let (mut free, mut parts) = (vec![range.clone()], Vec::new());
        for (span, index) in self.spans.iter().filter(|(span, _)| span.overlaps(range)) {
            let Some(pin) = self.rules[*index].bounds().pin.filter(|pin| *pin < to) else { continue };
            let Some(last) = free.pop() else { break };
            free.extend(last.without(span));
            parts.extend(span.intersection(range).filter(|_| from < pin).map(|part| (part, pin)));
        }
        parts.extend(free.into_iter().map(|part| (part, to)));
        parts
    }
}

/// The rules of a store. Without any, a lookup costs one load of a flag.
#[derive(Default)]
pub(crate) struct TierRules {
    has_any: AtomicBool,
    epoch: AtomicU64,
    table: ArcSwap<RuleTable>,
    replacing: Mutex<()>,
}

impl TierRules {
    /// Replaces the rules if they differ and `persist` succeeds.
    pub(crate) fn replace(
        &self,
        stated: &[TierRule],
        tiers: &[&str],
        persist: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let _alone = self.replacing.lock();
        let table = self.table();
        if table.rules.iter().map(|rule| &rule.stated).eq(stated) {
            return Ok(());
        }
        let next = table.successor(stated, tiers)?;
        persist()?;
        // The flag is set before the mover can see a new pin.
        self.has_any.store(!stated.is_empty(), Ordering::SeqCst);
        self.table.store(Arc::new(next));
        Ok(())
    }

    pub(crate) fn table(&self) -> Arc<RuleTable> {
        self.table.load_full()
    }

    pub(crate) fn bounds(&self, key: &[u8]) -> Bounds {
        if !self.has_any.load(Ordering::Acquire) {
            return Bounds::default();
        }
        self.table.load().rule_of(key).map(ActiveRule::bounds).unwrap_or_default()
    }

    /// Counts the finished parts. A read takes it before its snapshot or its first lookup.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    pub(crate) fn next_epoch(&self) -> u64 {
        self.epoch.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Whether the tiers above `tier` have held all live keys of a range from `epoch` until now.
    pub(crate) fn is_loaded_above(&self, tier: usize, epoch: u64, range: impl FnOnce() -> KeyRange) -> bool {
        if tier == 0 || !self.has_any.load(Ordering::Acquire) {
            return false;
        }
        let (table, range) = (self.table.load(), range());
        // The bounds first: a pin becomes pending before it resumes.
        let Some(rule) = table.rule_of(range.start()).filter(|rule| rule.bounds().is_pinned_above(tier)) else {
            return false;
        };
        let own = rule.stated.ranges.iter().position(|own| own.covers(&range));
        own.is_some_and(|own| rule.too_slow[own].lock().is_clear_since(&range, epoch))
    }

    /// Records of a range may be placed against the rules.
    pub(crate) fn recheck(&self, range: &KeyRange) {
        self.table.load().rules.iter().for_each(|rule| rule.recheck(range));
    }

    /// As [`recheck`](Self::recheck), before a move down to `tier`.
    pub(crate) fn recheck_pins_above(&self, tier: usize, range: &KeyRange) {
        let table = self.table();
        table.rules.iter().filter(|rule| rule.bounds().is_pinned_above(tier)).for_each(|rule| rule.recheck(range));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIERS: [&str; 3] = ["hot", "warm", "cold"];

    fn range(start: &str, end: &str) -> KeyRange {
        KeyRange::new(start, end).unwrap()
    }

    fn pin(start: &str, end: &str, tier: &str) -> TierRule {
        TierRule::new(start.to_owned(), vec![range(start, end)], None, Some(tier.to_owned()))
    }

    #[test]
    fn a_demotion_stops_at_each_pin() {
        let table = RuleTable::default().successor(&[pin("d", "", "warm"), pin("b", "c", "hot")], &TIERS).unwrap();
        let parts = table.demotable(&range("a", "e"), 0, 2);
        assert_eq!(parts, [(range("d", "e"), 1), (range("a", "b"), 2), (range("c", "d"), 2)]);
        assert!(table.demotable(&range("x", ""), 1, 2).is_empty());
        assert_eq!([b"a", b"b", b"c", b"z"].map(|key| table.rule_of(key).is_some()), [false, true, false, true]);
    }

    #[test]
    fn keys_that_arrive_behind_a_pass_get_another_one() {
        let mut pending = Pending::default();
        pending.add(&range("a", "z"));
        for (front, done) in [(range("a", "z"), range("a", "m")), (range("m", "z"), range("m", "z"))] {
            assert_eq!(pending.front(), Some(front));
            pending.add(&range("b", "c"));
            pending.finish(&done, 1);
        }
        assert_eq!(pending.front(), Some(range("b", "c")));
    }

    #[test]
    fn a_pin_does_not_resume_on_an_estimate_that_its_load_has_disproved() {
        let rule = ActiveRule::new(&pin("a", "b", "hot"), &TIERS);
        let holds = [100, 101, 95, 60, 120, 60, 40].map(|bytes| rule.fit(bytes, 100));
        assert_eq!(holds, [true, false, false, true, false, false, true]);
        assert_eq!([30, 100].map(|room| rule.fit(40, room)), [false, true]);
    }
}
