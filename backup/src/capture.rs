//! Reads key ranges of a live cluster at one cut: a snapshot of each shard, and the changes from there to the cut.
//!
//! Several lanes export at once, each from another leader. Within a range, each export starts where the last one ended, so splits and
//! merges leave no key out. A key stays in its lane, which orders its snapshots.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use futures::channel::mpsc::{self, Sender};
use futures::future::{try_join, try_join_all};
use futures::{FutureExt, SinkExt};
use parking_lot::Mutex;
use thermocline_proto::v1::{self, TieredRecord};
use tonic::Status;

use crate::catch_up::{CatchUp, Origin};
use crate::cluster::{Client, Cluster, header, in_time};
use crate::error::{Error, Result, chain};
use crate::leaders::{self, Queues};
use crate::manifest::PageRef;
use crate::previous::Previous;
use crate::progress::{Failure, percent};
use crate::ranges::RangeSet;
use crate::sorter::Sorted;

/// How often the export of one shard may break off and start again from a new snapshot.
const MAX_RESTARTS: u32 = 10;
/// How often the ranges whose changes were lost are exported again.
const MAX_REPEATS: u32 = 5;
const QUEUED_ORIGINS: usize = 64;

/// A part of a sequence of snapshots.
pub(crate) enum Piece<Data = Vec<TieredRecord>, End = v1::ExportEnd> {
    /// A snapshot begins at the start of this range. All earlier data in the range is void.
    Begin(Range<Bytes>),
    Data(Data),
    /// In place of all data: the previous backup's pages, and the size of their keys and values.
    Reused(Vec<PageRef>, u64),
    End(End),
}

/// Sends the snapshots to `lanes`, and returns the cut with the changes that lead to it. `None` if a node has no cuts.
pub(crate) async fn capture(
    cluster: &Cluster,
    description: &v1::ClusterDescription,
    consumer: String,
    ranges: Vec<Range<Bytes>>,
    previous: Option<&Previous>,
    lanes: Vec<Sender<Piece>>,
) -> Result<Option<(v1::Cut, Sorted)>> {
    let is_parallel = lanes.len() > 1 && description.shards > 1;
    let leaders = if is_parallel { leaders::read(cluster, description).await? } else { BTreeMap::new() };
    let shared = Mutex::new(Shared { idle: leaders::divide(ranges, &leaders), hundredths: 0 });
    let mut exporters = Vec::new();
    for pieces in lanes {
        let exported = RangeSet::default();
        exporters.push(Exporter { cluster, description, previous, shared: &shared, pieces, exported, hundredths: 0 });
    }
    let mut catch_up = CatchUp::start(cluster, description, consumer).await;
    let cut = Box::pin(reach_cut(exporters, &mut catch_up)).await;
    let changes = catch_up.finish().await;
    Ok(cut?.map(|cut| (cut, changes)))
}

async fn reach_cut(mut exporters: Vec<Exporter<'_>>, catch_up: &mut CatchUp<'_>) -> Result<Option<v1::Cut>> {
    for _ in 0..=MAX_REPEATS {
        let ((sender, origins), mut lanes) = (mpsc::channel(QUEUED_ORIGINS), Vec::new());
        for exporter in &mut exporters {
            let lost: Vec<_> = exporter.exported.iter().filter(|range| catch_up.gaps.overlaps(range)).collect();
            lanes.push(exporter.run(lost, sender.clone()).boxed());
        }
        drop(sender);
        try_join(try_join_all(lanes), catch_up.follow(origins)).await?;
        let cut = catch_up.cut().await?;
        if cut.is_some() || !catch_up.is_supported {
            return Ok(cut);
        }
        let shards = catch_up.gaps.iter().count();
        tracing::info!(shards, "the nodes no longer have the changes of some shards");
    }
    Err(Error::Refused(format!(
        "the nodes dropped changes before they were read, in {MAX_REPEATS} more attempts too; \
         check their free disk space, or try again under fewer writes and while no restore runs"
    )))
}

/// What the lanes have in common.
struct Shared {
    /// The remaining ranges of the leaders that no lane is reading.
    idle: Queues,
    /// The progress, in hundredths of a shard.
    hundredths: u64,
}

/// One lane.
struct Exporter<'a> {
    cluster: &'a Cluster,
    description: &'a v1::ClusterDescription,
    previous: Option<&'a Previous>,
    shared: &'a Mutex<Shared>,
    pieces: Sender<Piece>,
    /// The range of each complete snapshot.
    exported: RangeSet,
    /// The progress of the current shard.
    hundredths: u8,
}

impl Exporter<'_> {
    /// Exports `lost` again, and then a range of each idle leader in turn.
    async fn run(&mut self, lost: Vec<Range<Bytes>>, mut origins: Sender<Origin>) -> Result<()> {
        for range in lost {
            self.export_all(range, &mut origins).await?;
        }
        loop {
            let queue = self.shared.lock().idle.pop_front();
            let Some(mut queue) = queue else { return Ok(()) };
            if let Some(range) = queue.pop_front() {
                self.export_all(range, &mut origins).await?;
                self.shared.lock().idle.push_back(queue);
            }
        }
    }

    async fn export_all(&mut self, mut rest: Range<Bytes>, origins: &mut Sender<Origin>) -> Result<()> {
        let mut restarts = 0;
        while !rest.is_empty() {
            self.emit(Piece::Begin(rest.clone())).await;
            match self.reuse_or_export(rest.clone(), origins).await {
                Ok(end) => {
                    self.exported.insert(rest.start.clone()..end.next_key.clone());
                    self.report(100);
                    (rest.start, restarts, self.hundredths) = (end.next_key.clone(), 0, 0);
                    self.emit(Piece::End(end)).await;
                }
                Err(Failure::Transient(error)) if restarts < MAX_RESTARTS => {
                    tracing::info!(error = chain(&error), "exporting the shard again");
                    restarts += 1;
                }
                Err(Failure::Transient(error) | Failure::Permanent(error)) => return Err(error),
            }
        }
        Ok(())
    }

    fn report(&mut self, hundredths: u8) {
        let mut shared = self.shared.lock();
        shared.hundredths += u64::from(hundredths.saturating_sub(self.hundredths));
        self.hundredths = self.hundredths.max(hundredths);
        let estimate = percent(shared.hundredths, self.description.shards * 100);
        self.cluster.monitor.update(|progress| progress.percent = estimate);
    }

    async fn reuse_or_export(
        &mut self,
        range: Range<Bytes>,
        origins: &mut Sender<Origin>,
    ) -> Result<v1::ExportEnd, Failure> {
        if let Some(previous) = self.previous
            && let Some(shard) = previous.candidate(&range)
        {
            let end = self.export(range.clone(), shard.etag.clone(), origins).await?;
            if !end.not_modified {
                return Ok(end);
            }
            if let Some((pages, bytes)) = previous.reuse(shard).await.map_err(Failure::Permanent)? {
                self.emit(Piece::Reused(pages, bytes)).await;
                return Ok(v1::ExportEnd { highest_version: shard.highest_version, ..end });
            }
        }
        self.export(range, String::new(), origins).await
    }

    /// Exports the part of `range` that is in its first shard.
    async fn export(
        &mut self,
        range: Range<Bytes>,
        if_none_match: String,
        origins: &mut Sender<Origin>,
    ) -> Result<v1::ExportEnd, Failure> {
        const ATTEMPT: &str = "export a shard";
        let request =
            v1::ExportShardRequest { header: header(self.description), start: range.start.clone(), if_none_match };
        let send = |mut client: Client, request| async move { client.export_shard(request).await };
        let mut stream = self.cluster.call(ATTEMPT, request, send).await.map_err(Failure::Permanent)?;
        let (mut received, mut position, failovers) = (0, None, self.cluster.failovers());
        loop {
            let next = async { stream.message().await?.ok_or_else(|| Status::unavailable("the node has stopped")) };
            let mut message = in_time(next).await.map_err(|status| self.cluster.failed(failovers, ATTEMPT, status))?;
            if position.is_none() {
                position = Some(message.position);
                let shard = range.start.clone()..clip(&message.shard_end, &range.end);
                // If the receiver has failed, its error ends the capture.
                let _ = origins.send(Origin { range: shard, position: message.position }).await;
            }
            self.report(percent(received, message.estimated_records));
            received += message.records.len() as u64;
            let is_beyond = message.records.last().is_some_and(|record| record.key >= range.end);
            message.records.retain(|record| record.key < range.end);
            self.emit(Piece::Data(message.records)).await;
            if let Some(mut end) = message.end {
                // The ETag stands for all records up to the end of the shard.
                if end.next_key > range.end {
                    end.etag.clear();
                }
                return Ok(v1::ExportEnd { next_key: clip(&end.next_key, &range.end), ..end });
            }
            if is_beyond {
                let highest_version = position.unwrap_or(0);
                return Ok(v1::ExportEnd { next_key: range.end, highest_version, ..v1::ExportEnd::default() });
            }
        }
    }

    async fn emit(&mut self, piece: Piece) {
        // If the receiver has failed, its error ends the capture.
        let _ = self.pieces.send(piece).await;
    }
}

/// Copies, because a slice would keep its whole message in memory.
fn clip(key: &[u8], end: &[u8]) -> Bytes {
    Bytes::copy_from_slice(key.min(end))
}
