//! The state of the cluster's restore. It is a record of the meta shard, so any caller can resume the restore.

use thermocline_kv::Store;
use thermocline_proto::v1::{RestoreState, RestoredKeys};
use tonic::Status;

use super::{destination, fence, unavailable, unfinished};
use crate::cluster::{Cluster, Feature, RestoreRecords, Slot};

pub(super) async fn begin(cluster: &Cluster, records: &Store, wanted: RestoreState) -> Result<RestoreState, Status> {
    cluster.book.require(Feature::Restore).map_err(unavailable)?;
    let read = fence::check(cluster, 0).await?;
    let has_data = destination::count(records, &RestoredKeys::default(), 1).await? > 0;
    let state = starting_state(read.whole.clone(), wanted, has_data).map_err(Status::failed_precondition)?;
    store(cluster, &read, Slot::Whole, &state).await.map(|()| state)
}

pub(super) async fn advance(cluster: &Cluster, state: RestoreState, token: u64) -> Result<RestoreState, Status> {
    let read = fence::check(cluster, token).await?;
    let stored = read.whole.clone().filter(|stored| stored.backup_id == state.backup_id);
    let stored = stored.ok_or_else(|| Status::failed_precondition("the cluster is not restoring this backup"))?;
    let state = RestoreState { pages: stored.pages.max(state.pages), done: stored.done || state.done, ..stored };
    store(cluster, &read, Slot::Whole, &state).await.map(|()| state)
}

/// The state from which a restore runs, or why it must not.
fn starting_state(
    stored: Option<RestoreState>,
    wanted: RestoreState,
    has_records: bool,
) -> Result<RestoreState, String> {
    match stored.filter(|stored| !stored.done) {
        // Also without records: its first load may be on its way.
        Some(running) if running.backup_id != wanted.backup_id => Err(format!(
            "the restore of backup {} is unfinished; resume it, or run `thermoctl restore` with --replace or --abandon",
            running.backup_name
        )),
        _ if !has_records => Ok(RestoreState { pages: 0, done: false, ..wanted }),
        Some(running) => Ok(RestoreState { keys: wanted.keys, ..running }),
        None => Err("the cluster is not empty; restore into a new cluster, or run `thermoctl restore` with --replace, --prefix or --start".to_owned()),
    }
}

/// Stores a state, and with it raises or lifts the fence of its keys.
pub(super) async fn store(
    cluster: &Cluster,
    read: &RestoreRecords,
    slot: Slot,
    state: &RestoreState,
) -> Result<(), Status> {
    if let Some(keys) = &state.keys {
        destination::check(keys)?;
        cluster.book.require(Feature::RestoreFence).map_err(unavailable)?;
    }
    let unfinished =
        unfinished::updated(&read.unfinished.restores, slot, state).map_err(Status::failed_precondition)?;
    let is_stored =
        Box::pin(cluster.write_restore_records(read, Some((slot, state)), unfinished)).await.map_err(unavailable)?;
    is_stored.then_some(()).ok_or_else(|| Status::aborted("the state of the restore changed concurrently"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_starts_in_an_empty_cluster_or_resumes_the_same_backup() {
        let state = |id: &str, pages, done| RestoreState {
            backup_id: id.into(),
            backup_name: id.into(),
            pages,
            done,
            ..RestoreState::default()
        };
        for (stored, has_records, first_page) in [
            (None, false, Some(0)),
            (None, true, None),
            (Some(state("a", 3, false)), true, Some(3)),
            (Some(state("a", 3, false)), false, Some(0)),
            (Some(state("a", 3, true)), true, None),
            (Some(state("b", 0, false)), false, None),
            (Some(state("b", 3, true)), false, Some(0)),
        ] {
            let started = starting_state(stored.clone(), state("a", 0, false), has_records);
            assert_eq!(started.ok().map(|state| state.pages), first_page, "{stored:?}, {has_records}");
        }
    }
}
