//! `thermocline.v1.Prefixes`: gives the controller's rules to the engine and the request core, and reports their usage.

use std::sync::Arc;

use thermocline_cluster::Cluster;
use thermocline_engine::{KeyRange, TierRule, TierRuleState, chain};
use thermocline_kv::prefixes::PrefixMap;
use thermocline_kv::{ErrorKind, KvError};
use thermocline_proto::v1;
use thermocline_proto::v1::prefixes_server::Prefixes;
use thermocline_shard::ShardId;
use tokio::time::Instant;
use tonic::{Request, Response};

use super::{Answer, LIMITS};
use crate::admission::{AdmissionPool, Limits};
use crate::service::deadline;

pub(crate) struct PrefixesService {
    cluster: Arc<Cluster>,
    /// Runs one call at a time, so a hung device holds one thread however often the controller polls.
    calls: AdmissionPool,
}

impl PrefixesService {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, calls: AdmissionPool::new(Limits { running: 1, ..LIMITS }) }
    }

    async fn call(&self, deadline: Option<Instant>, rules: Option<v1::PrefixRules>) -> Answer<v1::PrefixReport> {
        let cluster = Arc::clone(&self.cluster);
        let call = move || {
            if let Some(rules) = rules {
                apply(&cluster, rules)?;
            }
            report(&cluster)
        };
        Ok(Response::new(self.calls.run(0, deadline, call).await.map_err(KvError::from)??))
    }
}

#[tonic::async_trait]
impl Prefixes for PrefixesService {
    async fn set_rules(&self, request: Request<v1::PrefixRules>) -> Answer<v1::PrefixReport> {
        let deadline = deadline::of(request.metadata());
        self.call(deadline, Some(request.into_inner())).await
    }

    async fn get_report(&self, request: Request<v1::GetPrefixReportRequest>) -> Answer<v1::PrefixReport> {
        self.call(deadline::of(request.metadata()), None).await
    }
}

/// The engine gets unchanged rules too, because a crash or an error may have left it behind the book.
fn apply(cluster: &Cluster, rules: v1::PrefixRules) -> Result<(), KvError> {
    if cluster.book.prefixes.load().message() != rules {
        cluster.book.set_prefixes(PrefixMap::from_message(rules)?).map_err(|error| {
            ErrorKind::Unavailable.error(format!("cannot store the prefix rules: {}", chain(&error))).with_source(error)
        })?;
    }
    let (map, engine) = (cluster.book.prefixes.load_full(), cluster.host.store());
    let bound = |tier: &str| (!tier.is_empty()).then(|| tier.to_owned());
    let placing = map.rules().iter().filter(|rule| !rule.fastest_tier.is_empty() || !rule.slowest_tier.is_empty());
    let tier_rules = placing.map(|rule| {
        let ranges = map.ranges(|other| other.name == rule.name);
        TierRule::new(rule.name.clone(), ranges, bound(&rule.fastest_tier), bound(&rule.slowest_tier))
    });
    engine.set_tier_rules(&tier_rules.collect::<Vec<_>>())?;
    engine.expedite_reclaim(map.ranges(|rule| rule.over_quota));
    Ok(())
}

fn report(cluster: &Cluster) -> Result<v1::PrefixReport, KvError> {
    let (map, engine) = (cluster.book.prefixes.load_full(), cluster.host.store());
    let residents = cluster.host.all();
    let leaders = residents.iter().filter(|resident| resident.shard() != ShardId::META && resident.replica().leads());
    let led: Vec<_> = leaders.filter_map(|resident| resident.descriptor()).collect();
    let tiers: Vec<String> = engine.stats().tiers.into_iter().map(|tier| tier.name).collect();
    let bytes_of = |ranges: &[KeyRange]| {
        let mut sums: Vec<_> = tiers.iter().map(|tier| v1::TierBytes { tier: tier.clone(), bytes: 0 }).collect();
        for range in ranges {
            sums.iter_mut().zip(engine.range_bytes(range)?).for_each(|(sum, bytes)| sum.bytes += bytes);
        }
        Ok::<_, KvError>(sums)
    };
    let (states, mut rules) = (engine.tier_rule_states(), Vec::new());
    for rule in map.rules() {
        let ranges = map.ranges(|other| other.name == rule.name);
        let led_parts = ranges.iter().flat_map(|range| led.iter().filter_map(|shard| shard.range.intersection(range)));
        let state = states.iter().find(|(name, _)| *name == rule.name).map(|(_, state)| *state);
        let mut led_bytes = bytes_of(&led_parts.collect::<Vec<_>>())?;
        if matches!(state, Some(TierRuleState::Placed | TierRuleState::Moving)) {
            discount_sources(&mut led_bytes, &rule.slowest_tier);
        }
        rules.push(v1::PrefixRuleReport {
            rule: Some(rule.clone()),
            led_bytes,
            stored_bytes: bytes_of(&ranges)?,
            tier_error: if state == Some(TierRuleState::Invalid) { tier_error(rule, &tiers) } else { String::new() },
            overflows: state == Some(TierRuleState::Yielded),
            moving: state == Some(TierRuleState::Moving),
        });
    }
    let led_shards = led.iter().map(|shard| shard.shard.0).collect();
    Ok(v1::PrefixReport { rules, led_shards, eviction: map.has_eviction().then(|| map.eviction()) })
}

/// A pin copies records up and leaves their sources, which must not count against the quota again.
fn discount_sources(tiers: &mut [v1::TierBytes], pin: &str) {
    let Some(pin) = tiers.iter().position(|tier| tier.tier == pin) else { return };
    let mut copied: u64 = tiers[..=pin].iter().map(|tier| tier.bytes).sum();
    for tier in &mut tiers[pin + 1..] {
        let sources = copied.min(tier.bytes);
        tier.bytes -= sources;
        copied -= sources;
    }
}

fn tier_error(rule: &v1::PrefixRule, tiers: &[String]) -> String {
    let (fastest, slowest) = (&rule.fastest_tier, &rule.slowest_tier);
    match [fastest, slowest].into_iter().find(|tier| !tier.is_empty() && !tiers.contains(tier)) {
        Some(unknown) => format!("there is no tier {unknown}; the tiers are {}", tiers.join(", ")),
        None => format!("fastestTier {fastest} is slower than slowestTier {slowest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copies_of_a_pin_count_once() {
        for (pin, expected) in [("hot", [6, 0, 4]), ("warm", [6, 2, 0]), ("cold", [6, 2, 8]), ("", [6, 2, 8])] {
            let mut tiers = [("hot", 6), ("warm", 2), ("cold", 8)]
                .map(|(tier, bytes)| v1::TierBytes { tier: tier.to_owned(), bytes });
            discount_sources(&mut tiers, pin);
            assert_eq!(tiers.map(|tier| tier.bytes), expected, "{pin}");
        }
    }
}
