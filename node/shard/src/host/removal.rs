//! Removing a replica from a node: it stops, its data goes where no other replica here has the keys, and its number is never
//! used again, unless it never stored anything. A marker is written first, so a restart resumes the removal.

use std::collections::BTreeMap;

use thermocline_engine::log::StateKey;
use thermocline_engine::{EngineError, KeyRange};
use tokio::sync::{MutexGuard, oneshot};

use super::{Host, HostError, chain};
use crate::fitness::Cause;
use crate::machine::{
    APPLIED, DESCRIPTOR, ExportedData, FIRST_KEY, INSTALLING, JOBS, MEMBERSHIP, REMOVED, RESIDENT, Residence, SESSION,
    ShardStore, decode_descriptor, decode_residence, encode_residence, key, replica_of,
};
use crate::{Consensus, Replica, ReplicaId, Role};

/// Numbers of removed replicas that are remembered one by one, at most; those below the smallest are all taken as used.
const REMEMBERED: usize = 4096;

impl<S: ShardStore, C: Consensus<S>> Host<S, C> {
    /// Removes a replica. Nothing where there is none.
    ///
    /// # Errors
    /// When its data cannot be wiped or the node's records not be written; to be asked again.
    pub async fn remove(&self, replica: ReplicaId) -> Result<(), HostError> {
        // The marker's sync would block a runtime thread while a device hangs. The sweep finds the replica later.
        if let Some(reason) = self.fitness.reason(Cause::DiskFailed) {
            return Err(HostError::Store(EngineError::StorageFailed { reason }));
        }
        let _removing = self.removing.lock().await;
        let alone = self.changing.lock().await;
        let known = self.place.store.records(&key(RESIDENT, replica))?.into_iter().next();
        let Some((_, value)) = known else { return Ok(()) };
        let residence = decode_residence(replica, value)?;
        let leaving = encode_residence(Residence { leaving: true, ..residence });
        self.record(vec![(key(RESIDENT, replica), Some(leaving))])?;
        let running = {
            let mut residents = self.residents.write();
            residents.leaving = Some(replica);
            residents.failed.remove(&replica);
            residents.by_id.remove(&replica)
        };
        self.index();
        if let Some(resident) = running {
            // Before anything is wiped: a read under way does not take what is gone for what never was.
            resident.replica().replaced().begin();
            resident.replica().stop().await;
        }
        // The new shard of a split, and a replica that repairs another shard, must be able to start during the wipe.
        drop(alone);
        let wiped = if residence.absorbed { Ok(()) } else { self.wipe(replica, residence.role).await };
        let _alone = self.changing.lock().await;
        self.residents.write().leaving = None;
        let removed = match wiped {
            Ok(()) => self.forget(replica).await,
            failed => failed,
        };
        if let Err(error) = removed {
            // Tried again like one that does not start.
            let left = Residence { leaving: true, ..residence };
            self.residents.write().failed.insert(replica, (left, chain(&error)));
            return Err(error);
        }
        tracing::info!(replica = replica.0, shard = residence.shard.0, "removed a replica");
        Ok(())
    }

    /// Locks `changing`, after the running removal has ended if the new replica may share its id or its keys.
    pub(super) async fn lock_for_creation(
        &self,
        replica: ReplicaId,
        range: Option<&KeyRange>,
    ) -> Result<MutexGuard<'_, ()>, HostError> {
        let alone = self.changing.lock().await;
        if self.resident(replica).is_some() || !self.conflicts_with_removal(replica, range)? {
            return Ok(alone);
        }
        drop(alone);
        let _removing = self.removing.lock().await;
        Ok(self.changing.lock().await)
    }

    fn conflicts_with_removal(&self, replica: ReplicaId, range: Option<&KeyRange>) -> Result<bool, HostError> {
        let Some(leaving) = self.residents.read().leaving else { return Ok(false) };
        let overlaps = |stored: KeyRange| range.is_none_or(|range| range.overlaps(&stored));
        Ok(leaving == replica || self.stored_range(leaving)?.is_some_and(overlaps))
    }

    /// Drops a replica that has neither entries nor state. Its vote stays in the log store, so creating it again is like a restart.
    pub(super) async fn discard_if_empty(&self, replica: ReplicaId) -> Result<(), HostError> {
        let _alone = self.changing.lock().await;
        let (true, Some(resident)) = (self.is_empty(replica)?, self.resident(replica)) else { return Ok(()) };
        // From here on it counts as failed, so it is reopened if something arrived meanwhile.
        resident.replica().stop().await;
        if self.is_empty(replica)? {
            self.delete_files(replica);
            self.forget_records(replica)?;
            self.residents.write().by_id.remove(&replica);
            tracing::info!(
                replica = replica.0,
                shard = resident.shard().0,
                "removed an empty replica without a leader"
            );
        }
        Ok(())
    }

    fn is_empty(&self, replica: ReplicaId) -> Result<bool, HostError> {
        let (logs, lacks) =
            (&self.place.logs, |kind| self.place.store.records(&key(kind, replica)).map(|found| found.is_empty()));
        Ok(logs.last_index(replica).is_none()
            && logs.purged(replica).is_none()
            && lacks(APPLIED)?
            && lacks(INSTALLING)?)
    }

    fn delete_files(&self, replica: ReplicaId) {
        for folder in [self.place.staging.clone(), self.arriving()].into_iter().chain(self.place.store.arriving()) {
            let folder = folder.join(replica.0.to_string());
            if let Err(error) = std::fs::remove_dir_all(&folder)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                tracing::warn!(folder = %folder.display(), %error, "cannot delete the files of a removed replica");
            }
        }
    }

    /// Deletes a replica's files, log and records, and retires its id.
    async fn forget(&self, replica: ReplicaId) -> Result<(), HostError> {
        self.delete_files(replica);
        // One that nobody ever spoke to has no vote or entry that the same number could go back on.
        let is_blank = self.place.logs.read_state(replica, StateKey::Vote).is_none()
            && self.place.store.records(&key(APPLIED, replica))?.is_empty();
        if !is_blank {
            self.record(vec![(key(REMOVED, replica), Some(bytes::Bytes::new()))])?;
        }
        self.forget_log(replica).await?;
        self.forget_records(replica)
    }

    pub(super) fn was_removed(&self, replica: ReplicaId) -> Result<bool, HostError> {
        let removed = self.place.store.records(&[REMOVED])?;
        let numbers: Vec<u64> =
            removed.iter().filter_map(|(key, _)| replica_of(key)).map(|removed| removed.0).collect();
        let below_all = numbers.len() >= REMEMBERED && numbers.first().is_some_and(|first| replica.0 < *first);
        Ok(below_all || numbers.contains(&replica.0))
    }

    /// Wipes the keys that were this replica's and are no other's here: one that missed a split still had those of the shard
    /// that split off, which may be here by another way.
    async fn wipe(&self, replica: ReplicaId, role: Role) -> Result<(), HostError> {
        if role != Role::Data {
            return Ok(());
        }
        let Some(range) = self.stored_range(replica)? else { return Ok(()) };
        // As they are stored: a node that is being opened has not started them all. Of one moment, and before the residences: of a
        // shard that splits meanwhile either the whole is among them, or both parts are.
        let descriptors = self.place.store.records(&[DESCRIPTOR])?;
        let residences: BTreeMap<ReplicaId, Residence> = self.residences()?.into_iter().collect();
        let stays = |other: &ReplicaId| {
            let residence =
                residences.get(other).filter(|residence| residence.role == Role::Data && !residence.leaving);
            *other != replica && residence.is_some()
        };
        let mut kept: Vec<KeyRange> = Vec::new();
        for (key, value) in descriptors {
            if let Some(other) = replica_of(&key).filter(stays) {
                kept.push(decode_descriptor(other, value)?.range);
            }
        }
        for part in without(range, kept) {
            let store = std::sync::Arc::clone(&self.place.store);
            let wipe = move || store.install(&part, &ExportedData::Nothing, &[]);
            if S::WAITS {
                tokio::task::spawn_blocking(wipe).await.map_err(|error| log_error(replica, error.into()))??;
            } else {
                wipe()?;
            }
        }
        Ok(())
    }

    async fn forget_log(&self, replica: ReplicaId) -> Result<(), HostError> {
        let (sender, receiver) = oneshot::channel();
        self.place.logs.remove(replica, Box::new(move |outcome| drop(sender.send(outcome))));
        let closed = |_| Err(std::io::Error::other("the Raft log store closed before the request completed"));
        receiver.await.unwrap_or_else(closed).map_err(|error| log_error(replica, error))
    }

    fn forget_records(&self, replica: ReplicaId) -> Result<(), HostError> {
        let kinds = [APPLIED, MEMBERSHIP, DESCRIPTOR, SESSION, INSTALLING, JOBS, RESIDENT, FIRST_KEY];
        let mut changes = Vec::new();
        for kind in kinds {
            let found = self.place.store.records(&key(kind, replica))?;
            changes.extend(found.into_iter().map(|(key, _)| (key, None)));
        }
        let removed = self.place.store.records(&[REMOVED])?;
        let surplus = removed.len().saturating_sub(REMEMBERED);
        changes.extend(removed.into_iter().take(surplus).map(|(key, _)| (key, None)));
        self.record(changes)
    }
}

fn log_error(replica: ReplicaId, source: std::io::Error) -> HostError {
    HostError::Log { replica, source }
}

/// The parts of a range that are in none of the others.
fn without(range: KeyRange, mut others: Vec<KeyRange>) -> Vec<KeyRange> {
    others.retain(|other| other.overlaps(&range));
    others.sort_by(|left, right| left.start().cmp(right.start()));
    let (mut parts, mut from) = (Vec::new(), range.start().to_vec());
    for other in &others {
        if from.as_slice() < other.start() {
            parts.extend(KeyRange::new(from.clone(), other.start()));
        }
        match other.end() {
            None => return parts,
            Some(end) if end > from.as_slice() => from = end.to_vec(),
            Some(_) => {}
        }
    }
    if range.end().is_none_or(|end| from.as_slice() < end) {
        parts.extend(KeyRange::new(from, range.end().unwrap_or_default()));
    }
    parts
}

#[cfg(test)]
#[path = "removal_test.rs"]
mod tests;
