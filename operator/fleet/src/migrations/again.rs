//! Migrations that come again. Pure.
//!
//! Tools that keep a cluster as a repository says delete objects and make them anew. What has ended then has another object, without a
//! status, and must not run a second time. Whoever wants that gives it another name.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};
use thermocline_crds::v1alpha1::{Migration, MigrationPhase, MigrationStatus};

use super::telling::conditions;
use crate::desired::fingerprint;

/// So many are remembered, the newest.
const COUNT: usize = 128;
/// What can be changed while it is there says nothing of what it asks for.
const CHANGEABLE: [&str; 3] = ["approved", "desired", "bytesPerSecond"];

/// A Migration that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedMigration {
    name: String,
    /// Of what it asked for.
    fingerprint: String,
    phase: MigrationPhase,
    outcome: String,
}

/// Remembers one that has ended; not where it failed, for what it failed for may have passed. The planner's have names that never come again.
pub fn remember(ended: &mut Vec<EndedMigration>, migration: &Migration, phase: MigrationPhase, outcome: String) {
    if migration.is_planner_made() {
        return;
    }
    let name = migration.metadata.name.clone().unwrap_or_default();
    ended.retain(|known| known.name != name);
    if phase == MigrationPhase::Failed {
        return;
    }
    ended.push(EndedMigration { name, fingerprint: asked_for(migration), phase, outcome });
    ended.drain(..ended.len().saturating_sub(COUNT));
}

/// How one that is new is to be told at once, where the same has ended before under its name.
#[must_use]
pub fn comes_again(ended: &[EndedMigration], migration: &Migration, now: Timestamp) -> Option<MigrationStatus> {
    let is_new = |status: &MigrationStatus| status.phase == MigrationPhase::Pending && status.started_at.is_none();
    if !migration.status.as_ref().is_none_or(is_new) {
        return None;
    }
    let named = |known: &&EndedMigration| Some(&known.name) == migration.metadata.name.as_ref();
    let before = ended.iter().find(named).filter(|known| known.fingerprint == asked_for(migration))?;
    let words =
        format!("this Migration has already finished, and runs again only under another name: {}", before.outcome);
    let generation = migration.metadata.generation;
    let status = migration.status.clone().unwrap_or_default();
    let mut told = MigrationStatus { phase: before.phase, observed_generation: generation, ..status };
    conditions(&mut told.conditions, before.phase, &words, generation, now);
    (told.ended_at, told.outcome) = (Some(Time(now)), Some(words));
    Some(told)
}

fn asked_for(migration: &Migration) -> String {
    let mut spec = serde_json::to_value(&migration.spec).unwrap_or_default();
    if let Some(fields) = spec.as_object_mut() {
        fields.retain(|name, _| !CHANGEABLE.contains(&name.as_str()));
    }
    fingerprint(&spec.to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn migration(name: &str, spec: &str) -> Migration {
        let text = format!(
            "{{apiVersion: thermocline.dev/v1alpha1, kind: Migration, metadata: {{name: {name}}}, spec: {{cluster: demo, kind: ChangeTier, {spec}}}}}"
        );
        serde_yaml::from_str(&text).unwrap()
    }

    const LOGS: &str = "range: {prefix: logs/}, toTier: cold";

    #[test]
    fn what_has_ended_does_not_run_again_under_its_name_unless_it_asks_for_something_else() {
        let (mut ended, logs) = (Vec::new(), migration("logs", LOGS));
        assert_eq!(comes_again(&ended, &logs, Timestamp::UNIX_EPOCH), None);
        remember(&mut ended, &logs, MigrationPhase::Completed, "5 bytes moved".to_owned());
        let again = |migration: &Migration| comes_again(&ended, migration, Timestamp::UNIX_EPOCH);
        let told = again(&migration("logs", &format!("{LOGS}, desired: Pause"))).unwrap();
        assert!(told.phase == MigrationPhase::Completed && told.outcome.unwrap().ends_with("5 bytes moved"));
        assert_eq!(again(&migration("logs", "range: {prefix: new/}, toTier: cold")), None);
        assert_eq!(again(&migration("logs-again", LOGS)), None);
        let status = Some(MigrationStatus { phase: MigrationPhase::Running, ..MigrationStatus::default() });
        assert_eq!(again(&Migration { status, ..logs }), None, "it is under way");
    }

    #[test]
    fn one_that_failed_may_be_tried_again() {
        let (mut ended, logs) = (Vec::new(), migration("logs", LOGS));
        for phase in [MigrationPhase::Cancelled, MigrationPhase::Failed] {
            remember(&mut ended, &logs, phase, String::new());
        }
        assert_eq!(comes_again(&ended, &logs, Timestamp::UNIX_EPOCH), None);
    }

    #[test]
    fn the_newest_are_remembered() {
        let mut ended = Vec::new();
        for number in 0..=COUNT {
            remember(&mut ended, &migration(&format!("m{number}"), LOGS), MigrationPhase::Completed, String::new());
        }
        assert_eq!((ended.len(), ended[0].name.as_str()), (COUNT, "m1"));
    }
}
