//! The cluster as one round of the driver sees it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use thermocline_crds::{Object, v1alpha1::Mode};
use thermocline_planner::{FleetError, FleetParts, FleetState, Moment, Policy, ShardId, fleet::Trends};

use crate::migrations::{self, Item};
use crate::rebalance::{
    self, BusyShards, ColdRule, ColdShards, Failures, FollowerReads, Growth, Known, Moves, NodeBandwidths, NodeHealths,
    Surges, WriteBursts,
};
use crate::{desired::Desired, home::Observed, watch::Watches};

/// What the controller has read in this round.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    pub objects: &'a [Object],
    pub desired: &'a Desired,
    pub observed: &'a BTreeMap<String, Observed>,
    /// As `observed`, at the end of the previous round.
    pub seen: &'a BTreeMap<String, Observed>,
    pub watches: &'a Watches,
}

/// What is tracked from round to round for the planner.
#[derive(Default)]
pub struct History {
    busy: BusyShards,
    cold: ColdShards,
    failures: Failures,
    follower_reads: FollowerReads,
    growth: Growth,
    write_bursts: WriteBursts,
    surges: Surges,
    pub health: NodeHealths,
}

impl History {
    /// Updates everything that is tracked over time, and returns the scene of this round.
    pub(super) fn observe<'a>(&mut self, inputs: Inputs<'a>, known: Known, now: Timestamp) -> Scene<'a> {
        let mut scene = Scene {
            desired: inputs.desired,
            watches: inputs.watches,
            known,
            items: migrations::items(inputs.objects),
            busy: BusyShards::default(),
            cold: ColdShards::default(),
            failures: Failures::default(),
            follower_read_shares: BTreeMap::new(),
            trends: Trends::default(),
            bandwidths: NodeBandwidths::of(inputs.watches.bandwidths()),
            now,
        };
        let now = scene.moment();
        self.failures.observe(inputs.seen, now);
        scene.failures = self.failures.clone();
        let parts = scene.parts();
        self.busy.observe(&parts.shards, &rebalance::policies(scene.desired), now);
        scene.busy = self.busy.clone();
        self.cold.observe(&parts.shards, &scene.known, ColdRule::of(scene.desired), now);
        scene.cold = self.cold.clone();
        self.follower_reads.observe(&scene.known, now);
        scene.follower_read_shares = self.follower_reads.shares();
        self.growth.observe(&parts.shards, now);
        self.health.observe(&parts, &scene.known, &self.failures, now);
        let used = parts.nodes.iter().map(|node| (node.id, node.tiers.iter().map(|tier| tier.used).collect()));
        scene.trends = Trends {
            impaired: self.health.impaired(),
            faulty: rebalance::faulty_replicas(&parts.shards, &scene.known, &self.health.slow_nodes(now), now),
            recoveries: self.health.recoveries(),
            returning_leaders: self.health.returning_leaders(),
            new_shards: self.growth.new_shards(now),
            growth: self.growth.rates(),
            write_bursts: self.write_bursts.observe(used, now),
            surges: self.surges.observe(&scene.known, now),
            divided_loads: rebalance::divided_loads(&scene.known),
        };
        scene
    }
}

/// What a round decides by.
pub(super) struct Scene<'a> {
    pub desired: &'a Desired,
    pub watches: &'a Watches,
    pub known: Known,
    pub items: Vec<Item>,
    busy: BusyShards,
    pub cold: ColdShards,
    failures: Failures,
    follower_read_shares: BTreeMap<ShardId, f64>,
    bandwidths: NodeBandwidths,
    trends: Trends,
    pub now: Timestamp,
}

impl Scene<'_> {
    /// Who decides on moves between nodes.
    pub(super) fn mode(&self) -> Mode {
        let policy = self.desired.nodes.values().find_map(|node| node.governed_by.as_ref());
        policy.map(|policy| policy.mode).unwrap_or_default()
    }

    /// What the planner keeps to.
    pub(super) fn policy(&self) -> Policy {
        rebalance::policy(self.desired)
    }

    fn moves(&self) -> Moves {
        migrations::moves(&self.items, &self.known, self.mode())
    }

    pub(super) fn moment(&self) -> Moment {
        Moment(u64::try_from(self.now.as_millisecond()).unwrap_or_default())
    }

    pub(super) fn parts(&self) -> FleetParts {
        let mut parts = rebalance::fleet_parts(self.desired, &self.known, &self.moves(), self.moment());
        self.busy.tell(&mut parts.shards);
        self.cold.tell(&mut parts.shards);
        self.failures.tell(&mut parts.nodes);
        self.bandwidths.apply(&mut parts.nodes);
        parts
    }

    pub(super) fn fleet(&self) -> Result<FleetState, FleetError> {
        Ok(self.state_of(self.parts())?.with_cold_shards(self.cold.cold()))
    }

    pub(super) fn state_of(&self, parts: FleetParts) -> Result<FleetState, FleetError> {
        // A new operator also runs nodes of earlier releases.
        let mut running = self.known.values().filter(|heard| heard.is_fresh() && !heard.status.tiers.is_empty());
        let converts = running.all(|heard| heard.status.converts_replicas);
        let fleet = FleetState::new(parts)?.with_conversions(converts).with_trends(self.trends.clone());
        Ok(fleet.with_follower_read_shares(self.follower_read_shares.clone()))
    }

    /// A text of the planner with the names of the nodes instead of their numbers.
    pub(super) fn in_words(&self, text: &impl std::fmt::Display) -> String {
        // The longest numbers first: one may begin another.
        let numbers = self.known.iter().rev().map(|(node, heard)| (format!("node {node}"), &heard.name));
        numbers.fold(text.to_string(), |text, (number, name)| text.replace(&number, name))
    }
}
