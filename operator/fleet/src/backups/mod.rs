//! Backups, their schedules, and `spec.restoreFrom`.
//!
//! [`restore`], [`runner`] and [`pruner`] each run a [`job`] in the background, and at most one of them runs at a time. [`schedule`]
//! decides which Backup objects to create and delete. All durable state is in the objects, the repository and the cluster, so a new
//! controller simply starts the unfinished job again. [`continuous`] ships changes beside those jobs.

mod context;
mod continuous;
mod credentials;
mod job;
mod pruner;
mod restore;
mod runner;
mod schedule;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use thermocline_crds::v1alpha1::{Backup, BackupSchedule, StorageCluster};
use thermocline_crds::{Auxiliary, AuxiliaryKind};
use thermocline_security::Dialer;
use tokio::sync::watch;

use self::context::Context;
pub(crate) use self::restore::is_pending as awaits_restore;
use crate::home::Home;

/// The backups and the restore of one cluster.
#[derive(Default)]
pub(crate) struct Backups {
    /// The admin URIs of the reachable nodes, which running jobs follow.
    nodes: watch::Sender<Vec<String>>,
    pub(crate) restore: restore::Restore,
    runner: runner::Runner,
    pruner: pruner::Pruner,
    shippers: continuous::Shippers,
}

impl Backups {
    /// `nodes` is empty until the cluster has a leader.
    pub(crate) async fn reconcile<H: Home>(
        &mut self,
        home: &H,
        cluster: &StorageCluster,
        nodes: Vec<String>,
        dialer: &Dialer,
        clock: fn() -> Timestamp,
    ) -> Result<(), H::Error> {
        let is_reachable = !nodes.is_empty();
        self.nodes.send_replace(nodes);
        let context = Context { home, cluster, nodes: self.nodes.subscribe(), dialer, clock };
        self.restore.reconcile(&context).await?;
        let (schedules, backups) = objects(home.auxiliary().await?, name(&cluster.metadata));
        self.shippers.stop_unwanted(&context, &schedules);
        let may_ship = is_reachable && !restore::is_pending(cluster);
        // A Backup that cannot be created, for example under a quota, must not stop retention or other backups.
        let mut scheduled = Ok(());
        for schedule in &schedules {
            scheduled = scheduled.and(match self.shippers.reconcile(&context, schedule, &backups, may_ship).await {
                Ok(report) => reconcile_schedule(&context, schedule, &backups, report).await,
                Err(error) => Err(error),
            });
        }
        let is_restoring = restore::is_pending(cluster) || self.restore.is_unfinished();
        if is_restoring {
            self.runner.interrupt();
        }
        let was_pruning = self.pruner.is_running();
        self.pruner.reconcile(&context, &schedules, &backups, !self.runner.is_running() && !is_restoring).await?;
        if was_pruning && !self.pruner.is_running() {
            self.shippers.backups_changed();
        }
        let blockers = [
            (is_restoring, "waiting for the cluster's restore"),
            (!is_reachable, "waiting for the cluster's nodes"),
            (self.pruner.is_running(), "waiting for the deletion of expired backups"),
        ];
        let blocker = blockers.into_iter().find_map(|(applies, message)| applies.then_some(message));
        self.runner.reconcile(&context, &backups, blocker).await.and(scheduled)
    }
}

async fn reconcile_schedule<H: Home>(
    context: &Context<'_, H>,
    object: &BackupSchedule,
    backups: &[Backup],
    report: continuous::Report,
) -> Result<(), H::Error> {
    let now = (context.clock)();
    let mut plan = schedule::plan(object, backups, report.shipper.needs_base, now);
    continuous::describe(&mut plan.status, object, report, now);
    if let Some(backup) = plan.create {
        context.home.create_auxiliary(backup.into()).await?;
    }
    if object.status.as_ref() != Some(&plan.status) {
        let gap = plan.status.last_gap_time.clone();
        context
            .home
            .write_auxiliary_status(BackupSchedule { status: Some(plan.status), ..object.clone() }.into())
            .await?;
        continuous::announce(context, object, gap).await;
    }
    for name in plan.forget {
        context.home.delete_auxiliary(AuxiliaryKind::Backup, name).await?;
    }
    Ok(())
}

/// A cluster's schedules, and its Backups from the oldest on.
fn objects(mut all: Vec<Auxiliary>, cluster: &str) -> (Vec<BackupSchedule>, Vec<Backup>) {
    all.retain(|object| object.cluster() == cluster && object.metadata().deletion_timestamp.is_none());
    all.sort_by_cached_key(|object| (object.metadata().creation_timestamp.clone(), object.name().to_owned()));
    let (mut schedules, mut backups) = (Vec::new(), Vec::new());
    for object in all {
        match object {
            Auxiliary::BackupSchedule(schedule) => schedules.push(*schedule),
            Auxiliary::Backup(backup) => backups.push(*backup),
            _ => {}
        }
    }
    (schedules, backups)
}

fn name(metadata: &ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or_default()
}
