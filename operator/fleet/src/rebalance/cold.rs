//! Which shards are cold as a whole. Nodes report a shard's request rate, not for how long it has been low.
//!
//! A ChangeTier moves every key of a range, so the planner may change the tier of these shards only. The nodes themselves demote
//! the cold keys of a shard that also has hot ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use thermocline_planner::fleet::Shard;
use thermocline_planner::{Moment, ShardId};

use super::Known;
use crate::desired::Desired;

/// A shard is quiet while its requests could keep at most this share of its keys warm.
const WARM_SHARE: f64 = 0.01;
/// The lowest default temperature, 100 reads a day, in reads per second.
const DEFAULT_WARM_RATE: f64 = 100.0 / 86_400.0;
/// Its `readWithin`.
const DEFAULT_WARM_WITHIN: Duration = Duration::from_secs(86_400);

/// The shards that are quiet now.
#[derive(Debug, Clone, Default)]
pub(crate) struct ColdShards {
    quiet_since: BTreeMap<ShardId, Moment>,
    /// Those that have been quiet for as long as the rule asks.
    cold: BTreeSet<ShardId>,
}

/// When a shard counts as cold.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ColdRule {
    /// Reads per second below which a key belongs to the slowest tier.
    pub(crate) warm_rate: f64,
    pub(crate) quiet_for: Duration,
}

impl ColdRule {
    /// The rule of a cluster's policy; `None` while tiering is paused in any pool.
    pub(crate) fn of(desired: &Desired) -> Option<Self> {
        let policies = desired.nodes.values().filter_map(|node| node.governed_by.as_ref());
        let temperatures: Vec<_> = policies.flat_map(|policy| policy.temperatures.values()).collect();
        let rates =
            temperatures.iter().map(|temperature| temperature.reads / temperature.per.as_duration().as_secs_f64());
        let read_within = temperatures.iter().map(|temperature| temperature.read_within.as_duration()).max();
        let warm_rate = rates.reduce(f64::min).unwrap_or(DEFAULT_WARM_RATE);
        let policies = super::policies(desired);
        // A short lull must not send a hot set to the slowest tier.
        let quiet_for = policies.fallback.min_residency.max(read_within.unwrap_or(DEFAULT_WARM_WITHIN));
        policies.abilities.tier_changes.then_some(Self { warm_rate, quiet_for })
    }
}

impl ColdShards {
    /// Takes in the request rates of all replicas. Without a rule no shard is cold.
    pub(crate) fn observe(&mut self, shards: &[Shard], known: &Known, rule: Option<ColdRule>, now: Moment) {
        let Some(rule) = rule else {
            *self = Self::default();
            return;
        };
        let mut requests: BTreeMap<u64, f64> = BTreeMap::new();
        for replica in known.values().flat_map(|heard| &heard.status.shards) {
            *requests.entry(replica.shard).or_default() += replica.reads_per_second + replica.writes_per_second;
        }
        // Shard 0 is the index of shards, which clients read without being counted.
        let is_quiet = |shard: &&Shard| {
            let limit = shard.keys as f64 * WARM_SHARE * rule.warm_rate;
            shard.id != ShardId(0) && requests.get(&shard.id.0).is_some_and(|rate| *rate < limit)
        };
        let since = |shard: &Shard| (shard.id, self.quiet_since.get(&shard.id).copied().unwrap_or(now));
        self.quiet_since = shards.iter().filter(is_quiet).map(since).collect();
        let cold = self.quiet_since.iter().filter(|(_, since)| now.left_of(rule.quiet_for, Some(**since)).is_none());
        self.cold = cold.map(|(shard, _)| *shard).collect();
    }

    /// Counts all keys of a cold shard as cold keys.
    pub(crate) fn tell(&self, shards: &mut [Shard]) {
        for shard in shards.iter_mut().filter(|shard| self.cold.contains(&shard.id)) {
            shard.load.cold_keys = shard.load.cold_keys.max(shard.keys);
        }
    }

    pub(crate) fn cold(&self) -> BTreeSet<ShardId> {
        self.cold.clone()
    }

    pub(crate) fn is_quiet(&self, shard: ShardId) -> bool {
        self.quiet_since.contains_key(&shard)
    }
}
