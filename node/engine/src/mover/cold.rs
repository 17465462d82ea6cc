//! How much cold data stays in faster tiers: another node may have room for it.

use super::Mover;
use crate::classify::StuckRange;
use crate::error::Result;
use crate::range::KeyRange;

impl Mover {
    /// Of each range the keys that are too cold for their tier and that no slower one took when that was last judged.
    pub(crate) fn cold_keys(&self, ranges: &[KeyRange]) -> Result<Vec<u64>> {
        let stuck = self.control.stuck.lock().clone();
        let count = |range: &KeyRange| {
            let within = stuck.iter().filter(|stuck| stuck.range.overlaps(range));
            within.map(|stuck| self.stuck_within(stuck, range)).sum::<Result<u64>>()
        };
        ranges.iter().map(count).collect()
    }

    /// Heat knows nothing of who owns which keys: what lies over a bound is divided by its bytes.
    fn stuck_within(&self, stuck: &StuckRange, range: &KeyRange) -> Result<u64> {
        if range.covers(&stuck.range) {
            return Ok(stuck.keys);
        }
        let Some(part) = stuck.range.intersection(range) else { return Ok(0) };
        let (part, whole) =
            (self.storage.tier_bytes(&part)?[stuck.tier], self.storage.tier_bytes(&stuck.range)?[stuck.tier]);
        let share = part as f64 / whole.max(part).max(1) as f64;
        Ok((stuck.keys as f64 * share) as u64)
    }
}
