//! Deletes the hidden records in the way of a load: expired ones, and the elements of deleted collections.
//!
//! A load skips every stored key, so an expired record would win over the backup's. A restored head names its old generation again,
//! which would revive elements that were written after the backup. Each delete names a version, so it never hits a later write.

use std::sync::Arc;

use thermocline_engine::{Engine, EngineError, KeyRange};
use thermocline_kv::Store;
use thermocline_proto::v1;
use thermocline_shard::host::{Consistency, Resident};
use thermocline_structures::elements_end;
use tonic::Status;

use super::{blocking, unavailable};
use crate::cluster::Cluster;
use crate::expiry::survey::{Survey, still_orphans};

/// Expired heads go first, and then their elements. A further pass shows that nothing is left.
const MAX_PASSES: usize = 4;

/// Returns once the keys of `records` in the shard, and the elements under their heads, have no hidden records.
pub(super) async fn reclaim(
    cluster: &Cluster,
    store: &Store,
    resident: &Arc<Resident<Engine>>,
    shard: &KeyRange,
    records: &[v1::TieredRecord],
) -> Result<(), Status> {
    let Some(keys) = span(records).and_then(|keys| keys.intersection(shard)) else { return Ok(()) };
    let search = Search { engine: cluster.host.store(), resident, shard };
    for _ in 0..MAX_PASSES {
        if Box::pin(search.pass(store, &keys)).await? == 0 {
            return Ok(());
        }
    }
    Err(Status::unavailable("records keep expiring or being deleted in the restored range; stop the cluster's clients"))
}

/// The keys of a load, with all elements of its collections.
fn span(records: &[v1::TieredRecord]) -> Option<KeyRange> {
    let heads = records.iter().filter(|record| record.r#type() == v1::RecordType::Collection);
    let after_last = [records.last()?.key.as_ref(), &[0]].concat();
    let end = heads.map(|head| elements_end(&head.key).to_vec()).fold(after_last, Ord::max);
    KeyRange::new(records.first()?.key.as_ref(), end)
}

struct Search<'a> {
    engine: &'a Arc<Engine>,
    resident: &'a Arc<Resident<Engine>>,
    shard: &'a KeyRange,
}

impl Search<'_> {
    /// Reclaims the hidden records among `keys`, and returns how many it found.
    async fn pass(&self, store: &Store, keys: &KeyRange) -> Result<usize, Status> {
        let (mut rest, mut found) = (Some(keys.clone()), 0);
        while let Some(range) = rest {
            let (shard, part) = (self.shard.clone(), range.clone());
            let survey = self.read(keys, move |engine, clock_ms| Survey::take(engine, &shard, &part, clock_ms)).await?;
            let Survey { expired: mut garbage, orphans, unread, .. } = survey;
            if !orphans.is_empty() {
                // The snapshot may have had half of another load, with elements but not their head.
                garbage.extend(self.read(keys, move |engine, _| still_orphans(engine, orphans)).await?);
            }
            found += garbage.len();
            // The shard may have changed, which is no reason to give up the restore.
            store.reclaim(garbage).await.map_err(|status| Status::unavailable(status.message()))?;
            rest = unread.map(|key| keys.from_key(&key));
        }
        Ok(found)
    }

    /// A linearizable read at the shard's clock. It waits for the transactions that have locked some of `keys`.
    async fn read<T: Send + 'static>(
        &self,
        keys: &KeyRange,
        work: impl FnOnce(&Engine, u64) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, Status> {
        let reading = self.resident.begin_read(keys, Consistency::Leader).await.map_err(unavailable)?;
        let (engine, clock_ms) = (Arc::clone(self.engine), reading.clock_ms());
        let found = blocking(move || work(&engine, clock_ms)).await?;
        reading.confirm().map_err(unavailable)?;
        // A part that has split off may have left this node during the read.
        if !self.resident.descriptor().is_some_and(|now| now.range.covers(self.shard)) {
            return Err(Status::unavailable("the shard was split during the load"));
        }
        Ok(found)
    }
}
