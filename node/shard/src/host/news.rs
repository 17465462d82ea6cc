//! What the replicas' logs say of where shards are: those that split off are started, those that a neighbour absorbed go.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::sync::mpsc;

use super::{Host, HostError, Resident, chain};
use crate::machine::ShardStore;
use crate::raft::News;
use crate::{Consensus, Replica, Role, ShardDescriptor};

/// Follows what the replicas' logs say, as long as there is somebody to tell.
pub(super) async fn hear<S: ShardStore, C: Consensus<S>>(
    host: Weak<Host<S, C>>,
    heard: Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<News>>>,
) {
    let mut heard = heard.lock().await;
    while let Some(news) = heard.recv().await {
        let Some(host) = host.upgrade() else { return };
        if news.split
            && let Err(error) = host.start_new().await
        {
            tracing::error!(
                replica = news.replica.0,
                error = chain(&error),
                "cannot start the new shard after a split"
            );
        }
        host.index();
        if news.absorbed {
            // Not here: to stop a replica takes a moment, and others have news too.
            tokio::spawn(async move {
                if let Err(error) = host.remove_absorbed().await {
                    tracing::warn!(
                        replica = news.replica.0,
                        error = chain(&error),
                        "cannot remove the replica of a merged shard"
                    );
                }
            });
        }
    }
}

/// Without those whose keys a neighbour has absorbed on this node and that are still about to go: of two that claim a key the
/// one with the newer epoch has it.
fn without_absorbed<S: ShardStore, R: Replica>(
    by_start: BTreeMap<Bytes, Arc<Resident<S, R>>>,
) -> BTreeMap<Bytes, Arc<Resident<S, R>>> {
    let mut kept: BTreeMap<Bytes, Arc<Resident<S, R>>> = BTreeMap::new();
    let mut last: Option<ShardDescriptor> = None;
    for (start, resident) in by_start {
        let Some(descriptor) = resident.descriptor() else { continue };
        let claims = |last: &ShardDescriptor| last.range.contains(&start) && last.epoch > descriptor.epoch;
        if !last.as_ref().is_some_and(claims) {
            last = Some(descriptor);
            kept.insert(start, resident);
        }
    }
    kept
}

impl<S: ShardStore, C: Consensus<S>> Host<S, C> {
    /// Finds replicas by where their shards are now.
    pub(super) fn index(&self) {
        // Exclusive, so that an older table never replaces a newer one.
        let residents = self.residents.upgradable_read();
        let by_start = |role: Role| {
            let of_role = residents.by_id.values().filter(move |resident| resident.replica().role() == role);
            of_role.filter_map(|resident| {
                let start = Bytes::copy_from_slice(resident.view().descriptor.as_ref()?.range.start());
                Some((start, Arc::clone(resident)))
            })
        };
        // The later of two with the same key stays.
        let by_start: BTreeMap<_, _> = by_start(Role::Witness).chain(by_start(Role::Data)).collect();
        self.by_start.store(Arc::new(without_absorbed(by_start).into_iter().collect()));
    }

    /// Removes the replicas that the log of their neighbour has leave.
    async fn remove_absorbed(&self) -> Result<(), HostError> {
        for (replica, residence) in self.residences()? {
            let is_to_go = residence.absorbed || (residence.leaving && self.resident(replica).is_some());
            if is_to_go && let Err(error) = self.remove(replica).await {
                tracing::warn!(
                    replica = replica.0,
                    error = chain(&error),
                    "cannot delete a replica that is marked for removal"
                );
            }
        }
        Ok(())
    }

    /// Starts what has split off on this node.
    async fn start_new(&self) -> Result<(), HostError> {
        let _alone = self.changing.lock().await;
        // Its log is synced from the first entry on: what it begins with must not be lost by a power loss that leaves the log.
        self.place.store.sync()?;
        for (replica, residence) in self.residences()? {
            let known = {
                let residents = self.residents.read();
                residents.by_id.contains_key(&replica)
                    || residents.failed.contains_key(&replica)
                    || residents.leaving == Some(replica)
            };
            if !known && !residence.leaving {
                self.start(replica, residence).await;
            }
        }
        Ok(())
    }
}
