//! Proposes restored records to their shard.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use thermocline_cluster::{Cluster, Feature, Lines};
use thermocline_engine::Engine;
use thermocline_kv::deadlines::{RESET_ADVICE, ahead};
use thermocline_kv::{ErrorKind, Result, throttle};
use thermocline_proto::v1::backups_client::BackupsClient;
use thermocline_proto::v1::{self, RecordType};
use thermocline_shard::ShardDescriptor;
use thermocline_shard::host::Resident;
use thermocline_shard::machine::{Answer, Applied};
use thermocline_shard::operation::is_expired;
use thermocline_structures::field_expiry::Deadlines;

use super::{Backups, fence, leftovers, user_key};
use crate::calls::unavailable;

/// Leaves a shard half of all versions.
const MAX_VERSION_FLOOR: u64 = u64::MAX / 2;

impl Backups {
    /// The sizes of the keys and values must have been checked.
    pub async fn load(&self, request: v1::LoadRecordsRequest, may_forward: bool) -> Result<v1::LoadRecordsResponse> {
        let (first_key, _permit) = (check(&request)?, self.admit()?);
        if let Some((resident, descriptor)) = self.led(&first_key) {
            let _loading = self.loads.read().await;
            let term = resident.replica().group().term;
            fence::check(&self.cluster, request.fencing_token).await?;
            leftovers::reclaim(&self.store, &resident, &descriptor.range, &request.records).await?;
            return propose(&self.cluster, &resident, &descriptor, term, request).await;
        }
        let request = &request;
        let send = |mut client: BackupsClient<_>| async move { client.load_records(request.clone()).await };
        self.forward(may_forward, &first_key, Lines::backups, send).await
    }

    /// Raises the versions of every shard. The loads do that only for the shards that get records.
    ///
    /// Repeats for a shard that splits off meanwhile. Those that split or merge later inherit the floor.
    pub(super) async fn raise_versions(&self, version_floor: u64) -> Result<()> {
        let mut raised = BTreeSet::new();
        loop {
            let mut starts = self.shard_starts().await?;
            starts.retain(|start| raised.insert(start.clone()));
            if starts.is_empty() {
                return Ok(());
            }
            for start in starts {
                self.raise_shard(start, version_floor).await?;
            }
        }
    }

    async fn raise_shard(&self, start: Bytes, version_floor: u64) -> Result<()> {
        // A load needs a record to find its shard. Leaders of every release drop an expired one, and apply the floor.
        let key = start.max(Bytes::from_static(&[0]));
        let request = v1::LoadRecordsRequest {
            header: self.forwarded_header(),
            records: vec![v1::TieredRecord { key, expires_at_ms: 1, ..v1::TieredRecord::default() }],
            version_floor,
            heat: Bytes::new(),
            fencing_token: 0,
        };
        Box::pin(self.load(request, true)).await.map(drop)
    }
}

/// Refuses a request that a replica could not apply. Returns its first key.
fn check(request: &v1::LoadRecordsRequest) -> Result<Bytes> {
    for record in &request.records {
        user_key(&record.key)?;
        if matches!(RecordType::try_from(record.r#type), Ok(RecordType::Archived) | Err(_)) {
            return Err(ErrorKind::Invalid.error("records.type must be PLAIN, COLLECTION or ELEMENT"));
        }
    }
    if request.version_floor > MAX_VERSION_FLOOR {
        return Err(ErrorKind::Invalid.error("version_floor must be under 2^63"));
    }
    let first = request.records.first().filter(|_| request.records.is_sorted_by(|left, right| left.key < right.key));
    Ok(first
        .ok_or_else(|| ErrorKind::Invalid.error("records must not be empty, and their keys must ascend"))?
        .key
        .clone())
}

fn field_deadlines(record: &v1::TieredRecord) -> Option<Deadlines> {
    Deadlines::of_head(&record.value).filter(|_| record.r#type() == RecordType::Collection)
}

/// Loads the leading records that belong to the shard, except those that have expired. `term` is from before the caller's checks.
async fn propose(
    cluster: &Cluster,
    resident: &Resident<Engine>,
    descriptor: &ShardDescriptor,
    term: u64,
    mut request: v1::LoadRecordsRequest,
) -> Result<v1::LoadRecordsResponse> {
    // A new cluster enables the feature within seconds, so the caller is to retry.
    cluster.book.require(Feature::Restore).map_err(unavailable)?;
    if request.records.iter().any(|record| record.expires_at_ms != 0 || record.r#type() != RecordType::Plain) {
        cluster.book.require(Feature::Operations).map_err(unavailable)?;
    }
    if request.records.iter().any(|record| field_deadlines(record).is_some()) {
        cluster.book.require(Feature::RedisProgramsV3).map_err(unavailable)?;
    }
    throttle::wait(cluster.host.store(), Duration::ZERO, None).await?;
    request.records.retain(|record| descriptor.range.contains(&record.key));
    let records = request.records.len() as u64;
    let (clock_ms, time) = (resident.ledger().clock_ms(), cluster.clock.time());
    let now_ms = clock_ms.max(time.earliest_ms);
    let early = time.past_ms + 1..=now_ms;
    let expires_early = |record: &v1::TieredRecord| {
        early.contains(&record.expires_at_ms) || field_deadlines(record).is_some_and(|all| all.overlaps(&early))
    };
    if time.is_before(now_ms) && request.records.iter().any(expires_early) {
        let problem = ahead(time, now_ms);
        return Err(
            ErrorKind::Precondition.error(format!("{problem}, so restored records would expire; {RESET_ADVICE}"))
        );
    }
    request.records.retain(|record| !is_expired(record.expires_at_ms, now_ms));
    if resident.replica().group().term != term {
        return Err(ErrorKind::Unavailable.error("the shard's leader changed during the load"));
    }
    match resident.load(descriptor.epoch, request).await.map_err(unavailable)? {
        Applied::Writes(answers) if matches!(answers[..], [Answer::Written { .. }]) => {
            Ok(v1::LoadRecordsResponse { records })
        }
        refused => Err(ErrorKind::Unavailable
            .error(format!("{} changed or had locked keys during the load: {refused:?}", descriptor.shard))),
    }
}
