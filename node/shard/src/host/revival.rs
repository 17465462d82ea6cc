//! Replicas that stopped by themselves are opened anew: a failure of storage ends one group, not the node, and what passes (a full
//! device, an export that could not be written) passes without a person. Each attempt waits longer than the one before,
//! until a full log device has room again.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use tokio::time::Instant;

use super::{Host, Residence, Resident, chain};
use crate::machine::ShardStore;
use crate::{Consensus, Replica, ReplicaId};

/// Between two looks.
const EVERY: Duration = Duration::from_secs(1);
/// Before the first attempt, doubled with each that fails ...
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// ... up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// A replica that has run for so long begins with the first pause again.
const SETTLED: Duration = Duration::from_secs(120);

/// Attempts at one replica.
struct Attempts {
    last: Instant,
    pause: Duration,
}

/// Looks after the replicas until the host is gone.
pub(super) async fn revive<S: ShardStore, C: Consensus<S>>(host: Weak<Host<S, C>>) {
    let mut attempts: BTreeMap<ReplicaId, Attempts> = BTreeMap::new();
    let mut was_full = false;
    loop {
        tokio::time::sleep(EVERY).await;
        let Some(host) = host.upgrade() else { return };
        attempts.retain(|_, known| known.last.elapsed() < SETTLED + known.pause);
        let stopped = host.stopped();
        let is_full = !stopped.is_empty() && !host.place.logs.has_room();
        if was_full && !is_full {
            attempts.values_mut().for_each(|known| known.pause = FIRST_PAUSE);
        }
        was_full = is_full;
        for (replica, residence) in stopped {
            let now = Instant::now();
            let known = attempts.entry(replica).or_insert(Attempts { last: now, pause: FIRST_PAUSE });
            if known.last.elapsed() < known.pause {
                continue;
            }
            (known.last, known.pause) = (now, (known.pause * 2).min(LONGEST_PAUSE));
            if residence.leaving {
                if let Err(error) = host.remove(replica).await {
                    tracing::warn!(
                        replica = replica.0,
                        error = chain(&error),
                        "cannot delete a replica that is marked for removal"
                    );
                }
            } else {
                host.open_anew(replica, residence).await;
            }
        }
    }
}

impl<S: ShardStore, C: Consensus<S>> Host<S, C> {
    /// Replicas that are on this node and do not run.
    fn stopped(&self) -> Vec<(ReplicaId, Residence)> {
        let residents = self.residents.read();
        let failed = residents.failed.iter().map(|(replica, (residence, _))| (*replica, *residence));
        let ended = residents.by_id.values().filter(|resident| resident.replica().group().failed).map(|resident| {
            let residence = Residence::of(resident.shard(), resident.replica().role());
            (resident.replica().id(), residence)
        });
        failed.chain(ended).collect()
    }

    /// Stops a replica and starts it again, so that it replays its log from the last entry that is in the store.
    #[doc(hidden)]
    pub async fn reopen(&self, resident: &Resident<S, C::Replica>) {
        self.open_anew(resident.replica().id(), Residence::of(resident.shard(), resident.replica().role())).await;
    }

    async fn open_anew(&self, replica: ReplicaId, residence: Residence) {
        let _alone = self.changing.lock().await;
        let running = {
            let mut residents = self.residents.write();
            let known = residents.failed.contains_key(&replica) || residents.by_id.contains_key(&replica);
            if !known {
                // Removed meanwhile.
                return;
            }
            residents.by_id.remove(&replica)
        };
        if let Some(resident) = running {
            tracing::warn!(replica = replica.0, shard = residence.shard.0, "a replica has stopped; reopening it");
            // What is read by the new one is counted anew.
            resident.replica().replaced().begin();
            resident.replica().stop().await;
        }
        self.start(replica, residence).await;
        self.index();
    }
}
