//! Carries out `spec.restoreFrom`, and keeps the cluster from being Ready until it is done. Also reports other unfinished restores.
//!
//! The cluster itself records a finished restore, so a re-created StorageCluster on the same volumes is not restored again.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use thermocline_backup::{
    Cluster, Error, Monitor, Repository, RestoreOptions, RestorePlan, SourceChoice, abandon_awaited_restore,
};
use thermocline_crds::Extensible;
use thermocline_crds::condition::BackupReason::{RestoreCompleted, RestoreFailed, RestoreUnfinished, Restoring};
use thermocline_crds::condition::{self, BackupCondition, BackupReason, ConditionType};
use thermocline_crds::v1alpha1::{RestoreFrom, StorageCluster};
use thermocline_proto::v1::RestoreReport;
use tokio::time::Instant;

use super::job::Job;
use super::{Context, name};
use crate::event::EventType;
use crate::home::Home;

const RETRY_AFTER: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct Restore {
    /// Whether the cluster would be Ready without its restore. Earlier, new replicas would need snapshots of the restored data.
    may_start: bool,
    attempt: Option<Box<Attempt>>,
    /// The newest one of any node.
    report: RestoreReport,
    /// Opens a new cluster whose `spec.restoreFrom` was removed before its restore began.
    opening: Option<Job<()>>,
}

struct Attempt {
    spec: RestoreFrom,
    /// Returns what was restored.
    job: Job<String>,
    ended_at: Option<Instant>,
}

/// Whether the cluster's status does not show its declared restore as done.
pub(crate) fn is_pending(cluster: &StorageCluster) -> bool {
    let is_done = conditions(cluster).iter().any(|one| is_restored(one) && one.reason == RestoreCompleted.as_str());
    !is_done && cluster.extensions().restore_from.is_some()
}

fn is_restored(condition: &Condition) -> bool {
    condition.type_ == BackupCondition::Restored.as_str()
}

fn conditions(cluster: &StorageCluster) -> &[Condition] {
    cluster.status.as_ref().map_or(&[], |status| &status.conditions)
}

fn source(spec: &RestoreFrom) -> Result<SourceChoice, Error> {
    match (&spec.backup, &spec.time, spec.latest) {
        (None, None, false) => Ok(SourceChoice::Unspecified),
        (Some(name), None, false) => name.parse().map(SourceChoice::Named),
        (None, Some(time), false) => Ok(SourceChoice::At(time.0)),
        (None, None, true) => Ok(SourceChoice::Latest),
        _ => Err(Error::Invalid("specify at most one of backup, time and latest".to_owned())),
    }
}

async fn restore(
    cluster: Cluster,
    repository: Repository,
    spec: RestoreFrom,
    clock: fn() -> Timestamp,
) -> Result<String, Error> {
    if let Some(name) = cluster.restored_from().await? {
        return Ok(name);
    }
    let mut options = RestoreOptions::default();
    (options.source, options.is_declared) = (source(&spec)?, true);
    let plan = Box::pin(RestorePlan::new(&cluster, &repository, options, clock)).await?;
    let restored = Box::pin(plan.run()).await?;
    let until = restored.summary.consistent_at.filter(|_| spec.latest || spec.time.is_some());
    let changes = until.map(|time| format!(" and its changes until {time}")).unwrap_or_default();
    Ok(format!("{}{changes}; {}", restored.summary.name, restored.warnings.join("; ")))
}

/// Overrides a condition that was just computed. Starting from the stored one keeps its transition time.
fn overrule(
    cluster: &mut StorageCluster,
    stored: &StorageCluster,
    (about, holds): (ConditionType, bool),
    reason: BackupReason,
    message: &str,
    now: Timestamp,
) {
    let (generation, all) = (cluster.metadata.generation, &mut cluster.status.get_or_insert_default().conditions);
    if let Some(before) = condition::get(conditions(stored), about) {
        all.iter_mut().filter(|one| one.type_ == before.type_).for_each(|one| one.clone_from(before));
    }
    condition::set_named(all, about.as_str(), holds.into(), reason.as_str(), message, generation, now);
}

impl Restore {
    /// Takes the reports of the reachable nodes.
    pub(crate) fn observe<'a>(&mut self, reports: impl Iterator<Item = &'a RestoreReport>) {
        self.report = reports.max_by_key(|report| report.revision).cloned().unwrap_or_default();
    }

    pub(super) const fn is_unfinished(&self) -> bool {
        !self.report.unfinished.is_empty()
    }

    pub(super) async fn reconcile<H: Home>(&mut self, context: &Context<'_, H>) -> Result<(), H::Error> {
        if let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.ended_at.is_none())
            && attempt.job.outcome().is_some()
        {
            attempt.ended_at = Some(Instant::now());
            let (reason, message) = self.finding();
            let event_type = if reason == RestoreFailed { EventType::Warning } else { EventType::Normal };
            context
                .event(event_type, ("StorageCluster", name(&context.cluster.metadata)), reason.as_str(), &message)
                .await;
        }
        let wanted = context.cluster.extensions().restore_from.filter(|_| is_pending(context.cluster));
        self.open_unless(wanted.is_some(), context);
        self.attempt.take_if(|attempt| {
            Some(&attempt.spec) != wanted.as_ref() || attempt.ended_at.is_some_and(|at| at.elapsed() >= RETRY_AFTER)
        });
        if let Some(spec) = wanted.filter(|_| self.attempt.is_none() && self.may_start) {
            let work = |cluster, repository| restore(cluster, repository, spec.clone(), context.clock);
            let job = context.start(&spec.repository, spec.bytes_per_second.as_deref(), work).await?;
            self.attempt = Some(Box::new(Attempt { spec, job, ended_at: None }));
        }
        Ok(())
    }

    fn open_unless<H: Home>(&mut self, is_declared: bool, context: &Context<'_, H>) {
        self.opening.take_if(|job| is_declared || job.outcome().is_some());
        let is_awaited = self.report.unfinished.iter().any(|restore| restore.source.is_empty());
        if is_awaited && !is_declared && self.opening.is_none() {
            let monitor = Monitor::new(RETRY_AFTER);
            let cluster = context.connect(monitor.clone());
            self.opening =
                Some(Job::spawn_now(monitor, Box::pin(async move { abandon_awaited_restore(&cluster).await })));
        }
    }

    fn finding(&self) -> (BackupReason, String) {
        let Some(Attempt { job, spec, .. }) = self.attempt.as_deref() else {
            return (Restoring, "the restore starts once all nodes are ready".to_owned());
        };
        match job.outcome() {
            Some(Ok(name)) => (RestoreCompleted, format!("restored the backup {name}")),
            Some(Err(error)) => (RestoreFailed, format!("spec.restoreFrom: {error}")),
            None => {
                let (progress, url) = (job.progress(), &spec.repository.url);
                (
                    Restoring,
                    progress.obstacle.unwrap_or_else(|| format!("restoring from {url}: {} %", progress.percent)),
                )
            }
        }
    }

    /// Adds the restore to the status that is about to replace that of `stored`.
    pub(crate) fn describe(&mut self, cluster: &mut StorageCluster, stored: &StorageCluster, now: Timestamp) {
        let (generation, all) = (cluster.metadata.generation, &mut cluster.status.get_or_insert_default().conditions);
        self.may_start = condition::is_true(all, ConditionType::Ready, generation);
        if !is_pending(stored) {
            if all.iter().any(|one| is_restored(one) && one.reason != RestoreCompleted.as_str()) {
                let (about, reason) = (BackupCondition::Restored.as_str(), RestoreFailed.as_str());
                let message = "spec.restoreFrom was removed before its restore was done; records may be missing";
                condition::set_named(all, about, false.into(), reason, message, generation, now);
            }
            all.iter_mut().filter(|one| is_restored(one)).for_each(|one| one.observed_generation = generation);
            return self.describe_unfinished(cluster, stored, now);
        }
        let (reason, message) = match self.finding() {
            (RestoreCompleted, _) if self.is_unfinished() => {
                (Restoring, "waiting for the nodes to admit clients".to_owned())
            }
            finding => finding,
        };
        let verdict = (reason == RestoreCompleted).into();
        condition::set_named(
            all,
            BackupCondition::Restored.as_str(),
            verdict,
            reason.as_str(),
            &message,
            generation,
            now,
        );
        if self.may_start && reason != RestoreCompleted {
            overrule(cluster, stored, (ConditionType::Ready, false), reason, &message, now);
        }
    }

    fn describe_unfinished(&self, cluster: &mut StorageCluster, stored: &StorageCluster, now: Timestamp) {
        let Some((first, others)) = self.report.unfinished.split_first() else { return };
        let source = if first.source.is_empty() { "spec.restoreFrom" } else { &first.source };
        let more = if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
        let message = format!(
            "the restore of {} from {source} is unfinished{more}, so clients cannot use them and backups wait; if it has stopped, \
             run `thermoctl restore` again, or with --abandon",
            first.keys
        );
        let (degraded, all) = (ConditionType::Degraded, &mut cluster.status.get_or_insert_default().conditions);
        match all.iter_mut().find(|one| {
            one.type_ == degraded.as_str() && one.status == "True" && one.reason != RestoreUnfinished.as_str()
        }) {
            Some(other) if other.message.ends_with(&message) => {}
            Some(other) => other.message = format!("{}; {message}", other.message),
            None => overrule(cluster, stored, (degraded, true), RestoreUnfinished, &message, now),
        }
        if first.whole && self.may_start {
            overrule(cluster, stored, (ConditionType::Ready, false), RestoreUnfinished, &message, now);
        }
    }
}
