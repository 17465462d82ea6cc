//! Moves that have begun, up to their ends.

use std::collections::BTreeMap;
use std::time::Duration;

use thermocline_crds::Kind;
use thermocline_crds::v1alpha1::{MigrationPhase, MigrationResult, MigrationStatus};
use thermocline_planner::{Epoch, Forecast, LogId, PoolName, Precondition, Proposal};
use thermocline_proto::v1;
use thermocline_proto::v1::change_shard_request::Change as Ask;

use super::{Driver, Scene};
use crate::home::Home;
use crate::migrations::{self, AskState, Following, Item, Step};
use crate::rebalance;

impl<H: Home> Driver<H> {
    pub(super) async fn follow(&mut self, scene: &Scene<'_>, jobs: &BTreeMap<String, u64>) {
        let live = |uid: &str| scene.items.iter().any(|item| item.uid == uid && !item.is_over());
        self.asking.retain(|uid| live(uid) || jobs.contains_key(uid));
        for item in scene.items.iter().filter(|item| item.has_begun() && !item.is_over() && !item.changes_tier()) {
            let step = self.step_of_shard(item, scene);
            if let Some(refused) = &step.refused {
                self.events.failed(Kind::Migration, &item.name, "TooLate", refused).await;
            }
            let status = scene.told(item, &step);
            self.keep_told(item, status).await;
            if let Some(request) = step.ask {
                self.ask_leader(scene, &item.uid, request);
            }
        }
        self.told.extend(scene.items.iter().filter_map(|item| Some((item.name.clone(), scene.settled(item)?))));
    }

    fn step_of_shard(&self, item: &Item, scene: &Scene<'_>) -> Step {
        let change = migrations::change(item, &scene.known);
        let planned = item.status.planned.as_ref();
        let policy = scene.policy();
        let following = Following {
            change: &change,
            desired: item.valid.desired,
            bytes_per_second: item.pace(policy.budget.bytes_per_second),
            is_critical: item.priority().is_repair(item.reason()),
            job: item.job(),
            age: scene.age(item),
            epoch: planned.map_or(0, |planned| planned.epoch.unsigned_abs()),
            // Before its leader knows of it nothing is done.
            seen: item.status.progress > Some(0),
            asking: self.asking.state(&item.uid),
            undone_for: item.status.outcome.as_deref(),
            lost_after: policy.triggers.node_lost_after,
        };
        let mut step = following.next(&scene.known);
        step.words = scene.in_words(&step.words);
        step
    }

    /// Ends the jobs whose Migration was deleted, and forgets those that have ended.
    pub(super) fn end_left_jobs(&mut self, scene: &Scene<'_>, jobs: &mut BTreeMap<String, u64>) {
        let open = |uid: &str| scene.items.iter().any(|item| item.uid == uid && !item.is_over());
        let left: Vec<(String, u64)> = jobs.clone().into_iter().filter(|(uid, _)| !open(uid)).collect();
        for (uid, shard) in left {
            let Some(told) = rebalance::led(&scene.known, shard) else {
                if rebalance::is_absorbed(&scene.known, shard) {
                    jobs.remove(&uid);
                }
                continue;
            };
            let id = migrations::job_of(&uid);
            let is_free = self.asking.state(&uid) == AskState::Free;
            match told.job.as_ref().filter(|job| job.job == id) {
                Some(job) if !job.cancelled && !job.cut_over && is_free => {
                    let control = v1::ControlJob { job: id, paused: None, bytes_per_second: None, cancel: true };
                    let change = Some(Ask::ControlJob(control));
                    self.ask_leader(scene, &uid, v1::ChangeShardRequest { shard, epoch: 0, change });
                }
                None if is_free => drop(jobs.remove(&uid)),
                _ => {}
            }
        }
    }
}

impl Scene<'_> {
    /// How long ago a move began.
    fn age(&self, item: &Item) -> Duration {
        let began = item.status.started_at.as_ref().map_or(self.now, |time| time.0);
        Duration::try_from(self.now.duration_since(began)).unwrap_or_default()
    }

    /// What is told of a move that has begun.
    fn told(&self, item: &Item, step: &Step) -> MigrationStatus {
        let mut status = migrations::tell(item, step.phase, &step.words, self.now);
        let undone = matches!(step.phase, MigrationPhase::Cancelled | MigrationPhase::Failed);
        let before = status.progress.unwrap_or(0);
        status.progress = Some(if undone { before } else { step.progress.max(before) });
        if let Some(bytes) = step.bytes {
            status.bytes_moved = i64::try_from(bytes).ok().max(status.bytes_moved);
        }
        // Kept with the object until it has ended: whoever supervises then has to know it.
        if let Some(why) = &step.undone_for {
            status.outcome = Some(self.in_words(why));
        }
        if step.phase == MigrationPhase::Completed {
            let bytes = status.bytes_moved.unwrap_or(0).unsigned_abs();
            status.result = Some(Box::new(migrations::unsettled(self.result(item, bytes))));
        }
        status
    }

    /// What came of a move, by the fleet as it is now.
    fn result(&self, item: &Item, bytes: u64) -> MigrationResult {
        let (forecast, after) = (item.status.forecast.as_deref(), self.fleet().ok());
        migrations::result(&self.proposal(item), forecast, (bytes, self.age(item)), after.as_ref(), &self.known)
    }

    /// The status of a completed move, where it is time to tell what it did to the load.
    fn settled(&self, item: &Item) -> Option<MigrationStatus> {
        let ago = Duration::try_from(self.now.duration_since(item.status.ended_at.as_ref()?.0)).ok()?;
        if item.changes_tier() && item.completed() && item.status.result.is_none() {
            let result = self.result(item, item.status.bytes_moved.unwrap_or(0).unsigned_abs());
            return Some(MigrationStatus { result: Some(Box::new(result)), ..item.status.clone() });
        }
        let told = item.status.result.as_deref()?;
        let result = migrations::settled(told, ago, || self.result(item, told.bytes.unsigned_abs()))?;
        Some(MigrationStatus { result: Some(Box::new(result)), ..item.status.clone() })
    }

    /// A move as a proposal: on the shard as it was planned by, or as it is.
    pub(super) fn proposal(&self, item: &Item) -> Proposal {
        let told = rebalance::led(&self.known, item.shard.0);
        let planned = item.status.planned.as_ref();
        let now = |of: fn(&v1::ShardStatus) -> u64| told.map_or(0, of);
        let membership = LogId {
            // A new leader changes the term and no member.
            term: now(|told| told.term),
            index: planned
                .map_or_else(|| now(|told| told.members_changed_at), |one| one.members_changed_at.unsigned_abs()),
        };
        let epoch = planned.map_or_else(|| now(|told| told.epoch), |planned| planned.epoch.unsigned_abs());
        Proposal {
            pool: PoolName::from(""),
            change: migrations::change(item, &self.known),
            priority: item.priority(),
            reason: item.reason(),
            forecast: Forecast { bytes: 0, duration: Duration::ZERO, cost: 0, effects: Vec::new() },
            precondition: Precondition { epoch: Epoch(epoch), membership },
            needs_approval: false,
        }
    }
}
