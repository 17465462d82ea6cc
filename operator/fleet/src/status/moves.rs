//! What is told of policies and migrations.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use thermocline_crds::Kind;
use thermocline_crds::condition::ConditionType;
use thermocline_crds::reasons::Reason;
use thermocline_crds::v1alpha1::{Migration, MigrationPolicy};

use super::{View, count, said};
use crate::migrations;

impl View<'_> {
    pub(super) fn policy(&self, policy: &mut MigrationPolicy) {
        let name = policy.metadata.name.clone().unwrap_or_default();
        let generation = policy.metadata.generation;
        let pools: Vec<&String> =
            self.desired.policy_of_pool.iter().filter(|(_, by)| **by == name).map(|(pool, _)| pool).collect();
        let status = policy.status.get_or_insert_default();
        status.observed_generation = generation;
        status.pools = pools.iter().map(|pool| (*pool).clone()).collect();
        let governed = self.desired.nodes.iter().filter(|(_, node)| pools.contains(&&node.pool));
        let waiting: Vec<&str> = governed
            .filter(|(name, node)| {
                self.statuses.get(*name).is_none_or(|status| status.policy_generation != node.policy.generation)
            })
            .map(|(name, _)| name.as_str())
            .collect();
        let verdict = match (self.desired.conflicts.get(&name), pools.as_slice(), waiting.as_slice()) {
            (Some(winners), [], _) => {
                said(false, Reason::Conflict, format!("this policy's pools are governed by {}", winners.join(", ")))
            }
            (None, [], _) => said(false, Reason::ReferenceNotFound, "the policy applies to no pool yet"),
            (_, _, []) => said(true, Reason::InForce, "all nodes have applied the policy"),
            (_, _, _) if self.desired.paused => {
                said(false, Reason::Paused, "the policy is not applied while the cluster's spec.pause is set")
            }
            (_, _, waiting) => {
                said(false, Reason::Reconciling, format!("waiting for {} to apply the policy", waiting.join(", ")))
            }
        };
        self.set(&mut status.conditions, ConditionType::InForce, verdict.clone(), generation);
        let invalid = self.desired.why_invalid(Kind::MigrationPolicy, &name);
        let ready = invalid.map_or(verdict, |why| said(false, Reason::InvalidSpec, why));
        self.set(&mut status.conditions, ConditionType::Ready, ready, generation);
        let refusals = self.refusals.iter().filter(|_| !pools.is_empty());
        status.refused = refusals.map(|(kind, why)| format!("{kind:?}: {why}")).collect();
    }

    pub(super) fn migration(&self, migration: &mut Migration) {
        let name = migration.metadata.name.clone().unwrap_or_default();
        let generation = migration.metadata.generation;
        if let Some(told) = self.shard_moves.get(&name) {
            migration.status = Some(told.clone());
            return;
        }
        let Some(step) = self.migrations.get(&name) else {
            let is_open = migration.status.as_ref().is_none_or(|status| !status.phase.is_final());
            let no_pool = self.desired.nodes.is_empty().then_some("the cluster has no nodes: apply a StoragePool");
            if let Some(why) = self.desired.why_invalid(Kind::Migration, &name).or(no_pool).filter(|_| is_open) {
                let status = migration.status.get_or_insert_default();
                status.observed_generation = generation;
                self.set(
                    &mut status.conditions,
                    ConditionType::Ready,
                    said(false, Reason::InvalidSpec, why),
                    generation,
                );
            }
            return;
        };
        let status = migration.status.get_or_insert_default();
        status.observed_generation = generation;
        status.phase = step.phase;
        status.progress = Some(step.progress.max(status.progress.unwrap_or(0)));
        status.bytes_moved = Some(count(step.bytes).max(status.bytes_moved.unwrap_or(0)));
        status.outcome = step.outcome.clone();
        // The planner's history and the retention of its Migrations go by this time.
        if step.phase.is_final() && status.started_at.is_some() {
            status.ended_at = Some(Time(self.now));
        }
        let done = || format!("{} % complete", step.progress);
        let held = || step.held.as_ref().map(|why| format!("{}; retrying: {why}", done()));
        let words = step.outcome.clone().or_else(held).unwrap_or_else(done);
        migrations::conditions(&mut status.conditions, step.phase, &words, generation, self.now);
    }
}
