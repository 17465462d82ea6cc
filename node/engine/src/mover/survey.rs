//! The input of demotion by age: tiers, ranges and hot keys.

use super::Mover;
use crate::classify::{KeyInput, RangeInput, TierState};
use crate::error::{EngineError, Result};
use crate::format::keys;
use crate::heat::{KeyHeat, RangeHeat, ServedBy};

impl Mover {
    /// The tiers as the classifier sees them.
    pub(crate) fn tier_states(&self) -> Vec<TierState> {
        (0..self.storage.tiers.len()).map(|tier| self.tier_state(tier)).collect()
    }

    pub(super) fn tier_state(&self, tier: usize) -> TierState {
        let settings = self.storage.tiers[tier].settings();
        let used_bytes = self.storage.database.tier_bytes(tier);
        TierState {
            name: self.storage.tiers[tier].name().to_owned(),
            capacity_bytes: self.storage.space.capacity(tier, settings.size_bytes, used_bytes),
            used_bytes,
            high_watermark: settings.high_watermark,
            low_watermark: settings.low_watermark,
            accepts_moves: self.storage.accepts_moves(tier),
        }
    }

    /// The ranges with their estimated sizes, and the hot keys with the tier that last served them. Reads no record.
    pub(super) fn survey(&self) -> Result<(Vec<RangeInput>, Vec<KeyInput>)> {
        let (ranges, keys) = self.placer.heat.with(|rates, now| (rates.ranges(now), rates.admitted_keys(now)));
        let densities = self.storage.densities();
        let sized = |heat| self.storage.check_open().and_then(|()| self.range_input_at(heat, &densities));
        let mut ranges = ranges.into_iter().map(sized).collect::<Result<Vec<_>>>()?;
        self.discount_empty(&mut ranges);
        self.placer.heat.with(|rates, _| {
            for range in &ranges {
                rates.set_stored_bytes(range.heat.range.start(), range.bytes.iter().sum());
            }
        });
        self.discount_pinned(&mut ranges);
        let slowest = self.storage.tiers.len() - 1;
        let placed = |heat| KeyInput { tier: self.last_seen_in(&heat).unwrap_or(slowest), heat, moved_ago: None };
        Ok((ranges, keys.into_iter().map(placed).collect()))
    }

    /// Pinned records are never cold. Their demotions would use up the budget of every evaluation.
    fn discount_pinned(&self, ranges: &mut [RangeInput]) {
        let table = self.placer.heat.placement.rules.table();
        for RangeInput { heat, bytes, .. } in ranges.iter_mut().take_while(|_| !table.rules.is_empty()) {
            for (tier, bytes) in bytes.iter_mut().enumerate().take(self.storage.tiers.len() - 1) {
                let parts = table.demotable(&heat.range, tier, tier + 1);
                let unpinned: u64 = parts.iter().map(|(part, _)| self.estimate(tier, part)).sum();
                *bytes = unpinned.min(*bytes);
            }
        }
    }

    /// Estimates include deleted records. Uncorrected, they would have every evaluation of an idle store scan those again.
    fn discount_empty(&self, ranges: &mut [RangeInput]) {
        let tiers = self.tier_states();
        self.control.empty.lock().retain(|(tier, empty), tier_bytes| {
            let found = ranges.binary_search_by_key(&empty.start(), |range| range.heat.range.start()).ok();
            let unchanged =
                found.filter(|at| ranges[*at].heat.range == *empty && tiers[*tier].used_bytes == *tier_bytes);
            if let Some(at) = unchanged {
                ranges[at].bytes[*tier] = 0;
            }
            unchanged.is_some()
        });
    }

    pub(crate) fn placed_in(&self, heat: &KeyHeat) -> Result<Option<usize>> {
        let data_key = keys::encode(&heat.key);
        for tier in 0..self.storage.database.tier_count() {
            match self.storage.header_in_tier(tier, &data_key) {
                Ok(Some(_)) => return Ok(Some(tier)),
                Ok(None) => {}
                Err(EngineError::Corrupt { .. }) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn last_seen_in(&self, heat: &KeyHeat) -> Option<usize> {
        match heat.served_by {
            Some(ServedBy::Tier(tier)) => Some(usize::from(tier)).filter(|tier| *tier < self.storage.tiers.len()),
            _ => None,
        }
    }

    /// A range's heat with its bytes per tier, as RocksDB estimates them.
    pub(crate) fn range_input(&self, heat: RangeHeat) -> Result<RangeInput> {
        self.range_input_at(heat, &self.storage.densities())
    }

    fn range_input_at(&self, heat: RangeHeat, densities: &[f64]) -> Result<RangeInput> {
        let bytes = self.storage.tier_bytes(&heat.range)?;
        let records: f64 = bytes.iter().zip(densities).map(|(bytes, density)| *bytes as f64 * density).sum();
        Ok(RangeInput { heat, bytes, clean_bytes: Vec::new(), keys: records.ceil() as u64 })
    }
}
