//! Applies a schedule's retention after each of its complete backups, and after a change of its spec.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use thermocline_backup::{Error, Repository, Retention};
use thermocline_crds::AuxiliaryKind;
use thermocline_crds::time_span::TimeSpan;
use thermocline_crds::v1alpha1::{Backup, BackupPhase, BackupRetention, BackupSchedule};

use super::job::Job;
use super::{Context, name};
use crate::event::EventType;
use crate::home::Home;

/// A schedule's generation and last success.
type Trigger = (Option<i64>, Time);

#[derive(Default)]
pub(super) struct Pruner {
    running: Option<(Box<BackupSchedule>, Job<Pruned>)>,
    handled: BTreeMap<String, Trigger>,
}

struct Pruned {
    expired: usize,
    /// The ids of the backups that are still in the repository.
    kept: Vec<String>,
    /// `None` if another process was using the repository.
    freed_bytes: Option<u64>,
}

impl Pruner {
    pub(super) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) async fn reconcile<H: Home>(
        &mut self,
        context: &Context<'_, H>,
        schedules: &[BackupSchedule],
        backups: &[Backup],
        may_start: bool,
    ) -> Result<(), H::Error> {
        if let Some((schedule, job)) = &self.running {
            let Some(outcome) = job.outcome() else { return Ok(()) };
            conclude(context, schedule, backups, outcome).await?;
            self.running = None;
        }
        self.handled.retain(|known, _| schedules.iter().any(|schedule| name(&schedule.metadata) == known));
        // A user suspends a schedule to keep a backup that is about to expire.
        let due = schedules.iter().filter(|schedule| !schedule.spec.suspend).find_map(|schedule| {
            let trigger = (schedule.metadata.generation, schedule.status.as_ref()?.last_successful_time.clone()?);
            let is_new = self.handled.get(name(&schedule.metadata)) != Some(&trigger);
            is_new.then_some((schedule, schedule.spec.retention.as_ref()?, trigger))
        });
        if let Some((schedule, retention, trigger)) = due.filter(|_| may_start) {
            self.running = Some((Box::new(schedule.clone()), start(context, schedule, retention).await?));
            self.handled.insert(name(&schedule.metadata).to_owned(), trigger);
        }
        Ok(())
    }
}

async fn start<H: Home>(
    context: &Context<'_, H>,
    schedule: &BackupSchedule,
    spec: &BackupRetention,
) -> Result<Job<Pruned>, H::Error> {
    let keep_last = usize::try_from(spec.keep_last.unwrap_or(1)).unwrap_or(usize::MAX);
    let keep_for = spec.keep_for.as_deref().map_or(Ok(Duration::ZERO), |text| text.parse().map(TimeSpan::as_duration));
    let retention = keep_for
        .map(|keep_for| Retention::new(context.cluster_id(), name(&schedule.metadata).to_owned(), keep_last, keep_for))
        .map_err(|error| Error::Invalid(format!("retention.keepFor: {error}")))
        .and_then(|retention| {
            Ok(if schedule.spec.continuous { retention.continuous(schedule.spec.schedule.parse()?) } else { retention })
        });
    let (holder, now) = (context.cluster_id(), (context.clock)());
    let work = move |_, repository: Repository| async move {
        let backups = repository.list().await?.intact()?;
        let mut expired = Vec::new();
        for name in retention?.expired(&backups, now) {
            match repository.delete(&name).await {
                Err(Error::Pinned(pin)) => tracing::info!(%name, pin, "keeping an expired backup that a restore needs"),
                deleted => expired.push(deleted.map(|()| name)?),
            }
        }
        let kept =
            backups.into_iter().filter(|backup| !expired.contains(&backup.name)).map(|backup| backup.id).collect();
        Ok(Pruned { expired: expired.len(), kept, freed_bytes: repository.collect_garbage(&holder).await? })
    };
    context.start(&schedule.spec.destination, schedule.spec.bytes_per_second.as_deref(), work).await
}

/// Deletes the objects of backups that are gone, and records the outcome.
async fn conclude<H: Home>(
    context: &Context<'_, H>,
    schedule: &BackupSchedule,
    backups: &[Backup],
    outcome: &Result<Pruned, String>,
) -> Result<(), H::Error> {
    let subject = ("BackupSchedule", name(&schedule.metadata));
    let Pruned { expired, kept, freed_bytes } = match outcome {
        Ok(pruned) => pruned,
        Err(error) => {
            context.event(EventType::Warning, subject, "RetentionFailed", error).await;
            return Ok(());
        }
    };
    for backup in backups {
        let is_own = backup.schedule() == Some(subject.1) && backup.spec.destination == schedule.spec.destination;
        let is_kept = backup.metadata.uid.as_ref().is_some_and(|id| kept.contains(id));
        if is_own && !is_kept && backup.phase() == BackupPhase::Completed {
            context.home.delete_auxiliary(AuxiliaryKind::Backup, name(&backup.metadata)).await?;
        }
    }
    let message = match freed_bytes {
        Some(0) if *expired == 0 => return Ok(()),
        Some(bytes) => format!("deleted {expired} expired backups, and freed {bytes} bytes"),
        None => format!("deleted {expired} expired backups; no space was freed, because the repository is in use"),
    };
    context.event(EventType::Normal, subject, "RetentionApplied", &message).await;
    Ok(())
}
