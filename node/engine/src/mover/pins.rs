//! Measures the pins of a tier, so that those beyond its budget yield before they can stall writers.

use super::Mover;
use crate::format::keys;
use crate::format::record::{self, RecordKind};
use crate::placement::ActiveRule;
use crate::range::KeyRange;

/// Before a pin yields, so many of its bytes are counted exactly. The rest is estimated.
const COUNTED_BYTES: u64 = 256 << 20;

impl Mover {
    /// Gives a tier's budget to its pins in their order. Only a call that `looks_below` uses slower devices, and resumes pins.
    pub(super) fn fit_pins(&self, tier: usize, looks_below: bool) {
        // No load may run between the two steps of a resumption.
        let _alone = looks_below.then(|| self.control.enforcing.lock());
        let table = self.placer.heat.placement.rules.table();
        let holding = table.rules.iter().filter(|rule| rule.bounds().pin == Some(tier));
        let estimated: u64 = holding.map(|rule| self.stored_bytes(tier, rule)).sum();
        let mut room = self.capacity.occupancy(tier).pin_budget();
        let is_tight = estimated > room;
        for rule in table.rules.iter().filter(|rule| rule.wanted.is_some_and(|wanted| wanted.pin == Some(tier))) {
            let held = !rule.has_yielded();
            if !held && !looks_below {
                continue;
            }
            let below =
                || -> u64 { (tier + 1..self.storage.tiers.len()).map(|slower| self.stored_bytes(slower, rule)).sum() };
            let mut bytes = self.stored_bytes(tier, rule);
            if !held {
                let below = below();
                if bytes.max(below) <= room {
                    bytes = bytes.min(self.live_bytes(tier, rule));
                }
                bytes += below;
            } else {
                if is_tight || bytes > room {
                    bytes = bytes.min(self.live_bytes(tier, rule));
                }
                // The records below may be the sources of those in the tier.
                if looks_below && !rule.is_loaded() {
                    bytes = bytes.max(below());
                }
            }
            // The other caller may have decided during the measurement.
            if held == rule.has_yielded() {
                return;
            }
            if rule.fit(bytes, room) {
                room -= bytes;
            } else if held {
                let (rule, tier) = (rule.stated.name.as_str(), self.storage.tiers[tier].name());
                tracing::warn!(rule, tier, bytes, room, "a pinned prefix does not fit in its tier; placing it by heat");
            }
        }
    }

    fn stored_bytes(&self, tier: usize, rule: &ActiveRule) -> u64 {
        rule.stated.ranges.iter().map(|range| self.estimate(tier, range)).sum()
    }

    /// A damaged file counts as empty here. The move that reaches it reports the damage.
    pub(super) fn estimate(&self, tier: usize, range: &KeyRange) -> u64 {
        let (start, end) = keys::bounds(range);
        self.storage.database.approximate_bytes(tier, &start, &end).unwrap_or(0)
    }

    /// Estimates include overwritten versions, with which a small pin can fill a tier between two compactions.
    /// The clean copies of a pin that has yielded are left out, because their sources count.
    fn live_bytes(&self, tier: usize, rule: &ActiveRule) -> u64 {
        let (mut counted, mut copies, mut estimated) = (0_u64, 0_u64, 0_u64);
        for range in &rule.stated.ranges {
            let mut iterator = self.passing(tier, range);
            while let Some((data_key, value)) = iterator.item() {
                if counted >= COUNTED_BYTES {
                    estimated += self.estimate(tier, &range.from_key(keys::decode(data_key).unwrap_or(data_key)));
                    break;
                }
                let bytes = (data_key.len() + value.len()) as u64;
                counted += bytes;
                if rule.has_yielded() && record::decode(value).is_ok_and(|found| found.kind == RecordKind::CleanCopy) {
                    copies += bytes;
                }
                iterator.next();
            }
            if iterator.status().is_err() {
                estimated += self.estimate(tier, range);
            }
        }
        ((counted - copies) as f64 / self.storage.database.compression_ratio(tier)) as u64 + estimated
    }
}
