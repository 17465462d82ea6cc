//! Reads key ranges of a live cluster at one cut: a snapshot of each shard, and the changes from there to the cut.
//!
//! Each export starts where the last one ended, so splits and merges leave no key out.

use std::ops::Range;

use bytes::Bytes;
use futures::SinkExt;
use futures::channel::mpsc::{self, Sender};
use futures::future::try_join;
use thermocline_proto::v1::{self, TieredRecord};
use tonic::Status;

use crate::catch_up::{CatchUp, Origin};
use crate::cluster::{Client, Cluster, header, in_time};
use crate::error::{Error, Result, chain};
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
    End(End),
}

/// Sends the snapshots to `pieces`, and returns the cut with the changes that lead to it. `None` if a node has no cuts.
pub(crate) async fn capture(
    cluster: &Cluster,
    description: &v1::ClusterDescription,
    consumer: String,
    ranges: Vec<Range<Bytes>>,
    pieces: Sender<Piece>,
) -> Result<Option<(v1::Cut, Sorted)>> {
    let mut catch_up = CatchUp::start(cluster, description, consumer).await;
    let exporter = Exporter { cluster, description, pieces, exported: RangeSet::default(), shards_done: 0 };
    let cut = Box::pin(exporter.reach_cut(ranges, &mut catch_up)).await;
    let changes = catch_up.finish().await;
    Ok(cut?.map(|cut| (cut, changes)))
}

struct Exporter<'a> {
    cluster: &'a Cluster,
    description: &'a v1::ClusterDescription,
    pieces: Sender<Piece>,
    /// The range of each complete snapshot.
    exported: RangeSet,
    shards_done: u64,
}

impl Exporter<'_> {
    async fn reach_cut(
        mut self,
        mut missing: Vec<Range<Bytes>>,
        catch_up: &mut CatchUp<'_>,
    ) -> Result<Option<v1::Cut>> {
        for _ in 0..=MAX_REPEATS {
            let (sender, origins) = mpsc::channel(QUEUED_ORIGINS);
            try_join(self.export_all(missing, sender), catch_up.follow(origins)).await?;
            let cut = catch_up.cut().await?;
            if cut.is_some() || !catch_up.is_supported {
                return Ok(cut);
            }
            missing = self.exported.iter().filter(|range| catch_up.gaps.overlaps(range)).collect();
            tracing::info!(shards = missing.len(), "the nodes no longer have the changes of some shards");
        }
        Err(Error::Refused(format!(
            "the nodes dropped changes before they were read, in {MAX_REPEATS} more attempts too; \
             check their free disk space, or try again under fewer writes and while no restore runs"
        )))
    }

    async fn export_all(&mut self, ranges: Vec<Range<Bytes>>, mut origins: Sender<Origin>) -> Result<()> {
        for mut rest in ranges {
            let mut restarts = 0;
            while !rest.is_empty() {
                self.emit(Piece::Begin(rest.clone())).await;
                match self.export(rest.clone(), &mut origins).await {
                    Ok(end) => {
                        self.exported.insert(rest.start.clone()..end.next_key.clone());
                        self.shards_done += 1;
                        (rest.start, restarts) = (end.next_key.clone(), 0);
                        self.emit(Piece::End(end)).await;
                    }
                    Err(Failure::Transient(error)) if restarts < MAX_RESTARTS => {
                        tracing::info!(error = chain(&error), "exporting the shard again");
                        restarts += 1;
                    }
                    Err(Failure::Transient(error) | Failure::Permanent(error)) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Exports the part of `range` that is in its first shard.
    async fn export(&mut self, range: Range<Bytes>, origins: &mut Sender<Origin>) -> Result<v1::ExportEnd, Failure> {
        const ATTEMPT: &str = "export a shard";
        let request = v1::ExportShardRequest { header: header(self.description), start: range.start.clone() };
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
            let hundredths = self.shards_done * 100 + u64::from(percent(received, message.estimated_records));
            let estimate = percent(hundredths, self.description.shards * 100);
            self.cluster.monitor.update(|progress| progress.percent = progress.percent.max(estimate));
            received += message.records.len() as u64;
            let is_beyond = message.records.last().is_some_and(|record| record.key >= range.end);
            message.records.retain(|record| record.key < range.end);
            self.emit(Piece::Data(message.records)).await;
            if let Some(end) = message.end {
                return Ok(v1::ExportEnd { next_key: clip(&end.next_key, &range.end), ..end });
            }
            if is_beyond {
                let highest_version = position.unwrap_or(0);
                return Ok(v1::ExportEnd { next_key: range.end, highest_version, heat: Bytes::new() });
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
