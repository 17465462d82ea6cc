//! The shards whose leader keeps spilling reads to other replicas, so that a read replica would add a device to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thermocline_planner::{Moment, ShardId};

use super::Known;

/// Spilled reads per second: well above the probes that a busy leader sends to equally busy peers.
const LEAST_RATE: f64 = 20.0;
/// The shard's share of its node's spilled reads. Copies of a few shards do not help a load that is spread over many.
const LEAST_SHARE: f64 = 0.4;
/// A shorter burst is over before a replica is copied.
const LASTS: Duration = Duration::from_secs(15);

/// Since when each shard has been spilling.
#[derive(Debug, Default)]
pub(crate) struct Surges(BTreeMap<ShardId, Moment>);

impl Surges {
    /// Returns the shards that have a surge. It ends at half of the limits at which it starts.
    pub(crate) fn observe(&mut self, known: &Known, now: Moment) -> BTreeSet<ShardId> {
        let before = std::mem::take(&mut self.0);
        let has_lasted = |since: &Moment| now.since(*since) >= LASTS;
        for shards in known.values().filter(|heard| heard.is_fresh()).map(|heard| &heard.status.shards) {
            let total: f64 = shards.iter().map(|shard| shard.spilled_reads_per_second).sum();
            for shard in shards {
                let since = before.get(&ShardId(shard.shard)).copied().unwrap_or(now);
                let hysteresis = if has_lasted(&since) { 2.0 } else { 1.0 };
                if shard.spilled_reads_per_second * hysteresis >= LEAST_RATE.max(total * LEAST_SHARE) {
                    self.0.insert(ShardId(shard.shard), since);
                }
            }
        }
        self.0.iter().filter(|(_, since)| has_lasted(since)).map(|(shard, _)| *shard).collect()
    }
}

#[cfg(test)]
mod tests {
    use thermocline_proto::v1;

    use super::*;
    use crate::rebalance::test_fleet::{NOW, heard, named, shard};

    #[test]
    fn a_surge_is_lasting_spill_on_few_shards() {
        let mut surges = Surges::default();
        for (second, rates, expected) in [
            (0, [90.0, 90.0, 90.0], 0),
            (20, [90.0, 5.0, 5.0], 0),
            (35, [90.0, 5.0, 5.0], 1),
            (36, [12.0, 0.0, 0.0], 1),
            (37, [8.0, 0.0, 0.0], 0),
        ] {
            let spilling = |(id, rate)| v1::ShardStatus { spilled_reads_per_second: rate, ..shard(id, id, true, &[]) };
            let known = named(vec![heard(1, 0, (1..).zip(rates).map(spilling).collect())]);
            assert_eq!(surges.observe(&known, NOW + Duration::from_secs(second)).len(), expected, "at {second} s");
        }
    }
}
