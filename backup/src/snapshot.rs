//! A local copy of key ranges at one cut, for a consistent export.

use std::ops::Range;

use bytes::Bytes;
use futures::StreamExt;
use futures::channel::mpsc::{self, Receiver};
use futures::future::try_join;
use futures::stream::BoxStream;
use thermocline_proto::v1::TieredRecord;

use crate::capture::{Piece, capture};
use crate::cluster::{Cluster, ensure_restored};
use crate::error::{Error, Result};
use crate::ranges::{self, RangeSet};
use crate::sorter::{Sorted, Sorter};

/// The stored records of some key ranges at one cut. Large ones are in temporary files.
pub struct Snapshot {
    base: Sorted,
    changes: Sorted,
    time_ms: u64,
}

impl Snapshot {
    /// Copies the ranges. `id` is unique among the running operations.
    ///
    /// # Errors
    /// If a node has no cuts, a restore is unfinished, the cluster fails for too long, or the temporary files cannot be written.
    pub async fn take(cluster: &Cluster, ranges: Vec<Range<Bytes>>, id: &str) -> Result<Self> {
        let description = cluster.describe().await?;
        ensure_restored(&description)?;
        let (sender, pieces) = mpsc::channel(0);
        let reading = capture(cluster, &description, format!("export-{id}"), disjoint(ranges), None, vec![sender]);
        let (captured, base) = Box::pin(try_join(reading, collect(pieces, cluster))).await?;
        cluster.ensure_no_restore_since(&description, "export").await?;
        let too_old = || Error::Refused("a node runs a version without consistent cuts; upgrade it first".to_owned());
        let (cut, changes) = captured.ok_or_else(too_old)?;
        Ok(Self { base, changes, time_ms: cut.time_ms })
    }

    /// The records of a range within those that were copied, in key order. Some may have expired.
    pub fn records(&self, range: Range<Bytes>) -> BoxStream<'static, Result<Vec<TieredRecord>>> {
        self.changes.apply_to(self.base.entries(range.clone()), range)
    }

    /// The Unix time of the cut.
    #[must_use]
    pub const fn time_ms(&self) -> u64 {
        self.time_ms
    }
}

fn disjoint(wanted: Vec<Range<Bytes>>) -> Vec<Range<Bytes>> {
    let set: RangeSet = wanted.into_iter().map(|range| range.start..range.end.min(ranges::all().end)).collect();
    set.iter().collect()
}

async fn collect(mut pieces: Receiver<Piece>, cluster: &Cluster) -> Result<Sorted> {
    let mut sorter = Sorter::default();
    while let Some(piece) = pieces.next().await {
        match piece {
            Piece::Begin(range) => sorter.forget(&range),
            Piece::Data(records) => {
                cluster.monitor.update(|progress| progress.records += records.len() as u64);
                for record in records {
                    sorter.put(record).await?;
                }
            }
            Piece::Reused(..) | Piece::End(_) => {}
        }
    }
    Ok(sorter.finish())
}
