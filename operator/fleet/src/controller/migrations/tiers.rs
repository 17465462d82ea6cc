//! The part of a round that follows Migrations between media. Nodes are asked beside each other: one that is silent holds up no other.

use std::collections::BTreeMap;

use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use thermocline_crds::v1alpha1::{self, MigrationPhase, Move, ValidatedKeyRange, ValidatedMigration};
use thermocline_crds::{Kind, Object};
use thermocline_planner::ShardId;
use thermocline_proto::v1;

use super::{Driver, Inputs, Scene};
use crate::desired::{Desired, DesiredNode};
use crate::home::{Home, Observed, Presence};
use crate::migration::{self, Step};
use crate::{migrations, moves, reconcile};

/// A tier change of the planner that is older than this fails as soon as a node cannot continue it.
const BLOCKED_AT_MOST: SignedDuration = SignedDuration::from_secs(60);

/// Where a tier change runs.
struct Scope {
    nodes: Vec<String>,
    /// Why it is to fail instead of going on.
    give_up: Option<String>,
}

impl<H: Home> Driver<H> {
    pub(super) async fn move_tiers(&mut self, scene: &Scene<'_>, inputs: Inputs<'_>) -> BTreeMap<String, Step> {
        let Inputs { objects, desired, observed, .. } = inputs;
        self.end_left_moves(scene, observed).await;
        let mut steps = BTreeMap::new();
        let mut live = Vec::new();
        for object in objects {
            let Object::Migration(raw) = object else { continue };
            // Those between nodes are followed elsewhere; one that cannot be parsed may be of either kind, and stays what it is.
            let parsed = ValidatedMigration::try_from(&raw.spec);
            let phase = raw.status.as_ref().map(|status| status.phase).unwrap_or_default();
            if phase.is_final() || parsed.as_ref().is_ok_and(|valid| valid.what.shard().is_some()) {
                continue;
            }
            let uid = raw.metadata.uid.clone().unwrap_or_else(|| object.name().to_owned());
            live.push(uid.clone());
            // While the cluster is paused nothing new is begun; what runs goes on.
            let Ok(valid) = parsed else { continue };
            let Move::ChangeTier { range, to_tier } = &valid.what else { continue };
            // Objects come in any order: it waits for its tier and for a pool, and is not done because no node has anything to do.
            let lacks_others =
                desired.nodes.is_empty() || desired.why_invalid(Kind::Migration, object.name()).is_some();
            if phase == MigrationPhase::Pending && lacks_others && valid.desired != v1alpha1::Desired::Cancel {
                continue;
            }
            let mut scope = Scope { nodes: nodes_with(to_tier.as_str(), desired), give_up: None };
            if let Some(shard) = migrations::planned_shard(raw) {
                // Until it has begun, it waits at the gates of shard moves.
                let Some(started) = raw.status.as_ref().and_then(|status| status.started_at.as_ref()) else { continue };
                scope = self.scope_of_planned(scene, &uid, shard, started.0, scope.nodes);
            }
            let step = self.step(&uid, object.name(), &valid, (range, to_tier.as_str()), scope, scene).await;
            if step.phase != phase {
                let message = step.outcome.clone().unwrap_or_else(|| format!("tier move to {to_tier}"));
                self.events.note(Kind::Migration, object.name(), &format!("{:?}", step.phase), &message).await;
            }
            if step.phase.is_final() {
                self.moves.forget(&uid);
            }
            steps.insert(object.name().to_owned(), step);
        }
        self.end_gone(scene, &live).await;
        steps
    }

    /// The planner's tier change runs on the nodes of its shard. It holds that shard, so it gives up rather than delay a repair.
    fn scope_of_planned(
        &self,
        scene: &Scene<'_>,
        uid: &str,
        shard: ShardId,
        started: Timestamp,
        mut nodes: Vec<String>,
    ) -> Scope {
        let members = migrations::data_nodes(&scene.known, shard).unwrap_or_default();
        let members: BTreeMap<_, _> = members.into_iter().map(|heard| (heard.name.clone(), heard.is_fresh())).collect();
        // A controller that has just started does not know all nodes by name yet.
        if !members.is_empty() && members.keys().all(|name| nodes.contains(name)) {
            nodes.retain(|name| members.contains_key(name));
        }
        let unreachable = members.iter().find(|(_, is_reachable)| !**is_reachable);
        let unreachable = unreachable.map(|(name, _)| format!("{name} is unreachable"));
        let is_overdue = scene.now.duration_since(started) > BLOCKED_AT_MOST;
        let blocked = migration::step(v1alpha1::Desired::Run, &self.moves.parts(uid, &nodes)).held;
        Scope { nodes, give_up: unreachable.or_else(|| blocked.filter(|_| is_overdue)) }
    }

    /// Deleting a migration that runs cancels it.
    async fn end_gone(&self, scene: &Scene<'_>, live: &[String]) {
        let gone: Vec<String> = self.moves.known().into_iter().filter(|uid| !live.contains(uid)).collect();
        let running = gone.iter().flat_map(|uid| self.moves.running(uid).into_iter().map(move |node| (uid, node)));
        join_all(running.map(async |(uid, node)| {
            if let Some(uri) = scene.watches.heard_at(&node)
                && let Err(status) = self.moves.cancel(uid, &node, &uri).await
            {
                tracing::warn!(node, reason = status.message(), "cannot cancel an orphaned tier move yet");
            }
        }))
        .await;
        for uid in gone.iter().filter(|uid| self.moves.running(uid).is_empty()) {
            self.moves.forget(uid);
        }
    }

    /// Ends the moves that nobody follows: nothing asks for them any more, or they are begun anew.
    async fn end_left_moves(&self, scene: &Scene<'_>, observed: &BTreeMap<String, Observed>) {
        join_all(self.moves.left().into_iter().map(async |(place, id)| {
            let node = &place.1;
            let runs = observed.get(node).is_some_and(|seen| !matches!(seen.presence, Presence::Absent { .. }));
            // One that does not run has ended its moves with itself, one that is silent is asked when it is heard.
            let ended = match scene.watches.heard_at(node) {
                _ if !runs => true,
                Some(uri) => moves::cancel_with(&self.dialer, &uri, id).await.is_ok(),
                None => false,
            };
            if ended {
                self.moves.ended(&place);
            }
        }))
        .await;
    }

    async fn step(
        &mut self,
        uid: &str,
        name: &str,
        valid: &ValidatedMigration,
        (range, to_tier): (&ValidatedKeyRange, &str),
        Scope { nodes, give_up }: Scope,
        scene: &Scene<'_>,
    ) -> Step {
        if scene.desired.nodes.is_empty() {
            return Step {
                begin: Vec::new(),
                cancel: Vec::new(),
                phase: MigrationPhase::Pending,
                progress: 0,
                bytes: 0,
                outcome: None,
                held: None,
            };
        }
        let give_up = give_up.filter(|_| valid.desired != v1alpha1::Desired::Cancel);
        let wanted = if give_up.is_some() { v1alpha1::Desired::Cancel } else { valid.desired };
        let mut step = migration::step(wanted, &self.moves.parts(uid, &nodes));
        if let (Some(why), MigrationPhase::Cancelled) = (give_up, step.phase) {
            step.phase = MigrationPhase::Failed;
            step.outcome = Some(format!("{why}; the {} bytes already moved are not moved back", step.bytes));
        }
        let statuses = scene.watches.latest();
        for node in step.begin.iter().filter(|_| !scene.desired.paused) {
            let Some(uri) = scene.watches.heard_at(node).filter(|_| reconcile::serves(statuses.get(node))) else {
                continue;
            };
            let request = v1::MoveRangeRequest {
                start: range.start.clone().into(),
                end: range.end.clone().unwrap_or_default().into(),
                to_tier: to_tier.to_owned(),
                bytes_per_second: valid.bytes_per_second.map_or(0, |rate| rate.bytes()),
            };
            self.moves.begin(uid, node, uri, request);
        }
        let cancelled = join_all(step.cancel.iter().map(async |node| match scene.watches.heard_at(node) {
            Some(uri) => self.moves.cancel(uid, node, &uri).await,
            None => Ok(()),
        }))
        .await;
        for status in cancelled.into_iter().filter_map(Result::err) {
            self.events.failed(Kind::Migration, name, "CancelRefused", status.message()).await;
        }
        step
    }
}

/// A pool without the tier keeps the range where it is. Where none has it, the nodes say so.
fn nodes_with(to_tier: &str, desired: &Desired) -> Vec<String> {
    let has_tier = |node: &DesiredNode| node.run.config.tiers.iter().any(|tier| tier.name == to_tier);
    let is_nowhere = !desired.nodes.values().any(has_tier);
    let nodes = desired.nodes.iter().filter(|(_, node)| is_nowhere || has_tier(node));
    nodes.map(|(name, _)| name.clone()).collect()
}
