//! How balanced the fleet is, and what the planner proposes, which becomes objects.

use std::time::Duration;

use thermocline_crds::v1alpha1::Migration;
use thermocline_crds::{Kind, Object};
use thermocline_planner::{Plan, RefusalKind};
use tokio::time::Instant;

use super::{Driver, Scene};
use crate::chain;
use crate::home::Home;
use crate::migrations;
use crate::rebalance::{self, Balance};

/// Between two rounds of planning.
const EVERY: Duration = Duration::from_secs(1);
/// Refusals that do not pass within minutes by themselves.
const LASTING: [RefusalKind; 7] = [
    RefusalKind::NoTarget,
    RefusalKind::TooFewNodes,
    RefusalKind::NoCopyLeft,
    RefusalKind::SeveralNodesLost,
    RefusalKind::OutsideWindows,
    RefusalKind::DailyBytes,
    RefusalKind::MovesPerShard,
];

impl<H: Home> Driver<H> {
    pub(super) async fn plan(&mut self, scene: &Scene<'_>, objects: &[Object]) {
        let rests = self.planned.is_some_and(|at| at.elapsed() < EVERY);
        if rests || scene.known.is_empty() {
            return;
        }
        self.planned = Some(Instant::now());
        let cluster = objects.iter().find(|object| object.kind() == Kind::StorageCluster).map(Object::name);
        let fleet = match scene.fleet() {
            Ok(fleet) => fleet,
            Err(error) => {
                // Nodes speak at different moments: what contradicts itself now agrees a moment later.
                let words = format!("the planner waits because the nodes' reports are inconsistent: {}", chain(&error));
                self.events
                    .failed(Kind::StorageCluster, cluster.unwrap_or_default(), "FleetContradictsItself", &words)
                    .await;
                return;
            }
        };
        let policies = rebalance::policies(scene.desired);
        let wavering = self.level.wavering(&fleet, &policies, scene.moment());
        self.balance = Some(Balance::settled(&fleet, &self.level, scene.moment()));
        if scene.desired.paused {
            return;
        }
        let plan = thermocline_planner::plan(&fleet.with_wavering(wavering), &policies, scene.moment());
        self.tell_refusals(&plan, scene).await;
        let Some(cluster) = cluster else { return };
        let proposed = migrations::proposed(&plan.proposals, &scene.items, &scene.known, cluster, scene.now);
        for (name, by) in &proposed.overtaken {
            if let Some(item) = scene.items.iter().find(|item| item.name == *name) {
                let status = migrations::overtaken(item, by, scene.now);
                self.keep_told(item, status).await;
            }
        }
        let repairs = plan.proposals.iter().any(|proposal| proposal.priority.is_repair(proposal.reason));
        if repairs && !proposed.new.is_empty() {
            self.repair_due.notify_one();
        }
        for migration in proposed.new {
            self.make(migration).await;
        }
    }

    async fn make(&mut self, migration: Migration) {
        let name = migration.metadata.name.clone().unwrap_or_default();
        let why = format!("reason {:?}, priority {:?}", migration.spec.reason, migration.spec.priority);
        let object = Object::Migration(migration);
        let made = match self.home.apply(vec![object.clone()]).await {
            // Killed before this, it has no forecast and begins by what is so then.
            Ok(_) => self.home.write_status(object).await,
            Err(error) => Err(error),
        };
        if let Err(error) = made {
            self.events.failed(Kind::Migration, &name, "CannotMake", &chain(&error)).await;
            return;
        }
        self.events.note(Kind::Migration, &name, "Planned", &why).await;
    }

    /// Tells what the planner would do and must not, where that is news, and keeps what lasts for the status.
    async fn tell_refusals(&mut self, plan: &Plan, scene: &Scene<'_>) {
        let pool = scene.desired.first_pool();
        self.refusals.retain(|kind, _| plan.refusals.iter().any(|(refused, ..)| refused == *kind));
        let news = self.news.of(&plan.refusals, scene.moment());
        for (kind, count, examples) in plan.refusals.iter() {
            let Some(example) = examples.first() else { continue };
            let words = scene.in_words(example);
            if LASTING.contains(&kind) || self.news.lasts(kind, scene.moment()) {
                self.refusals.entry(kind).or_insert_with(|| words.clone());
            }
            if news.contains(&kind) {
                let more = if count > 1 { format!(" (and {} more)", count - 1) } else { String::new() };
                self.events.warn(Kind::StoragePool, pool, &format!("{kind:?}"), &format!("{words}{more}")).await;
            }
        }
    }
}
