//! How fast clients add data to each node, and which shards are new.
//!
//! Growth is taken from the sizes of shards. A node's disk usage would also count arriving replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thermocline_planner::fleet::{Role, Shard};
use thermocline_planner::{Epoch, Moment, NodeId, ShardId};

/// The time constant of the moving average.
const SMOOTHING: Duration = Duration::from_secs(30);
/// A node that gains fewer bytes per second does not grow.
const LEAST_GROWTH: f64 = 1024.0;
/// A shard is new for this long after a split.
const NEW_FOR: Duration = Duration::from_mins(10);
/// Shards that appear this soon after the controller's start may only have been reported late.
const STARTUP: Duration = Duration::from_secs(10);

/// Tracks the shards' sizes from round to round.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    shards: BTreeMap<ShardId, Tracked>,
    rates: BTreeMap<NodeId, f64>,
    /// The first and the last observation.
    span: Option<(Moment, Moment)>,
}

#[derive(Debug)]
struct Tracked {
    epoch: Epoch,
    end: Option<Vec<u8>>,
    /// As last reported in this epoch.
    size: Option<u64>,
    created: Option<Moment>,
    seen: Moment,
}

impl Growth {
    pub(crate) fn observe(&mut self, shards: &[Shard], now: Moment) {
        if shards.is_empty() {
            return;
        }
        let (first, last) = self.span.unwrap_or((now, now));
        self.span = Some((first, now));
        let decay = (-now.since(last).div_duration_f64(SMOOTHING)).exp();
        self.rates.values_mut().for_each(|rate| *rate *= decay);
        for shard in shards {
            let fresh =
                |created| Tracked { epoch: shard.epoch, end: shard.end.clone(), size: None, created, seen: now };
            let created = (now.since(first) >= STARTUP).then_some(now).or(shard.times.last_split);
            let tracked = self.shards.entry(shard.id).or_insert_with(|| fresh(created));
            if tracked.epoch != shard.epoch {
                let has_merged = tracked.end.is_some() && (shard.end.is_none() || shard.end > tracked.end);
                *tracked = fresh((!has_merged).then_some(now));
            }
            tracked.seen = now;
            if !shard.bytes.is_empty()
                && let Some(before) = tracked.size.replace(shard.size())
            {
                let gain = (shard.size() as f64 - before as f64) / SMOOTHING.as_secs_f64();
                shard.members(Role::Data).for_each(|replica| *self.rates.entry(replica.node).or_default() += gain);
            }
        }
        self.rates.retain(|_, rate| rate.abs() >= 1.0);
        self.shards.retain(|_, tracked| now.since(tracked.seen) < NEW_FOR);
    }

    /// Bytes per second, for the nodes that grow.
    pub(crate) fn rates(&self) -> BTreeMap<NodeId, f64> {
        self.rates.iter().map(|(node, rate)| (*node, *rate)).filter(|(_, rate)| *rate >= LEAST_GROWTH).collect()
    }

    pub(crate) fn new_shards(&self, now: Moment) -> BTreeSet<ShardId> {
        let new = self.shards.iter().filter(|(_, tracked)| now.left_of(NEW_FOR, tracked.created).is_some());
        new.map(|(shard, _)| *shard).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rebalance::test_fleet::{NOW, desired, held, named, three_nodes};
    use crate::rebalance::{Moves, fleet_parts};

    fn shard(id: u64, epoch: u64, mebibytes: u64) -> Shard {
        let mut parts = fleet_parts(&desired(3), &named(three_nodes(held(mebibytes))), &Moves::default(), NOW);
        Shard { id: ShardId(id), epoch: Epoch(epoch), ..parts.shards.remove(0) }
    }

    fn at(seconds: u64) -> Moment {
        NOW + Duration::from_secs(seconds)
    }

    #[test]
    fn the_rate_follows_the_data_replicas_and_ignores_a_split() {
        let mut growth = Growth::default();
        (0..=60).for_each(|step| growth.observe(&[shard(1, 1, 2 * step)], at(2 * step)));
        growth.observe(&[shard(1, 2, 60), shard(2, 2, 60)], at(121));
        let rates: Vec<_> = growth.rates().into_iter().map(|(node, rate)| (node.0, (rate / 1e5) as u64)).collect();
        assert_eq!(rates, [(1, 10), (2, 10)]);
        growth.observe(&[shard(1, 2, 60), shard(2, 2, 60)], at(400));
        assert!(growth.rates().is_empty());
    }

    #[test]
    fn both_halves_of_a_split_are_new_for_ten_minutes() {
        let mut growth = Growth::default();
        growth.observe(&[shard(1, 1, 8), shard(3, 1, 8)], at(0));
        growth.observe(&[shard(1, 2, 4), shard(2, 2, 4), shard(3, 1, 8)], at(60));
        assert_eq!(growth.new_shards(at(659)), [ShardId(1), ShardId(2)].into());
        assert!(growth.new_shards(at(660)).is_empty());
    }
}
