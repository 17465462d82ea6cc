//! Takes a cluster's Backups one at a time, oldest first, and writes their status.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use thermocline_backup::{BackupRequest, Error, Progress, Summary, back_up};
use thermocline_crds::condition::{self, BackupReason, ConditionType};
use thermocline_crds::v1alpha1::{Backup, BackupPhase, BackupStatus};
use tokio::time::Instant;

use super::job::Job;
use super::{Context, name};
use crate::event::EventType;
use crate::home::Home;

/// The least time between two status updates that change only counters.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A backup that meets a restore starts over. If that restore lasts, the nodes report it, and the backup is interrupted meanwhile.
const RESTARTS: usize = 5;
const RESTART_AFTER: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Runner {
    /// With the Backup as it was at the start.
    running: Option<(Box<Backup>, Job<Summary>)>,
    written_at: Option<Instant>,
}

enum State<'a> {
    Pending(&'a str),
    Running(Progress),
    Ended(&'a Result<Summary, String>),
}

impl Runner {
    pub(super) const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Makes a running Backup pending again. Its next attempt reuses the uploads.
    pub(super) fn interrupt(&mut self) {
        self.running.take_if(|(_, job)| job.outcome().is_none());
    }

    /// `blocker` is the reason why no backup may start.
    pub(super) async fn reconcile<H: Home>(
        &mut self,
        context: &Context<'_, H>,
        backups: &[Backup],
        blocker: Option<&str>,
    ) -> Result<(), H::Error> {
        let open: Vec<&Backup> = backups.iter().filter(|backup| !backup.has_ended()).collect();
        let is_same = |one: &Backup, other: &Backup| one.metadata.uid == other.metadata.uid && one.spec == other.spec;
        // A changed bandwidth limit restarts the job. Retention gets its turn before the next start.
        if self.running.take_if(|(started, _)| !open.iter().any(|backup| is_same(backup, started))).is_some() {
            return Ok(());
        }
        if let (None, None, Some(&next)) = (&self.running, blocker, open.first()) {
            self.running = Some((Box::new(next.clone()), start(context, next).await?));
        }
        for backup in open {
            let state = match self.running.as_ref().filter(|(started, _)| is_same(backup, started)) {
                Some((_, job)) => job.outcome().map_or_else(|| State::Running(job.progress()), State::Ended),
                None => State::Pending(blocker.unwrap_or("waiting for an earlier backup")),
            };
            let status = status(backup, state, (context.clock)());
            self.write(context, backup, status).await?;
        }
        Ok(())
    }

    async fn write<H: Home>(
        &mut self,
        context: &Context<'_, H>,
        backup: &Backup,
        status: BackupStatus,
    ) -> Result<(), H::Error> {
        let is_recent = self.written_at.is_some_and(|at| at.elapsed() < PROGRESS_INTERVAL);
        if backup
            .status
            .as_ref()
            .is_some_and(|old| *old == status || (is_recent && old.conditions == status.conditions))
        {
            return Ok(());
        }
        context.home.write_auxiliary_status(Backup { status: Some(status.clone()), ..backup.clone() }.into()).await?;
        self.written_at = Some(Instant::now());
        if let Some(said) = condition::get(&status.conditions, ConditionType::Complete)
            && status.phase != backup.phase()
        {
            let event_type = if status.phase == BackupPhase::Failed { EventType::Warning } else { EventType::Normal };
            context.event(event_type, ("Backup", name(&backup.metadata)), &said.reason, &said.message).await;
        }
        Ok(())
    }
}

async fn start<H: Home>(context: &Context<'_, H>, backup: &Backup) -> Result<Job<Summary>, H::Error> {
    let request = name(&backup.metadata).parse().map(|name| {
        let mut request = BackupRequest::new(name, backup.metadata.uid.clone().unwrap_or_default());
        (request.holder, request.schedule) = (context.cluster_id(), backup.schedule().map(str::to_owned));
        request
    });
    let clock = context.clock;
    let work = move |cluster, repository| async move {
        let (request, mut restarts) = (request?, 0..RESTARTS);
        loop {
            match back_up(&cluster, &repository, &request, clock).await {
                Err(Error::Restoring(_)) if restarts.next().is_some() => tokio::time::sleep(RESTART_AFTER).await,
                outcome => return outcome,
            }
        }
    };
    context.start(&backup.spec.destination, backup.spec.bytes_per_second.as_deref(), work).await
}

fn status(backup: &Backup, state: State<'_>, now: Timestamp) -> BackupStatus {
    let (mut status, url) = (backup.status.clone().unwrap_or_default(), &backup.spec.destination.url);
    let (phase, reason, message) = match state {
        State::Pending(why) => (BackupPhase::Pending, BackupReason::BackupPending, why.to_owned()),
        State::Running(progress) => {
            count(&mut status, progress.percent, [progress.records, progress.bytes, progress.uploaded_bytes]);
            status.started_at.get_or_insert(Time(now));
            let message = progress.obstacle.unwrap_or_else(|| format!("backing up to {url}"));
            (BackupPhase::Running, BackupReason::BackupRunning, message)
        }
        State::Ended(Ok(summary)) => {
            count(&mut status, 100, [summary.records, summary.bytes, summary.uploaded_bytes]);
            (status.started_at, status.ended_at) = (Some(Time(summary.started_at)), Some(Time(summary.completed_at)));
            (
                BackupPhase::Completed,
                BackupReason::BackupCompleted,
                format!("backed up {} records to {url}", summary.records),
            )
        }
        State::Ended(Err(error)) => {
            status.ended_at = Some(Time(now));
            (BackupPhase::Failed, BackupReason::BackupFailed, error.clone())
        }
    };
    status.phase = phase;
    let (about, verdict) = (ConditionType::Complete.as_str(), (phase == BackupPhase::Completed).into());
    condition::set_named(
        &mut status.conditions,
        about,
        verdict,
        reason.as_str(),
        message,
        backup.metadata.generation,
        now,
    );
    status
}

fn count(status: &mut BackupStatus, percent: u8, counters: [u64; 3]) {
    status.percent = percent.into();
    [status.records, status.bytes, status.uploaded_bytes] = counters.map(u64::cast_signed);
}
