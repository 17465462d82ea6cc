//! Reads the selected records of an image, and batches them into loads.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use futures::stream::Fuse;
use futures::{StreamExt, TryStreamExt};
use thermocline_proto::v1::TieredRecord;

use super::selection::Selection;
use crate::chunk;
use crate::error::Result;
use crate::image::Image;
use crate::merge::Batches;

/// One load is one Raft entry, and at most one SST file in each slower tier.
const LOAD_BYTES: u64 = 4 << 20;
/// Bounds the memory of a load of small records.
const LOAD_RECORDS: usize = 28_000;

pub(super) struct Load {
    /// At least one, with ascending keys.
    pub records: Vec<TieredRecord>,
    pub heat: Bytes,
    /// This load and the earlier ones cover the range's source keys before this one.
    pub source_end: Bytes,
}

pub(super) struct Loads<'a> {
    image: &'a Image,
    selection: &'a Selection,
    /// The end and the digest of the source's shard that is being read.
    heat: Option<(Bytes, Bytes)>,
    batches: Fuse<Batches>,
    end: Bytes,
    /// Renamed records, with their source keys.
    queue: VecDeque<(Bytes, TieredRecord)>,
}

impl<'a> Loads<'a> {
    /// `range` is a part of one of the selection's. So many `readers` share the memory for downloads.
    pub(super) fn new(image: &'a Image, selection: &'a Selection, range: Range<Bytes>, readers: u64) -> Self {
        let (end, batches) = (range.end.clone(), image.shared_records(range, readers).fuse());
        Self { image, selection, heat: None, batches, end, queue: VecDeque::new() }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Load>> {
        let Some((start, first)) = self.next_record().await? else { return Ok(None) };
        // A digest covers a whole shard, so it would overwrite the heat of a prefix's neighbours.
        if self.selection.is_all() && self.heat.as_ref().is_none_or(|(end, _)| *end <= start) {
            self.heat = Box::pin(self.image.heat_at(&start)).await?;
        }
        let (mut bytes, mut source_end) = (chunk::payload(&first), self.end.clone());
        let mut records = vec![first];
        while let Some((source, record)) = self.next_record().await? {
            bytes += chunk::payload(&record);
            let fits = bytes <= LOAD_BYTES
                && records.len() < LOAD_RECORDS
                && self.heat.as_ref().is_none_or(|(end, _)| source < *end)
                && records.last().is_some_and(|last| self.selection.may_follow(&last.key, &record.key));
            if !fits {
                source_end = source.clone();
                self.queue.push_front((source, record));
                break;
            }
            records.push(record);
        }
        Ok(Some(Load { records, heat: self.heat.clone().unwrap_or_default().1, source_end }))
    }

    async fn next_record(&mut self) -> Result<Option<(Bytes, TieredRecord)>> {
        while self.queue.is_empty() {
            let Some(batch) = self.batches.try_next().await? else { break };
            for record in batch {
                let source = record.key.clone();
                let renamed = self.selection.apply(record)?;
                self.queue.extend(renamed.into_iter().flatten().map(|record| (source.clone(), record)));
            }
        }
        Ok(self.queue.pop_front())
    }
}
