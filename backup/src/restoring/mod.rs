//! Restores or verifies a backup. Both check each object before they use it.
//!
//! [`plan`] makes every check that needs no change to the cluster: [`source`] chooses the state, [`selection`] picks and renames records,
//! [`loads`] batches them, and [`survey`] sizes them. [`run`] carries the plan out: [`placement`] decides on the splits and moves that share
//! the work, [`loader`] runs the [`lanes`] over their [`routes`], and [`target`] makes the calls. [`fence`] stops a restore after a [`takeover`].

mod fence;
mod lanes;
mod loader;
mod loads;
mod placement;
mod plan;
mod routes;
mod run;
mod selection;
mod source;
mod survey;
mod takeover;
mod target;

use futures::TryStreamExt;
use jiff::Timestamp;
use thermocline_proto::v1::{RestoreState, RestoredKeys, TieredRecord};

pub use self::plan::{RestoreOptions, RestorePlan};
pub use self::run::Restored;
pub use self::selection::KeyChoice;
use self::selection::Selection;
pub use self::source::SourceChoice;
use self::target::Target;
use crate::cluster::{Cluster, unfinished_restores};
use crate::error::{Error, Result};
use crate::image::Image;
use crate::manifest::{BackupName, Summary};
use crate::progress::{Monitor, percent};
use crate::repository::Repository;
use crate::{pin, ranges};

/// Restores a backup into an empty cluster, or resumes its restore. Without a name, that is the backup whose restore is unfinished,
/// or else the newest.
///
/// # Errors
/// If the cluster has other data, an object is missing or damaged, or the cluster or the repository fails for too long.
pub async fn restore(cluster: &Cluster, repository: &Repository, name: Option<BackupName>) -> Result<Summary> {
    let source = name.map(SourceChoice::Named).unwrap_or_default();
    let options = RestoreOptions { source, ..RestoreOptions::default() };
    let plan = Box::pin(RestorePlan::new(cluster, repository, options, Timestamp::now)).await?;
    Ok(Box::pin(plan.run()).await?.summary)
}

/// Gives up an unfinished restore, and returns the name of its source. Clients then see the loaded records. `keys` chooses among
/// several restores.
///
/// # Errors
/// Unless exactly one matches, or if the cluster fails for too long.
#[doc(hidden)]
pub async fn abandon_restore(cluster: &Cluster, repository: &Repository, keys: &KeyChoice) -> Result<String> {
    let (wanted, description) = (Selection::new(keys)?, cluster.describe().await?);
    let all: Vec<&RestoreState> = unfinished_restores(&description).collect();
    let exact = all.iter().find(|state| destination(state) == wanted.destination);
    let Some(&state) = exact.or_else(|| all.first().filter(|_| wanted.is_all() && all.len() == 1)) else {
        let listed: Vec<String> = all.iter().map(|state| destination(state).to_string()).collect();
        return Err(Error::Refused(if all.is_empty() {
            "the cluster has no unfinished restore".to_owned()
        } else {
            format!("choose an unfinished restore with the --prefix or the range that it had: {}", listed.join("; "))
        }));
    };
    let (target, name) = (Target::new(cluster, &description, destination(state)), &state.backup_name);
    let outcome = if name.is_empty() { String::new() } else { format!("{name} (in part: the restore was abandoned)") };
    target.give_up(state, outcome, None).await?;
    pin::release_all(&repository.store, &target.pin_holder()).await;
    Ok(name.clone())
}

/// Opens a new cluster to clients if the restore that it awaits has not started.
///
/// # Errors
/// If the restore starts meanwhile, or the cluster fails for too long.
#[doc(hidden)]
pub async fn abandon_awaited_restore(cluster: &Cluster) -> Result<()> {
    let description = cluster.describe().await?;
    let Some(state) = unfinished_restores(&description).find(|state| state.backup_id.is_empty()) else { return Ok(()) };
    let target = Target::new(cluster, &description, destination(state));
    target.give_up(state, String::new(), Some(description.fencing_token)).await
}

fn destination(state: &RestoreState) -> RestoredKeys {
    state.keys.clone().unwrap_or_default()
}

/// Reads a backup as a restore would, without a cluster. Default: the newest.
///
/// # Errors
/// If an object is missing or damaged, or the repository fails for too long.
pub async fn verify(repository: &Repository, name: Option<BackupName>) -> Result<Summary> {
    let image = Image::new(repository, repository.select(name).await?);
    image.verify_heat().await?;
    let (mut batches, mut records, mut bytes) = (image.records(ranges::all()), 0, 0);
    while let Some(batch) = batches.try_next().await? {
        records += batch.len() as u64;
        bytes += size(&batch);
        report(&repository.store.monitor, records, image.manifest.summary.records);
    }
    Ok(Summary { records, bytes, ..image.manifest.summary.clone() })
}

fn size(records: &[TieredRecord]) -> u64 {
    records.iter().map(|record| (record.key.len() + record.value.len()) as u64).sum()
}

fn report(monitor: &Monitor, records: u64, total: u64) {
    monitor.update(|progress| (progress.records, progress.percent) = (records, percent(records, total)));
}
