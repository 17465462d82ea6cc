//! Deletes the hidden records in the way of a load: expired ones, and the elements of deleted collections.
//!
//! A load skips every stored key, so an expired record would win over the backup's. A restored head names its old generation again,
//! which would revive elements that were written after the backup. Each delete names a version, so it never hits a later write.

use std::sync::Arc;

use thermocline_engine::{Engine, KeyRange};
use thermocline_kv::{ErrorKind, Result, Store};
use thermocline_proto::v1;
use thermocline_shard::host::Resident;
use thermocline_structures::elements_end;

/// Expired heads go first, and then their elements. A further pass shows that nothing is left.
const MAX_PASSES: usize = 4;

/// Returns once the keys of `records` in the shard, and the elements under their heads, have no hidden records.
pub(super) async fn reclaim(
    store: &Store,
    resident: &Arc<Resident<Engine>>,
    shard: &KeyRange,
    records: &[v1::TieredRecord],
) -> Result<()> {
    let Some(keys) = span(records).and_then(|keys| keys.intersection(shard)) else { return Ok(()) };
    for _ in 0..MAX_PASSES {
        if Box::pin(pass(store, resident, &keys)).await? == 0 {
            return Ok(());
        }
    }
    Err(ErrorKind::Unavailable
        .error("records keep expiring or being deleted in the restored range; stop the cluster's clients"))
}

/// The keys of a load, with all elements of its collections.
fn span(records: &[v1::TieredRecord]) -> Option<KeyRange> {
    let heads = records.iter().filter(|record| record.r#type() == v1::RecordType::Collection);
    let after_last = [records.last()?.key.as_ref(), &[0]].concat();
    let end = heads.map(|head| elements_end(&head.key).to_vec()).fold(after_last, Ord::max);
    KeyRange::new(records.first()?.key.as_ref(), end)
}

/// Reclaims the records among `keys` that are hidden by the shard's clock, and returns how many it found.
async fn pass(store: &Store, resident: &Arc<Resident<Engine>>, keys: &KeyRange) -> Result<usize> {
    let (mut rest, mut found) = (Some(keys.clone()), 0);
    while let Some(part) = rest {
        let survey = store.ranges().survey(resident, keys, &part, 0).await?;
        if survey.is_incomplete {
            return Err(ErrorKind::Unavailable.error("a command is rewriting a collection in the restored range"));
        }
        let garbage = [survey.expired, survey.orphans, survey.trimmed].concat();
        found += garbage.len();
        // The shard may have changed, which is no reason to give up the restore.
        store.reclaim(garbage).await.map_err(|error| ErrorKind::Unavailable.error(error.message()))?;
        rest = survey.unread.map(|key| keys.from_key(&key));
    }
    Ok(found)
}
