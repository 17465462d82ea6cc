//! Streams a range of a shard from one snapshot. Later splits, moves and leader changes do not affect the stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, RangeSnapshot, RecordType, TieredRecord};
use thermocline_kv::Store;
use thermocline_kv::visibility::STUBS_PER_FETCH;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::feed::{Span, Tail};
use thermocline_shard::host::{Consistency, Resident};
use thermocline_shard::operation::{api_type, is_expired};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{BackupsService, blocking, unavailable};
use crate::cluster::Cluster;

const MESSAGE_BYTES: usize = 2 << 20;
const FAILOVER: Duration = Duration::from_secs(5);

type Item = Result<v1::ExportShardResponse, Status>;

struct Export {
    snapshot: RangeSnapshot,
    position: u64,
    from: Vec<u8>,
    /// Records that had expired by this time are left out.
    now_ms: u64,
    estimated_records: u64,
    end: v1::ExportEnd,
}

impl BackupsService {
    pub(super) async fn export(
        &self,
        resident: &Arc<Resident<Engine>>,
        range: KeyRange,
    ) -> Result<ReceiverStream<Item>, Status> {
        let (permit, epoch) = (self.admit()?, || resident.descriptor().map(|descriptor| descriptor.epoch));
        let (before, host) = (epoch(), Arc::clone(&self.cluster.host));
        let reading = resident.begin_read(&range, Consistency::Leader).await.map_err(unavailable)?;
        let now_ms = reading.clock_ms().max(host.now_millis());
        let changed = || Status::unavailable("the shard has changed or its replica is stalled");
        let tail = self.cluster.journal.tail(resident.replica().id()).ok_or_else(changed)?;
        let export = match blocking(move || Export::begin(host.store(), &tail, range, now_ms)).await {
            Ok(export) => export.ok_or_else(changed)?,
            Err(status) => return Err(after_failover(&self.cluster, resident, status).await),
        };
        reading.confirm().map_err(unavailable)?;
        // The confirmation does not cover a replica that has split off.
        if epoch() != before {
            return Err(Status::unavailable("the shard was split or merged while its snapshot was taken"));
        }
        let (sender, receiver) = mpsc::channel(1);
        let (store, cluster, resident) = (Arc::clone(&self.store), Arc::clone(&self.cluster), Arc::clone(resident));
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            if let Err(status) = export.send(&store, &sender).await {
                // This fails only if the caller is gone.
                let _ = sender.send(Err(after_failover(&cluster, &resident, status).await)).await;
            }
            drop(permit);
        }));
        Ok(ReceiverStream::new(receiver))
    }
}

/// Has the caller export a shard again if an intact replica can take over. It does so at once, so this waits for the new leader,
/// or for the patch of this one.
async fn after_failover(cluster: &Cluster, resident: &Resident<Engine>, status: Status) -> Status {
    if !cluster.fails_over(resident, &status.clone().into()) {
        return status;
    }
    let deadline = Instant::now() + FAILOVER;
    let replica = resident.replica();
    while replica.leads() && cluster.host.fitness().is_damaged(replica.id()) && Instant::now() < deadline {
        tokio::time::sleep(FAILOVER / 100).await;
    }
    Status::unavailable(status.message())
}

impl Export {
    /// `None` if the replica has no position for the range at the moment.
    fn begin(engine: &Engine, tail: &Tail, range: KeyRange, now_ms: u64) -> Result<Option<Self>, EngineError> {
        let taken = Span::of(&range).and_then(|span| tail.snapshot(&span, || engine.hold_snapshot()));
        let Some((position, snapshot)) = taken else { return Ok(None) };
        let next_key = Bytes::copy_from_slice(range.end().unwrap_or(FIRST_OWN_KEY));
        Ok(Some(Self {
            position,
            from: range.start().to_vec(),
            now_ms,
            estimated_records: engine.range_size(&range)?.records,
            end: v1::ExportEnd { next_key, highest_version: 0, heat: engine.heat_digest(&range).into() },
            snapshot: snapshot?.confine(range),
        }))
    }

    async fn send(self, store: &Store, sender: &mpsc::Sender<Item>) -> Result<(), Status> {
        let (estimated_records, mut end) = (self.estimated_records, self.end.clone());
        let (position, shard_end) = (self.position, end.next_key.clone());
        let send = async |records, end| {
            let message =
                v1::ExportShardResponse { records, estimated_records, end, position, shard_end: shard_end.clone() };
            sender.send(Ok(message)).await.map_err(|_| Status::cancelled("the caller has closed the export"))
        };
        let (snapshot, mut next) = (Arc::new(self.snapshot), Some(self.from));
        while let Some(from) = next {
            let snapshot = Arc::clone(&snapshot);
            let mut page = blocking(move || snapshot.page(&from, MESSAGE_BYTES)).await?;
            (next, end.highest_version) = (page.next, end.highest_version.max(page.highest_version));
            page.records.retain(|record| !is_expired(record.attributes.expires_at_ms, self.now_ms));
            let mut records = VecDeque::from(page.records);
            // An empty page is sent too, so that the caller sees progress.
            send(next_message(store, &mut records).await?, None).await?;
            while !records.is_empty() {
                send(next_message(store, &mut records).await?, None).await?;
            }
        }
        send(Vec::new(), Some(end)).await
    }
}

/// Takes the records of one message, with the values of stubs from the archive.
async fn next_message(store: &Store, records: &mut VecDeque<TieredRecord>) -> Result<Vec<v1::TieredRecord>, Status> {
    let (mut message, mut bytes) = (Vec::new(), 0);
    while bytes < MESSAGE_BYTES {
        if records.front().is_some_and(is_stub) {
            fill_next_stubs(store, records).await?;
        }
        let Some(TieredRecord { key, value, rank, reads, attributes, .. }) = records.pop_front() else { break };
        bytes += key.len() + value.len();
        let (expires_at_ms, r#type) = (attributes.expires_at_ms, api_type(attributes.record_type).into());
        message.push(v1::TieredRecord { key, value, rank, reads: reads.into(), expires_at_ms, r#type });
    }
    Ok(message)
}

/// Turns the first stubs into plain records, which a restore puts into the slowest tier.
async fn fill_next_stubs(store: &Store, records: &mut VecDeque<TieredRecord>) -> Result<(), Status> {
    let stubs: Vec<_> = records.iter_mut().filter(|record| is_stub(record)).take(STUBS_PER_FETCH).collect();
    let wanted: Vec<_> = stubs
        .iter()
        .map(|stub| v1::Record { key: stub.key.clone(), value: Bytes::new(), version: stub.version })
        .collect();
    let fetched = store.archived().fetch_some(wanted, false).await?;
    for (stub, fetched) in stubs.into_iter().zip(fetched) {
        (stub.value, stub.rank, stub.reads) = (fetched.value, u32::MAX, 0);
        stub.attributes.record_type = RecordType::Plain;
    }
    Ok(())
}

fn is_stub(record: &TieredRecord) -> bool {
    record.attributes.record_type == RecordType::Archived
}
