//! Spreads a growing cluster's data without approval. *Placement* moves new and small shards to the nodes with the least data.
//! *Relief* moves any shard off a node that will soon refuse writes.
//!
//! Both compare the sizes of the nodes' shards, because disk usage lags behind a move. Each move narrows the gap between two nodes,
//! so the moves end although no residency applies.

use std::time::Duration;

use super::{relief, split};
use crate::{
    Change, Priority, Proposal, Reason, Refusal,
    admission::{self, Candidate, pool_is_open},
    fleet::{OpenMove, OpenPhase, Role, Shard},
    ledger::{Ledger, Resource},
    placement,
    plan::Findings,
    policy::defaults::SMALL_SHARD,
    view::View,
};

/// A node may refuse writes from this share of its tiers' capacity.
const FULL: f64 = 0.95;
/// Relief starts this long, plus the time of two moves, before a node is full.
const LEAD_TIME: Duration = Duration::from_mins(2);
/// A move may reverse the gap between two nodes by at most this share of it.
const OVERSHOOT: f64 = 0.5;
/// Placement ignores a smaller gap, unless `shardSize` is smaller too.
const LEAST_GAP: u64 = 16 << 20;
/// The ratio of two nodes' data that placement ignores in a pool that counts as balanced, as a nearly empty one does.
const RATIO_WHILE_BALANCED: f64 = 2.0;
/// The same, while compaction may explain the pool's imbalance.
const RATIO_WHILE_COMPACTING: f64 = 3.0;
/// The targets that are tried for a node, and the shards for a target.
const TRIED: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    Placement,
    Relief,
}

impl Goal {
    const fn candidate(self, change: Change) -> Candidate {
        match self {
            Self::Placement => Candidate::new(change, Priority::High, Reason::Rebalance),
            Self::Relief => Candidate::new(change, Priority::Critical, Reason::DiskFull),
        }
    }
}

pub(super) fn find(view: &View<'_>, ledger: &mut Ledger) -> Findings {
    let mut findings = Findings::default();
    let mut data = NodeData::after(view, |open| open.phase != OpenPhase::Proposed);
    let is_draining = view.fleet.nodes().iter().any(|node| node.is_draining());
    for (pool, places) in view.pools.iter().zip(&view.staying) {
        let is_open = |priority, reason| pool_is_open(view, view.policies.of(pool), pool, priority, reason).is_ok();
        let relieves = is_open(Priority::Critical, Reason::DiskFull);
        // Placement keeps to the windows, and leaves the budgets to a drain.
        let places_shards = is_open(Priority::Normal, Reason::Rebalance) && !is_draining;
        let mut emptiest = places.clone();
        emptiest.sort_by(|a, b| data.share(*a).total_cmp(&data.share(*b)));
        for source in emptiest.clone().into_iter().rev() {
            let goal = match (relieves && is_filling_up(view, ledger, source), places_shards) {
                (true, _) => Goal::Relief,
                (false, true) => Goal::Placement,
                (false, false) => continue,
            };
            match move_one(view, ledger, &data, goal, source, &emptiest) {
                Some(Ok(proposal)) => {
                    data.apply(&proposal.change);
                    emptiest.sort_by(|a, b| data.share(*a).total_cmp(&data.share(*b)));
                    findings.proposals.push(proposal);
                }
                Some(Err(refusal)) if goal == Goal::Relief => findings.refusals.add(refusal),
                _ => {}
            }
        }
    }
    findings
}

/// Whether a move that is about to start still narrows the gap between its nodes.
pub(super) fn still_levels(view: &View<'_>, shard: &Shard, change: &Change) -> bool {
    let data = NodeData::after(view, |open| open.phase == OpenPhase::Running && open.change != *change);
    let [source, target] = [change.from(), change.to()].map(|node| view.fleet.place_of(node?));
    source.zip(target).is_some_and(|(source, target)| data.gap_after(shard, source, target).is_some())
}

/// Whether a node will refuse writes soon, at its current growth.
fn is_filling_up(view: &View<'_>, ledger: &Ledger, place: usize) -> bool {
    let node = &view.fleet.nodes()[place];
    let growth = view.fleet.trends().growth.get(&node.id).copied().unwrap_or_default();
    let largest = view.fleet.held(place).map(|(shard, replica)| shard.bytes_at(replica.role)).max().unwrap_or_default();
    let move_rate = view.policy_of_node(place).budget.bytes_per_second.min(node.load.bandwidth).max(1);
    let seconds = LEAD_TIME.as_secs_f64() + 2.0 * largest as f64 / move_rate as f64;
    // While tiering is paused, new records stay in the fastest tier.
    let tiers = 0..if view.policies.abilities.tier_changes { node.tiers.len() } else { 1 };
    let used: f64 = tiers.clone().map(|tier| ledger.tier_used(place, tier) as f64).sum();
    used + growth * seconds >= FULL * tiers.map(|tier| node.tiers[tier].capacity as f64).sum::<f64>()
}

/// Whether a shard's replicas may still be placed without approval.
fn is_unsettled(view: &View<'_>, shard: &Shard) -> bool {
    let policy = view.policies.of(&shard.pool);
    let is_small = shard.size() <= SMALL_SHARD.min(policy.shard_sizes.target / 2);
    (is_small || view.fleet.trends().new_shards.contains(&shard.id))
        && !view.is_pinned(shard.id)
        && view.moves_of(shard.id) < policy.moves_per_shard
        && split::is_wanted(view, shard).is_none()
}

/// Plans the move that best levels `source` with the emptiest node that takes one. `None` if no move would help.
fn move_one(
    view: &View<'_>,
    ledger: &mut Ledger,
    data: &NodeData<'_>,
    goal: Goal,
    source: usize,
    emptiest: &[usize],
) -> Option<Result<Proposal, Refusal>> {
    let is_relief = goal == Goal::Relief;
    let mut movable: Vec<_> = view.fleet.held(source).filter(|(_, replica)| replica.role == Role::Data).collect();
    movable.retain(|(shard, _)| view.holds_data(shard) && (is_relief || is_unsettled(view, shard)));
    let mut refusal = None;
    let mut targets: Vec<usize> = emptiest.iter().copied().take(TRIED).collect();
    targets.sort_by_key(|target| placement::is_unwell(view, *target));
    for target in targets {
        let has_more_room = ledger.share(view, target, Resource::Disk) < ledger.share(view, source, Resource::Disk);
        if !has_more_room || !(is_relief || data.is_uneven(ledger, source, target)) {
            continue;
        }
        let to = view.fleet.nodes()[target].id;
        let moves = movable.iter().filter_map(|(shard, replica)| {
            let change = relief::move_to(shard, replica, to)?;
            let loses_zone = shard.replica_on(to).is_none() && placement::fewer_zones(view, shard, change.from(), to);
            // A witness takes the shard's log already, and during the copy all replicas would have to retain it.
            let waits = shard.replica_on(to).is_some() && view.fleet.trends().write_bursts.contains(&replica.node);
            let is_allowed = !loses_zone && (is_relief || !(waits || relief::thrashes(view, shard, &change)));
            is_allowed.then_some((data.gap_after(shard, source, target)?, change))
        });
        let mut moves: Vec<(f64, Change)> = moves.collect();
        ledger.work += movable.len() as u64;
        moves.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        moves.sort_by_key(|(_, change)| view.failed.contains(&change.shard()));
        for (_, change) in moves.into_iter().take(TRIED) {
            match admission::admit(view, ledger, goal.candidate(change)) {
                outcome @ (Ok(_) | Err(Refusal::ClusterBudget { .. })) => return Some(outcome),
                Err(error) => refusal = Some(error),
            }
        }
    }
    refusal.map(Err)
}

/// The bytes of each node's data replicas.
struct NodeData<'a> {
    view: &'a View<'a>,
    bytes: Vec<f64>,
}

impl<'a> NodeData<'a> {
    /// As it will be after the open moves that `counts` selects.
    fn after(view: &'a View<'a>, counts: impl Fn(&OpenMove) -> bool) -> Self {
        // The halves of a split report no size for a few seconds.
        let sizes = || view.fleet.shards().iter().filter(|shard| view.holds_data(shard)).map(Shard::size);
        let typical = sizes().map(|size| size as f64).sum::<f64>() / sizes().count().max(1) as f64;
        let size = |shard: &Shard| if shard.bytes.is_empty() { typical } else { shard.size() as f64 };
        let of_node = |place| {
            let stored = view.fleet.held(place).filter(|(_, replica)| replica.role == Role::Data);
            stored.map(|(shard, _)| size(shard)).sum()
        };
        let mut data = Self { view, bytes: (0..view.fleet.nodes().len()).map(of_node).collect() };
        view.fleet.open().iter().filter(|open| counts(open)).for_each(|open| data.apply(&open.change));
        data
    }

    /// Counts the parts of a move that the shard's membership does not show yet.
    fn apply(&mut self, change: &Change) {
        let Change::MoveReplica { shard, role: Role::Data, from, to, .. } = *change else { return };
        let Some(shard) = self.view.fleet.shard(shard) else { return };
        let stores = |node| shard.members(Role::Data).any(|replica| replica.node == node);
        if let Some(place) = self.view.fleet.place_of(from).filter(|_| stores(from)) {
            self.bytes[place] -= shard.size() as f64;
        }
        if let Some(place) = self.view.fleet.place_of(to).filter(|_| !stores(to)) {
            self.bytes[place] += shard.size() as f64;
        }
    }

    fn capacity(&self, place: usize) -> f64 {
        self.view.fleet.nodes()[place].capacity() as f64
    }

    fn share(&self, place: usize) -> f64 {
        self.bytes[place] / self.capacity(place)
    }

    /// Shard sizes include overwritten records, so a small difference counts only if the pool's disks are really imbalanced.
    fn is_uneven(&self, ledger: &Ledger, source: usize, target: usize) -> bool {
        let (policy, pool) = (self.view.policy_of_node(source), self.view.pool_of_node(source));
        let allowed = policy.triggers.imbalance_percent;
        let noise = if self.view.fleet.wavers(&self.view.pools[pool]) {
            RATIO_WHILE_COMPACTING
        } else if ledger.deviation(pool, Resource::Disk).percent <= allowed {
            RATIO_WHILE_BALANCED
        } else {
            1.0
        };
        let (more, less) = (self.share(source), self.share(target));
        (more - less) * self.capacity(source) >= LEAST_GAP.min(policy.shard_sizes.target) as f64
            && (more - less) * 100.0 > more.midpoint(less) * allowed
            && more > less * noise
    }

    /// The gap between two nodes' shares after a shard has moved, if that is clearly narrower.
    fn gap_after(&self, shard: &Shard, source: usize, target: usize) -> Option<f64> {
        let (gap, size) = (self.share(source) - self.share(target), shard.size() as f64);
        let after = gap - size / self.capacity(source) - size / self.capacity(target);
        (gap > 0.0 && after >= -gap * OVERSHOOT).then_some(after.abs())
    }
}
