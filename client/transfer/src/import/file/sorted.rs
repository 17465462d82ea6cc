//! Sorts a large input before it is written, so that replicas can store its batches as table files.
//!
//! A *segment* is as much of the input as one sorter takes, usually all of it. It is written in several key ranges at once, and
//! completely before any later record. The batches are ordinary writes, so the order is all that changes.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use thermocline_client::KeyRange;
use thermocline_proto::{FIRST_OWN_KEY, MAX_KEY_BYTES};
use tokio::task::{JoinSet, spawn_blocking};

use super::{FileImport, segment::Segment};
use crate::{
    error::Stop,
    import::records::{SortedSink, is_plain},
    sort::{MAX_MERGES, Merge, Sorted, SortedBatch, Sorter},
};

const MIN_MERGES: usize = 4;
/// Shards take turns in slices of at least this size. Otherwise some nodes fill first, and the planner moves their shards away.
const MIN_SLICE_BYTES: u64 = 128 << 20;
/// Each slice takes an entry in the progress file.
const MAX_SLICES: u64 = 256;

#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub run_bytes: usize,
    pub batch_bytes: usize,
    pub batch_records: usize,
}

impl Sizes {
    /// A batch becomes a table file.
    pub(super) const DEFAULT: Self = Self { run_bytes: 64 << 20, batch_bytes: 3 << 20, batch_records: 32_768 };
}

/// The progress in one key range.
struct Lane {
    merge: Merge,
    start: Bytes,
    /// Of the latest batch.
    last_key: Vec<u8>,
    records: u64,
    replaced: Option<(u64, Vec<u8>)>,
}

impl FileImport {
    /// Writes segments until the input ends, stalls or has a record that is not plain, or until scratch space is short.
    pub(super) async fn copy_sorted(&mut self, sink: &Arc<impl SortedSink>, sizes: Sizes) -> Result<(), Stop> {
        loop {
            let mut sorter = match Sorter::open(sizes.run_bytes) {
                Ok(sorter) => sorter,
                Err(error) => {
                    tracing::info!(%error, "cannot sort in $TMPDIR; writing in the order of the input");
                    return Ok(());
                }
            };
            let (mut end, mut bad_line, mut shown) = (self.acknowledged, None, 0);
            while !sorter.is_full() && (self.unverified_end().is_some() || self.supply.is_flowing()) {
                match self.read_entry() {
                    Ok(Some(entry)) if is_plain(entry.content.head()) && entry.key[..] < *FIRST_OWN_KEY => {
                        sorter.push(&entry.key, &entry.content.head().value).await?;
                        self.sort_buffered_lines(&mut sorter).await?;
                        end = self.last_read;
                    }
                    Ok(other) => {
                        self.unread = other;
                        break;
                    }
                    Err(stop @ Stop::Line(_)) if !self.import.interrupt.asked() => {
                        bad_line = Some(stop);
                        break;
                    }
                    Err(stop) => return Err(stop),
                }
                if shown != self.position.bytes() {
                    shown = self.position.bytes();
                    self.import.tally.observer.read(shown);
                }
            }
            self.reader.take_warnings().iter().for_each(|warning| self.import.tally.warn(warning));
            self.verify_segments()?;
            let (has_more, sorted) = (sorter.is_full(), sorter.finish().await?);
            self.segments.push(Segment::new(end));
            self.write_segment(&sorted, sink, sizes).await?;
            self.advance(end, 0)?;
            if !has_more {
                return bad_line.map_or(Ok(()), Err);
            }
        }
    }

    /// Sorts the next records without building entries, as far as none can be skipped, typed or refused.
    async fn sort_buffered_lines(&mut self, sorter: &mut Sorter) -> Result<(), Stop> {
        let prefix = &self.import.prefix[..];
        // Mapped and reserved keys start with this byte, which UTF-8 lacks.
        if !self.segments.is_empty() || prefix.starts_with(&[0xff]) {
            return Ok(());
        }
        let mut prefixed = Vec::<u8>::new();
        while !sorter.is_full() {
            let Some((key, value)) = self.reader.next_plain(MAX_KEY_BYTES.saturating_sub(prefix.len())) else { break };
            prefixed.clear();
            prefixed.extend_from_slice(prefix);
            prefixed.extend_from_slice(key);
            sorter.push(&prefixed, value).await?;
            self.last_read = self.reader.mark();
        }
        Ok(())
    }

    async fn write_segment(&mut self, sorted: &Sorted, sink: &Arc<impl SortedSink>, sizes: Sizes) -> Result<(), Stop> {
        let (samples, total) = (sorted.samples(), sorted.records());
        self.import.tally.observer.merged(0, total);
        let shards = tokio::select! {
            shards = Box::pin(sink.prepare(&samples)) => shards,
            () = self.import.interrupt.clone().wait() => return Err(Stop::Interrupted),
        };
        let (ranges, width) = plan_lanes(&samples, shards);
        let mut waiting = ranges.into_iter().map(|range| Lane {
            start: range.start().clone(),
            merge: sorted.merge(range),
            last_key: Vec::new(),
            records: 0,
            replaced: None,
        });
        let (mut tasks, mut done, mut failure) = (JoinSet::new(), 0, None);
        for lane in waiting.by_ref().take(width) {
            tasks.spawn(write_next(lane, Arc::clone(sink), sizes));
        }
        // After a failure, the batches in flight still finish, so that a resumed import does not repeat them.
        while let Some(joined) = tasks.join_next().await {
            let next = match joined? {
                Ok(Some(lane)) => {
                    if let Some(segment) = self.segments.last_mut() {
                        segment.extend(&lane.start, &lane.last_key);
                    }
                    if let Some((records, example)) = &lane.replaced {
                        self.repeats.add(*records, example);
                    }
                    done += lane.records;
                    self.import.tally.observer.merged(done, total);
                    self.advance(self.acknowledged, lane.records)?;
                    Some(lane)
                }
                Ok(None) => waiting.next(),
                Err(stop) => {
                    failure = failure.or(Some(stop));
                    None
                }
            };
            if self.import.interrupt.asked() {
                failure = Some(Stop::Interrupted);
            }
            if let Some(lane) = next.filter(|_| failure.is_none()) {
                tasks.spawn(write_next(lane, Arc::clone(sink), sizes));
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// Writes one batch. Returns `None` at the end of the lane.
async fn write_next<S: SortedSink>(mut lane: Lane, sink: Arc<S>, sizes: Sizes) -> Result<Option<Lane>, Stop> {
    let read = move || (lane.merge.next_batch(sizes.batch_bytes, sizes.batch_records), lane);
    let (batch, lane) = spawn_blocking(read).await?;
    let SortedBatch { pairs, records, replaced } = batch.map_err(Stop::Scratch)?;
    let Some(last_key) = pairs.last().map(|(key, _)| key.to_vec()) else { return Ok(None) };
    Box::pin(sink.write_sorted(pairs)).await.map_err(|error| Stop::Sorted(Box::new(error)))?;
    Ok(Some(Lane { last_key, records, replaced, ..lane }))
}

/// Divides all keys into ranges whose shards and leaders take turns, and says how many to write at once.
/// `shards` has first keys and leaders.
fn plan_lanes(samples: &[(Bytes, u64)], shards: Vec<(Bytes, u64)>) -> (Vec<KeyRange>, usize) {
    let mut starts: BTreeMap<Bytes, u64> = shards.into_iter().collect();
    if starts.len() < MIN_MERGES {
        // The leaders are unknown, so each range counts as another's.
        let quantiles = samples.iter().step_by(samples.len().div_ceil(MAX_MERGES).max(1)).skip(1);
        starts = quantiles.map(|(key, _)| key.clone()).zip(1_u64..).collect();
    }
    starts.entry(Bytes::new()).or_default();
    let ends = starts.keys().skip(1).cloned().chain([Bytes::new()]);
    let slice_bytes = MIN_SLICE_BYTES.max(samples.iter().map(|(_, bytes)| bytes).sum::<u64>() / MAX_SLICES);
    let (mut turns, mut lanes) = (BTreeMap::<u64, usize>::new(), Vec::new());
    for ((start, leader), end) in starts.iter().zip(ends) {
        let turn = turns.entry(*leader).or_default();
        *turn += 1;
        let parts = slices(start, end, samples, slice_bytes);
        lanes.extend(parts.into_iter().enumerate().map(|(round, range)| ((round, *turn), range)));
    }
    lanes.sort_by_key(|(order, _)| *order);
    (lanes.into_iter().map(|(_, range)| range).collect(), (2 * turns.len()).clamp(MIN_MERGES, MAX_MERGES))
}

/// Cuts a range at sample keys. An empty `end` is unbounded.
fn slices(start: &Bytes, end: Bytes, samples: &[(Bytes, u64)], slice_bytes: u64) -> Vec<KeyRange> {
    let (mut bounds, mut filled) = (vec![start.clone()], 0);
    for (key, bytes) in samples.iter().filter(|(key, _)| key >= start && (end.is_empty() || *key < end)) {
        if filled >= slice_bytes && bounds.last() != Some(key) {
            bounds.push(key.clone());
            filled = 0;
        }
        filled += bytes;
    }
    bounds.push(end);
    bounds.windows(2).filter_map(|pair| KeyRange::new(pair[0].clone(), pair[1].clone()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_cover_all_keys_and_alternate_between_leaders() {
        let shards = [("b", 1), ("c", 1), ("d", 2), ("e", 2)].map(|(start, leader)| (Bytes::from(start), leader));
        let expected = [("", "b"), ("b", "c"), ("d", "e"), ("c", "d"), ("e", "")];
        let expected = expected.map(|(start, end)| KeyRange::new(start, end).unwrap());
        assert_eq!(plan_lanes(&[], shards.to_vec()), (expected.to_vec(), 6));
        assert_eq!(plan_lanes(&[], Vec::new()).0, [KeyRange::all()]);
    }

    #[test]
    fn every_shard_gets_a_slice_before_any_gets_another() {
        let shards = [("", 1), ("c", 1), ("e", 2), ("g", 2)].map(|(start, leader)| (Bytes::from(start), leader));
        let samples = ["a", "b", "b", "c", "e", "g", "h"].map(|key| (Bytes::from(key), MIN_SLICE_BYTES));
        let expected = [("", "b"), ("e", "g"), ("c", "e"), ("g", "h"), ("b", "c"), ("h", "")];
        let expected = expected.map(|(start, end)| KeyRange::new(start, end).unwrap());
        assert_eq!(plan_lanes(&samples, shards.to_vec()).0, expected);
    }
}
