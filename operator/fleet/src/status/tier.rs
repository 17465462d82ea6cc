//! What is told of a tier.

use std::collections::BTreeMap;

use thermocline_crds::Kind;
use thermocline_crds::condition::ConditionType;
use thermocline_crds::reasons::Reason;
use thermocline_crds::v1alpha1::{StorageTier, TierInPool, ValidatedTier};
use thermocline_proto::v1;

use super::{View, count, said};
use crate::forecast;

const GIB: f64 = (1_u64 << 30) as f64;

/// The reads of a pool within the window, by source.
#[derive(Clone, Copy, Default)]
struct PoolReads {
    memory: u64,
    tiers: u64,
}

impl View<'_> {
    pub(super) fn tier(&self, tier: &mut StorageTier) {
        let generation = tier.metadata.generation;
        let invalid = self.desired.why_invalid(Kind::StorageTier, tier.metadata.name.as_deref().unwrap_or_default());
        let (None, Ok(valid)) = (invalid, ValidatedTier::try_from(&*tier)) else {
            let why = said(false, Reason::InvalidSpec, invalid.unwrap_or_default());
            let status = tier.status.get_or_insert_default();
            status.observed_generation = generation;
            return self.set(&mut status.conditions, ConditionType::Ready, why, generation);
        };
        let mut pools: BTreeMap<&str, Vec<&v1::TierStatus>> = BTreeMap::new();
        let mut reads: BTreeMap<&str, PoolReads> = BTreeMap::new();
        let mut under_reserve = Vec::new();
        for (name, node) in &self.desired.nodes {
            let Some(told) = self.statuses.get(name) else {
                continue;
            };
            let of_pool = reads.entry(&node.pool).or_default();
            of_pool.memory += told.row_cache.unwrap_or_default().hits;
            of_pool.tiers += told.tiers.iter().map(|tier| tier.reads).sum::<u64>();
            if let Some(own) = told.tiers.iter().find(|one| one.name == valid.name.as_str()) {
                pools.entry(&node.pool).or_default().push(own);
                if own.under_reserve {
                    under_reserve.push(name.as_str());
                }
            }
        }
        let status = tier.status.get_or_insert_default();
        status.observed_generation = generation;
        if !pools.is_empty() {
            let previous = std::mem::take(&mut status.pools);
            let told = pools.iter().map(|(pool, tiers)| {
                let last_share = previous.iter().find(|old| old.pool == *pool).and_then(|old| old.read_share_percent);
                in_pool(pool, tiers, reads.get(pool).copied().unwrap_or_default(), last_share, &valid)
            });
            status.pools = told.collect();
            let nodes: Vec<&v1::TierStatus> = pools.values().flatten().copied().collect();
            status.forecast = forecast::combine(&nodes, valid.cost_per_gib_month);
        }
        let used_by = self
            .desired
            .nodes
            .values()
            .any(|node| node.tiers.tiers.iter().any(|setting| setting.name == valid.name.as_str()));
        let slow = valid.read_p99.and_then(|objective| {
            let slowest = status.pools.iter().filter_map(|pool| pool.read_p99_microseconds).max()?;
            (i128::from(slowest) > i128::try_from(objective.as_duration().as_micros()).ok()?)
                .then(|| format!("p99 read latency is up to {slowest} us; the objective is {objective}"))
        });
        let ready = if !used_by {
            said(false, Reason::Waiting, "no pool uses this tier")
        } else if pools.is_empty() {
            said(false, Reason::NoNodeReady, "no node with this tier is reachable")
        } else {
            said(true, Reason::AsDeclared, slow.unwrap_or_else(|| "the tier is in use".to_owned()))
        };
        self.set(&mut status.conditions, ConditionType::Ready, ready, generation);
        let media = if under_reserve.is_empty() {
            said(false, Reason::AsDeclared, "no device reports errors or is under its reserve")
        } else {
            said(
                true,
                Reason::MediaErrors,
                format!(
                    "free space is under the reserve on {}: until space is freed the tier accepts no more data, and if it is the fastest tier, writes are refused",
                    under_reserve.join(", ")
                ),
            )
        };
        self.set(&mut status.conditions, ConditionType::MediaDegraded, media, generation);
    }
}

fn percent(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| ((part as f64 / whole as f64) * 1000.0).round() / 10.0)
}

fn in_pool(
    pool: &str,
    tiers: &[&v1::TierStatus],
    reads: PoolReads,
    last_share: Option<f64>,
    valid: &ValidatedTier,
) -> TierInPool {
    let sum = |of: fn(&v1::TierStatus) -> u64| tiers.iter().map(|tier| of(tier)).sum::<u64>();
    let used = sum(|tier| tier.used_bytes);
    let own = sum(|tier| tier.reads);
    let p99 = tiers.iter().map(|tier| tier.read_p99_nanos).max().unwrap_or(0);
    TierInPool {
        pool: pool.to_owned(),
        capacity_bytes: count(sum(|tier| tier.capacity_bytes)),
        used_bytes: count(used),
        keys: count(sum(|tier| tier.keys)),
        // While memory serves every read, the tiers keep their last shares of the tier reads.
        read_share_percent: percent(own, reads.tiers).or_else(|| last_share.filter(|_| reads.memory > 0)),
        client_read_share_percent: percent(own, reads.memory + reads.tiers),
        memory_read_share_percent: percent(reads.memory, reads.memory + reads.tiers),
        read_p99_microseconds: (p99 > 0).then(|| count(p99 / 1000)),
        cost_per_month: Some(((used as f64 / GIB) * valid.cost_per_gib_month * 10_000.0).round() / 10_000.0),
    }
}
