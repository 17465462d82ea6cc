//! Replays and verifies change logs. Times select the segments, and positions prove that no change is missing.

use std::collections::BTreeMap;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use thermocline_proto::v1::{Positions, RecordChange};

use super::catalog::cut_of;
use super::history::Source;
use super::segment::{Changes, Point, Segment, SegmentRef, has_reached};
use super::windows::{MAX_CUT_AGE_MS, timestamp};
use crate::error::{Error, Result};
use crate::format::{ObjectRef, Sealed};
use crate::image::Image;
use crate::manifest::BackupName;
use crate::repository::Repository;
use crate::sorter::Sorter;
use crate::window::windowed_by;

impl Repository {
    /// The records of a source. The summary's id is unique to its cut.
    pub(crate) async fn image(&self, source: &Source) -> Result<Image> {
        let mut manifest = self.manifest(&source.base).await?;
        let Some((log, point)) = source.changes.clone() else { return Ok(Image::new(self, manifest)) };
        let (base_time, positions) = cut_of(&manifest)?;
        let mut segments = self.segments(&log, base_time, point).await?;
        let later = segments.split_off(segments.partition_point(|segment| segment.at.time <= point.time));
        let last = segments.last().filter(|last| last.at.time > base_time).cloned();
        // An old cut stands for this time only if the cluster was idle, and not if the next segments have been lost.
        let found = last.as_ref().map_or(base_time, |last| last.at.time);
        if let Some(next) = later.first()
            && next.previous > found
            && point.time.saturating_sub(found) > MAX_CUT_AGE_MS
        {
            return Err(self.broken_before(&log, next));
        }
        let Some(last) = last else { return Ok(Image::new(self, manifest)) };
        let Segment { through, pending, .. } = self.read_at::<Segment>(last.path(&log), last.object.clone()).await?;
        if !has_reached(&through, &positions) {
            return Ok(Image::new(self, manifest));
        }
        let mut sorter = Sorter::default();
        Box::pin(self.replay(&log, segments, positions, &through, &mut sorter)).await?;
        self.sort_changes(&log, last.at, pending, &mut sorter).await?;
        manifest.summary.id = format!("{}@{}", manifest.summary.id, last.at.time);
        manifest.summary.consistent_at = Some(timestamp(last.at.time));
        Ok(Image::new(self, manifest).with_changes(sorter.finish()))
    }

    async fn replay(
        &self,
        log: &str,
        segments: Vec<SegmentRef>,
        mut cursor: Positions,
        goal: &Positions,
        sorter: &mut Sorter,
    ) -> Result<()> {
        let mut segments = self.read_segments(log, segments);
        while let Some((name, segment)) = segments.try_next().await? {
            if has_reached(&cursor, &segment.through) || !has_reached(goal, &segment.through) {
                continue;
            }
            if !has_reached(&cursor, &segment.after) {
                return Err(self.broken_before(log, &name));
            }
            self.sort_changes(log, name.at, segment.changes, sorter).await?;
            cursor = segment.through;
        }
        Ok(())
    }

    async fn sort_changes(&self, log: &str, at: Point, changes: Changes, sorter: &mut Sorter) -> Result<()> {
        let mut parts = self.read_parts(log, at, changes.parts);
        while let Some(part) = parts.try_next().await? {
            sorter.push(part).await?;
        }
        sorter.push(changes.inline).await
    }

    /// Downloads the changes of all windows, checks their checksums and that none is missing, and returns the number of segments.
    ///
    /// # Errors
    /// If the repository is unreachable, or an object is missing or damaged.
    pub async fn verify_log(&self) -> Result<u64> {
        let mut verified = 0;
        for log in self.history(self.list().await?.backups).await?.logs {
            let chains: BTreeMap<u64, Point> = log.ends.iter().map(|end| (end.chain, *end)).collect();
            for (chain, end) in chains {
                let oldest = log.bases.range(chain..).next().filter(|(time, _)| **time <= end.time);
                if let Some((_, base)) = oldest {
                    verified += Box::pin(self.verify_chain(&log.path(), base, end)).await?;
                }
            }
        }
        Ok(verified)
    }

    async fn verify_chain(&self, log: &str, base: &BackupName, end: Point) -> Result<u64> {
        let (mut time, mut cursor) = cut_of(&self.manifest(base).await?)?;
        let names = self.segments(log, time, end).await?;
        let count = names.len() as u64;
        let mut segments = self.read_segments(log, names);
        while let Some((name, segment)) = segments.try_next().await? {
            if name.previous > time || !has_reached(&cursor, &segment.after) {
                return Err(self.broken_before(log, &name));
            }
            let mut parts = self.read_parts(log, name.at, [segment.changes.parts, segment.pending.parts].concat());
            while parts.try_next().await?.is_some() {}
            time = time.max(name.at.time);
            if has_reached(&segment.through, &cursor) {
                cursor = segment.through;
            }
        }
        Ok(count)
    }

    fn read_segments(&self, log: &str, names: Vec<SegmentRef>) -> BoxStream<'_, Result<(SegmentRef, Segment)>> {
        let objects = names.iter().map(|name| (name.path(log), name.object.clone())).collect();
        let segments = self.read_all::<Segment>(objects).zip(stream::iter(names));
        segments.map(|(segment, name)| segment.map(|segment| (name, segment))).boxed()
    }

    fn read_parts(&self, log: &str, at: Point, parts: Vec<ObjectRef>) -> BoxStream<'_, Result<Vec<RecordChange>>> {
        let objects = parts.into_iter().map(|part| (at.part_path(log, &part), part)).collect();
        self.read_all::<Changes>(objects).map_ok(|part| part.inline).boxed()
    }

    /// Downloads ahead, but decompresses one object at a time: only the stored sizes are known.
    fn read_all<M: Message + Default + 'static>(&self, objects: Vec<(String, ObjectRef)>) -> BoxStream<'_, Result<M>> {
        let repository = self.clone();
        let jobs = stream::iter(objects).map(move |(path, object)| {
            let (repository, size) = (repository.clone(), object.size);
            let download = async move {
                let sealed = repository.download_at(&path, object).await;
                sealed.map(|sealed| (path, sealed))
            };
            Ok((size, download))
        });
        let unseal = move |(path, sealed): (String, Sealed)| async move { self.unseal_at::<M>(&path, sealed).await };
        windowed_by(self.window_bytes(), jobs).and_then(unseal).boxed()
    }

    fn broken_before(&self, log: &str, segment: &SegmentRef) -> Error {
        let problem = format!("the segment before it, of {}, is missing", timestamp(segment.previous));
        Error::Damaged { object: self.store.url(&segment.path(log)), problem }
    }
}
