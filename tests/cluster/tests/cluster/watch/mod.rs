//! The change feed.

mod api;
mod history;
pub(crate) mod writers;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use thermocline_client::{Change, Record, Watch, WatchBatch};

/// Catches hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The batches up to the progress mark that covers this call.
pub(crate) async fn catch_up(watch: &mut Watch) -> Result<Vec<WatchBatch>> {
    let (now, mut batches) = (Instant::now(), Vec::<WatchBatch>::new());
    while batches.last().and_then(|batch| batch.complete_at) < Some(now) {
        batches.push(tokio::time::timeout_at((now + TIMEOUT).into(), watch.next_batch()).await??);
    }
    Ok(batches)
}

/// The records that a consumer holds after these batches.
pub(crate) fn mirror(batches: &[WatchBatch]) -> BTreeMap<Bytes, Record> {
    let mut records = BTreeMap::<Bytes, Record>::new();
    for batch in batches {
        if let Some(range) = &batch.snapshot {
            records.retain(|key, _| !range.contains(key));
        }
        for change in &batch.changes {
            match change {
                Change::Put { record, .. } => drop(records.insert(record.key.clone(), record.clone())),
                Change::Delete { key, .. } => drop(records.remove(key)),
                Change::DeleteRange { range, .. } => records.retain(|key, _| !range.contains(key)),
                other => panic!("{other:?}"),
            }
        }
    }
    records
}
