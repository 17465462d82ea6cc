//! Streams a range of a shard from one snapshot. Later splits, moves and leader changes do not affect the stream.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, KeyRange, RangeSnapshot, TieredRecord};
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::host::{Consistency, Resident};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{BackupsService, blocking, unavailable};

const MESSAGE_BYTES: usize = 2 << 20;

type Item = Result<v1::ExportShardResponse, Status>;

struct Export {
    snapshot: RangeSnapshot,
    from: Vec<u8>,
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
        let export = blocking(move || Export::begin(host.store(), range)).await?;
        reading.confirm().map_err(unavailable)?;
        // The confirmation does not cover a replica that has split off.
        if epoch() != before {
            return Err(Status::unavailable("the shard was split or merged while its snapshot was taken"));
        }
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            export.send(sender).await;
            drop(permit);
        }));
        Ok(ReceiverStream::new(receiver))
    }
}

impl Export {
    fn begin(engine: &Engine, range: KeyRange) -> Result<Self, EngineError> {
        let next_key = Bytes::copy_from_slice(range.end().unwrap_or(FIRST_OWN_KEY));
        Ok(Self {
            from: range.start().to_vec(),
            estimated_records: engine.range_size(&range)?.records,
            end: v1::ExportEnd { next_key, highest_version: 0, heat: engine.heat_digest(&range).into() },
            snapshot: engine.hold_snapshot()?.confine(range),
        })
    }

    async fn send(self, sender: mpsc::Sender<Item>) {
        let mut rest = Some(self);
        while let Some(export) = rest.take() {
            let Ok(slot) = sender.reserve().await else { return };
            match blocking(move || export.next_message()).await {
                Ok((message, export)) => {
                    rest = export;
                    slot.send(Ok(message));
                }
                Err(status) => slot.send(Err(status)),
            }
        }
    }

    /// A message, and the export if more follow.
    fn next_message(mut self) -> Result<(v1::ExportShardResponse, Option<Self>), EngineError> {
        let page = self.snapshot.page(&self.from, MESSAGE_BYTES)?;
        self.end.highest_version = self.end.highest_version.max(page.highest_version);
        let record =
            |TieredRecord { key, value, rank, reads, .. }| v1::TieredRecord { key, value, rank, reads: reads.into() };
        let message = v1::ExportShardResponse {
            records: page.records.into_iter().map(record).collect(),
            estimated_records: self.estimated_records,
            end: page.next.is_none().then(|| self.end.clone()),
        };
        Ok((message, page.next.map(|from| Self { from, ..self })))
    }
}
