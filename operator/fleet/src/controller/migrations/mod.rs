//! The part of a round that moves shards between nodes. Every move is a Migration: the planner's proposals become objects
//! (`plan`), one that waits is checked and begins (`begin`), and what has begun is followed to its end (`follow`). What is to be
//! done is decided in [`crate::migrations`]; the shards' leaders do it, and are asked in the background (`asking`).
//!
//! A move begins in two rounds: it is remembered and its object says so, and only then a leader is asked. So whoever takes over
//! knows of everything that a leader may have been asked.

mod asking;
mod begin;
mod follow;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use thermocline_crds::v1alpha1::{MigrationStatus, Mode};
use thermocline_crds::{Kind, Object};
use thermocline_planner::fleet::Trends;
use thermocline_planner::{FleetError, FleetParts, FleetState, Moment, Policy, RefusalKind, ShardId};
use thermocline_proto::v1;
use tokio::time::Instant;

use super::Controller;
use crate::chain;
use crate::desired::Desired;
use crate::home::{Home, Observed};
use crate::migrations::{self, Item};
use crate::rebalance::{
    self, Balance, BusyShards, ColdRule, ColdShards, Failures, FollowerReads, Growth, Heard, Known, LoadAverage, Moves,
    NodeBandwidths, NodeHealths, Surges, WriteBursts,
};
use crate::roster;
use asking::Asking;

/// A silent node that has no members is forgotten after so long.
const FORGOTTEN: Duration = Duration::from_secs(60);

/// What is remembered of moves between nodes from round to round.
#[derive(Default)]
pub(super) struct Migrations {
    /// When it was last planned.
    planned: Option<Instant>,
    /// By a node's number: its name, what it said last, and when.
    heard: BTreeMap<u64, (String, Arc<v1::NodeStatus>, Instant)>,
    averages: BTreeMap<u64, LoadAverage>,
    /// From when to when nodes were last silent.
    away: BTreeMap<u64, (Instant, Instant)>,
    busy: BusyShards,
    cold: ColdShards,
    failures: Failures,
    follower_reads: FollowerReads,
    growth: Growth,
    write_bursts: WriteBursts,
    surges: Surges,
    pub(super) health: NodeHealths,
    level: rebalance::LevelDisks,
    asking: Asking,
    news: rebalance::RefusalNews,
    /// The refusals that last, in the words in which they were first made: figures in them that change are no news.
    pub(super) refusals: BTreeMap<RefusalKind, String>,
    /// As it was last judged.
    pub(super) balance: Option<Balance>,
}

/// What a round decides by.
struct Scene<'a> {
    desired: &'a Desired,
    known: Known,
    items: Vec<Item>,
    busy: BusyShards,
    cold: ColdShards,
    failures: Failures,
    follower_read_shares: BTreeMap<ShardId, f64>,
    bandwidths: NodeBandwidths,
    trends: Trends,
    now: Timestamp,
}

impl Migrations {
    pub(super) fn hear(&mut self, heard: impl IntoIterator<Item = (String, (Arc<v1::NodeStatus>, Instant))>) {
        for (name, (status, at)) in heard {
            self.average(&status, at);
            if let Some((_, _, before)) = self.heard.get(&status.node_id)
                && rebalance::was_away(at.saturating_duration_since(*before))
            {
                self.away.insert(status.node_id, (*before, at));
            }
            self.heard.insert(status.node_id, (name, status, at));
        }
        self.forget_fenced_replicas();
        let now = Instant::now();
        // From now on they are waited for.
        for stranger in rebalance::strangers(&self.known()) {
            let status = v1::NodeStatus { node_id: stranger, ..v1::NodeStatus::default() };
            self.heard.insert(stranger, (format!("node {stranger}"), Arc::new(status), now));
        }
        let involved = rebalance::involved(self.heard.values().map(|(_, status, _)| &**status));
        self.heard.retain(|node, (_, _, at)| involved.contains(node) || at.elapsed() < FORGOTTEN);
        self.averages.retain(|node, _| self.heard.contains_key(node));
        self.away.retain(|node, _| self.heard.contains_key(node));
    }

    /// A fenced leader's last report would outrank a recreated meta shard, whose terms start again.
    fn forget_fenced_replicas(&mut self) {
        let fenced = self.heard.values().flat_map(|(_, status, _)| &status.fenced_nodes);
        let fenced: BTreeSet<u64> = fenced.map(|fenced| fenced.node).collect();
        for (_, (_, status, _)) in self.heard.iter_mut().filter(|(node, _)| fenced.contains(*node)) {
            Arc::make_mut(status).shards.clear();
        }
    }

    /// Updates everything that is tracked over time, and completes the scene with it.
    fn observe(&mut self, scene: &mut Scene<'_>, processes: &BTreeMap<String, Observed>) {
        let now = scene.moment();
        self.failures.observe(processes, now);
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
        };
    }

    fn average(&mut self, status: &v1::NodeStatus, at: Instant) {
        let Some(load) = status.load.as_ref() else { return };
        let before = self.heard.get(&status.node_id).map(|(_, _, before)| *before);
        let average = match (self.averages.get(&status.node_id), before) {
            (Some(average), Some(before)) => average.and(load, at.saturating_duration_since(before)),
            _ => LoadAverage::beginning(load),
        };
        self.averages.insert(status.node_id, average);
    }

    /// Whether a node was emptied.
    pub(super) fn is_empty(&self, node: &str, lost_after: Duration) -> bool {
        rebalance::is_empty(&self.known(), node, lost_after)
    }

    /// Whether a shard may have a member on a node.
    pub(super) fn is_counted_on(&self, node: &str) -> bool {
        rebalance::is_counted_on(&self.known(), node)
    }

    /// Whether every node that is silent has been so for this long, to the other nodes too. Not by name: one that was gone before the
    /// fleet began is known by its number alone.
    pub(super) fn are_the_silent_lost(&self, after: Duration) -> bool {
        let known = self.known();
        known.iter().all(|(node, heard)| heard.is_fresh() || rebalance::is_lost(&known, *node, after))
    }

    /// The name and the last status of each node that was ever heard and still matters.
    pub(super) fn last_statuses(&self) -> impl Iterator<Item = (&str, &v1::NodeStatus)> {
        let heard = self.heard.values().filter(|(_, status, _)| !status.tiers.is_empty());
        heard.map(|(name, status, _)| (name.as_str(), &**status))
    }

    /// The names of the nodes that store a shard, and whether each is reachable; `None` while the shard has no known leader.
    pub(super) fn data_nodes(&self, shard: ShardId) -> Option<BTreeMap<String, bool>> {
        let known = self.known();
        let nodes = migrations::data_nodes(&known, shard)?;
        Some(nodes.into_iter().map(|heard| (heard.name.clone(), heard.is_fresh())).collect())
    }

    fn known(&self) -> Known {
        let known = self.heard.iter().map(|(node, (name, status, at))| {
            let away = self.away.get(node).map(|(gone, back)| (gone.elapsed(), back.elapsed()));
            let mut status = (**status).clone();
            if let Some((load, average)) = status.load.as_mut().zip(self.averages.get(node)) {
                average.tell(load);
            }
            (*node, Heard { name: name.clone(), status, ago: at.elapsed(), away, is_gone: false })
        });
        known.collect()
    }
}

impl Scene<'_> {
    /// Who decides on moves between nodes.
    fn mode(&self) -> Mode {
        let policy = self.desired.nodes.values().find_map(|node| node.governed_by.as_ref());
        policy.map(|policy| policy.mode).unwrap_or_default()
    }

    /// What the planner keeps to.
    fn policy(&self) -> Policy {
        rebalance::policy(self.desired)
    }

    fn moves(&self) -> Moves {
        migrations::moves(&self.items, &self.known, self.mode())
    }

    fn moment(&self) -> Moment {
        Moment(u64::try_from(self.now.as_millisecond()).unwrap_or_default())
    }

    fn parts(&self) -> FleetParts {
        let mut parts = rebalance::fleet_parts(self.desired, &self.known, &self.moves(), self.moment());
        self.busy.tell(&mut parts.shards);
        self.cold.tell(&mut parts.shards);
        self.failures.tell(&mut parts.nodes);
        self.bandwidths.apply(&mut parts.nodes);
        parts
    }

    fn fleet(&self) -> Result<FleetState, FleetError> {
        Ok(self.state_of(self.parts())?.with_cold_shards(self.cold.cold()))
    }

    fn state_of(&self, parts: FleetParts) -> Result<FleetState, FleetError> {
        // A new operator also runs nodes of earlier releases.
        let mut running = self.known.values().filter(|heard| heard.is_fresh() && !heard.status.tiers.is_empty());
        let converts = running.all(|heard| heard.status.converts_replicas);
        let fleet = FleetState::new(parts)?.with_conversions(converts).with_trends(self.trends.clone());
        Ok(fleet.with_follower_read_shares(self.follower_read_shares.clone()))
    }

    /// A text of the planner with the names of the nodes instead of their numbers.
    fn in_words(&self, text: &impl std::fmt::Display) -> String {
        // The longest numbers first: one may begin another.
        let numbers = self.known.iter().rev().map(|(node, heard)| (format!("node {node}"), &heard.name));
        numbers.fold(text.to_string(), |text, (number, name)| text.replace(&number, name))
    }
}

impl<H: Home> Controller<H> {
    /// What is to be told of the moves between nodes.
    pub(super) async fn move_shards(
        &mut self,
        objects: &[Object],
        desired: &Desired,
    ) -> BTreeMap<String, MigrationStatus> {
        self.migrations.hear(self.watches.heard());
        let (mut known, items) = (self.migrations.known(), migrations::items(objects));
        for heard in known.values_mut() {
            heard.is_gone = roster::is_struck_off(&self.memory.rosters, &heard.name);
        }
        let (busy, cold, failures) = (BusyShards::default(), ColdShards::default(), Failures::default());
        let (follower_read_shares, bandwidths) = (BTreeMap::new(), NodeBandwidths::of(self.watches.bandwidths()));
        let mut scene = Scene {
            desired,
            known,
            items,
            busy,
            cold,
            failures,
            follower_read_shares,
            bandwidths,
            trends: Trends::default(),
            now: (self.clock)(),
        };
        self.migrations.observe(&mut scene, &self.seen);
        self.take_answers(&scene).await;
        self.end_left_jobs(&scene);
        let mut told = BTreeMap::new();
        self.follow(&scene, &mut told).await;
        // What runs goes on while the cluster is paused; nothing new is begun.
        if !desired.paused {
            self.begin_moves(&mut scene, &mut told).await;
        }
        self.plan(&scene, objects, &mut told).await;
        for name in migrations::superfluous(&scene.items, scene.now) {
            if let Err(error) = self.home.delete(Kind::Migration, &name).await {
                self.failed(Kind::Migration, &name, "CannotRemove", &chain(&error)).await;
            }
        }
        told
    }

    /// Keeps what is to be told of a move, and tells an event where its phase is another one.
    pub(super) async fn keep_told(
        &self,
        item: &Item,
        status: MigrationStatus,
        told: &mut BTreeMap<String, MigrationStatus>,
    ) {
        if status.phase != item.status.phase {
            let words = status.conditions.first().map(|condition| condition.message.clone()).unwrap_or_default();
            let reason = format!("{:?}", status.phase);
            self.note(Kind::Migration, &item.name, &reason, &words).await;
        }
        told.insert(item.name.clone(), status);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_hangs_on_an_open_stream_is_silent_since_it_last_spoke() {
        let (mut migrations, spoke) = (Migrations::default(), Instant::now());
        tokio::time::sleep(Duration::from_secs(12)).await;
        let status = v1::NodeStatus { node_id: 1, ..v1::NodeStatus::default() };
        migrations.hear([("main-0".to_owned(), (Arc::new(status), spoke))]);
        assert_eq!(migrations.known()[&1].ago, Duration::from_secs(12));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_lost_when_the_policy_says_so_and_no_other_node_hears_it() {
        let (mut migrations, seconds) = (Migrations::default(), Duration::from_secs);
        let says = |node_id, round_trips| {
            let status = v1::NodeStatus { node_id, round_trips, ..v1::NodeStatus::default() };
            [(format!("main-{node_id}"), (Arc::new(status), Instant::now()))]
        };
        migrations.hear(says(1, Vec::new()));
        tokio::time::sleep(seconds(40)).await;
        assert_eq!([30, 3600].map(|after| migrations.are_the_silent_lost(seconds(after))), [true, false]);
        migrations.hear(says(2, vec![v1::RoundTrip { node: 1, ..v1::RoundTrip::default() }]));
        assert!(!migrations.are_the_silent_lost(seconds(30)));
    }
}
