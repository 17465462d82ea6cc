//! The state of the cluster's restore. It is a record of the meta shard, so any caller can resume the restore.

use futures::future::BoxFuture;
use thermocline_cluster::{Cluster, Feature, RestoreRecords, Slot};
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::v1::{self, RestoreState, RestoredKeys};

use super::{Backups, destination, fence, prefix, unfinished};
use crate::calls::unavailable;

impl Backups {
    #[inline(never)]
    pub fn begin_restore(
        &self,
        wanted: RestoreState,
        version_floor: Option<u64>,
    ) -> BoxFuture<'_, Result<RestoreState>> {
        Box::pin(async move {
            self.cluster.book.require(Feature::Restore).map_err(unavailable)?;
            let read = fence::check(&self.cluster, 0).await?;
            let has_data = destination::count(&self.store, &RestoredKeys::default(), 1).await? > 0;
            let state = starting_state(read.whole.clone(), wanted, has_data)?;
            store(&self.cluster, &read, Slot::Whole, &state).await?;
            self.await_fence(&state).await?;
            if let Some(version_floor) = version_floor {
                self.raise_versions(version_floor).await?;
            }
            Ok(state)
        })
    }

    #[inline(never)]
    pub fn advance_restore(&self, state: RestoreState, token: u64) -> BoxFuture<'_, Result<RestoreState>> {
        Box::pin(async move {
            let read = fence::check(&self.cluster, token).await?;
            let stored = read.whole.clone().filter(|stored| stored.backup_id == state.backup_id);
            let stored =
                stored.ok_or_else(|| ErrorKind::Precondition.error("the cluster is not restoring this backup"))?;
            let (pages, done) = (stored.pages.max(state.pages), stored.done || state.done);
            let state = RestoreState { pages, done, loaded: state.loaded, ..stored };
            store(&self.cluster, &read, Slot::Whole, &state).await.map(|()| state)
        })
    }

    #[inline(never)]
    pub fn set_restore_state(&self, request: v1::SetRestoreStateRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let state = request.state.ok_or_else(|| ErrorKind::Invalid.error("state is missing"))?;
            let slot = if request.of_prefix { Slot::Partial } else { Slot::Whole };
            let read = fence::check(&self.cluster, request.fencing_token).await?;
            store(&self.cluster, &read, slot, &state).await?;
            if request.fencing_token == 0 {
                self.await_fence(&state).await?;
            }
            Ok(())
        })
    }

    #[inline(never)]
    pub fn delete_keys(&self, request: v1::DeleteKeysRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let keys = RestoredKeys { prefix: request.prefix, ranges: request.ranges };
            destination::check(&keys)?;
            let slot = if keys == RestoredKeys::default() { Slot::Whole } else { Slot::Partial };
            if slot == Slot::Whole && !request.all {
                return Err(ErrorKind::Invalid.error("prefix is empty; set `all` to delete every key"));
            }
            if request.state.is_none() && !keys.prefix.is_empty() {
                return Box::pin(prefix::delete(&self.store, keys.prefix.as_bytes())).await;
            }
            let state = request.state.ok_or_else(|| ErrorKind::Invalid.error("state is missing"))?;
            // A shard without a leader stops the restore before it fences clients.
            self.shard_starts().await?;
            let read = fence::check(&self.cluster, 0).await?;
            if let Some(running) = read.whole.as_ref().filter(|whole| slot == Slot::Partial && !whole.done) {
                return Err(ErrorKind::Precondition.error(format!(
                    "the restore of backup {} is unfinished; finish it, or run `thermoctl restore` with --abandon",
                    running.backup_name
                )));
            }
            store(&self.cluster, &read, slot, &state).await?;
            Box::pin(self.drain_all_shards()).await?;
            destination::delete(&self.store, &keys).await
        })
    }

    pub fn learn_restores(&self, unfinished: &v1::UnfinishedRestores) -> Result<()> {
        unfinished.restores.iter().flat_map(|restore| &restore.keys).try_for_each(destination::check)?;
        self.cluster.book.learn_restores(Some(unfinished));
        Ok(())
    }
}

/// The state from which a restore runs, or why it must not.
fn starting_state(stored: Option<RestoreState>, wanted: RestoreState, has_records: bool) -> Result<RestoreState> {
    match stored.filter(|stored| !stored.done) {
        // Also without records: its first load may be on its way.
        Some(running) if running.backup_id != wanted.backup_id => Err(ErrorKind::Precondition.error(format!(
            "the restore of backup {} is unfinished; resume it, or run `thermoctl restore` with --replace or --abandon",
            running.backup_name
        ))),
        _ if !has_records => Ok(RestoreState { pages: 0, loaded: Vec::new(), done: false, ..wanted }),
        Some(running) => Ok(RestoreState { keys: wanted.keys, ..running }),
        None => Err(ErrorKind::Precondition.error("the cluster is not empty; restore into a new cluster, or run `thermoctl restore` with --replace, --prefix or --start")),
    }
}

/// Stores a state, and with it raises or lifts the fence of its keys.
async fn store(cluster: &Cluster, read: &RestoreRecords, slot: Slot, state: &RestoreState) -> Result<()> {
    if let Some(keys) = &state.keys {
        destination::check(keys)?;
        cluster.book.require(Feature::RestoreFence).map_err(unavailable)?;
    }
    let unfinished = unfinished::updated(&read.unfinished.restores, slot, state)?;
    let is_stored =
        Box::pin(cluster.write_restore_records(read, Some((slot, state)), unfinished)).await.map_err(unavailable)?;
    is_stored.then_some(()).ok_or_else(|| ErrorKind::Aborted.error("the state of the restore changed concurrently"))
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
