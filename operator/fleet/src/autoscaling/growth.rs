//! How far a pool has grown beyond its spec. The roster keeps this, because applying the manifests would revert the spec.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use thermocline_crds::quantity::ByteSize;
use thermocline_crds::v1alpha1::{ValidatedPool, ValidatedTier};

use super::{Limits, Step};
use crate::home::Placement;
use crate::parts::Parts;
use crate::roster::{Roster, node_name};

/// The growth of one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Growth {
    /// By name, because a tier keeps its growth when a slower one is added.
    tiers: BTreeMap<String, Dimension>,
    replicas: Dimension,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Dimension {
    declared: u64,
    /// 0 unless it exceeds `declared`.
    grown: u64,
}

impl Dimension {
    /// The effective value. Only an edit takes growth back: of the limit or, without a limit, of the declared value.
    fn follow(&mut self, declared: u64, limit: Option<u64>) -> u64 {
        let kept = match limit {
            Some(limit) => self.grown.min(limit),
            None if declared == self.declared => self.grown,
            None => 0,
        };
        *self = Self { declared, grown: if kept > declared { kept } else { 0 } };
        kept.max(declared)
    }
}

impl Growth {
    pub(crate) fn record(&mut self, tier: &str, step: Step) {
        match step {
            Step::TierBytes(bytes) => self.tiers.entry(tier.to_owned()).or_default().grown = bytes,
            Step::Replicas(count) => self.replicas.grown = count,
        }
    }

    /// Reads the growth off the nodes and their volumes.
    fn recall(roster: &Roster, parts: &Parts<'_>, pool: &str, tier: &str, placement: &impl Placement) -> Self {
        let (mut replicas, mut bytes) = (0_u64, 0_u64);
        for name in roster.numbers().map(|number| node_name(pool, number)) {
            let node = parts.nodes.get(name.as_str());
            replicas += u64::from(node.is_none_or(|node| !node.spec.offline));
            let reported = node.and_then(|node| node.status.as_ref()?.tiers.iter().find(|one| one.name == tier));
            bytes = bytes.max(reported.map_or(0, |one| one.capacity_bytes.unsigned_abs()));
            bytes = bytes.max(placement.volume(&name, tier).map_or(0, |volume| volume.requested_bytes));
        }
        let mut growth = Self::default();
        growth.record(tier, Step::TierBytes(bytes));
        growth.record(tier, Step::Replicas(replicas));
        growth
    }
}

impl Roster {
    /// Raises the declared sizes of the pool's tiers to what they have grown to.
    #[doc(hidden)]
    pub fn apply_growth(&self, tiers: &mut [ValidatedTier]) {
        for tier in tiers {
            let dimension = self.growth.as_ref().and_then(|growth| growth.tiers.get(tier.name.as_str()));
            if let Some(size) = dimension.and_then(|dimension| ByteSize::from_bytes(dimension.grown)) {
                tier.size = tier.size.max(size);
            }
        }
    }
}

/// The effective number of nodes and tiers of a pool. Call it before the roster's layer is set.
pub(crate) fn grown(
    roster: &mut Roster,
    parts: &Parts<'_>,
    pool: &ValidatedPool,
    declared: &[ValidatedTier],
    placement: &impl Placement,
) -> (usize, Vec<ValidatedTier>) {
    let limits = parts.extensions_of(pool).autoscaling.as_ref().map(Limits::of);
    let slowest = declared.last().map_or("", |tier| tier.name.as_str());
    if limits.is_some() && roster.growth.is_none() {
        // A roster without a layer is new, or was rebuilt after the controller had lost its state.
        let recalled =
            roster.layer.is_none().then(|| Growth::recall(roster, parts, pool.name.as_str(), slowest, placement));
        roster.growth = Some(recalled.unwrap_or_default());
    }
    let (limits, mut tiers) = (limits.unwrap_or_default(), declared.to_vec());
    let Some(growth) = &mut roster.growth else { return (pool.replicas, tiers) };
    growth.tiers.retain(|name, _| declared.iter().any(|tier| tier.name.as_str() == name));
    for tier in declared {
        let limit = limits.tier_bytes.filter(|_| tier.name.as_str() == slowest);
        growth.tiers.entry(tier.name.to_string()).or_default().follow(tier.size.bytes(), limit);
    }
    // A deleted pool has no replicas. It keeps its growth in case it is applied again.
    let replicas = if pool.replicas == 0 { 0 } else { growth.replicas.follow(pool.replicas as u64, limits.replicas) };
    roster.apply_growth(&mut tiers);
    (replicas as usize, tiers)
}
