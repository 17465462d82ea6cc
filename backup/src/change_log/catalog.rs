//! Lists, reads and expires the objects of change logs.

use prost::Message;
use thermocline_proto::v1::Positions;
use tokio::task::spawn_blocking;

use super::history::History;
use super::segment::{HOUR_MS, LOGS, MAX_SKEW_MS, Point, SegmentRef};
use super::windows::{Log, Window};
use crate::error::{Error, Result};
use crate::format::{self, MAX_OBJECT_BYTES, ObjectRef, Sealed};
use crate::lock::Lock;
use crate::manifest::{Manifest, Summary};
use crate::repository::Repository;

impl Repository {
    /// The periods that continuous backups can restore, oldest first.
    ///
    /// # Errors
    /// If the repository is unreachable, or has a newer format.
    pub async fn windows(&self) -> Result<Vec<Window>> {
        Ok(self.history(self.list().await?.backups).await?.windows())
    }

    /// Adds the outlines of their logs to a listing of the backups.
    pub(crate) async fn history(&self, backups: Vec<Summary>) -> Result<History> {
        let mut logs = Vec::new();
        for (path, log) in Log::of(backups.clone()) {
            let last = self.last_segments(&path).await?;
            logs.push(Log { ends: last.iter().map(|segment| segment.at).collect(), ..log });
        }
        Ok(History { location: self.store.location.to_string(), backups, logs })
    }

    /// The last segment of each run, ascending. It lists only a run's last hour.
    pub(super) async fn last_segments(&self, log: &str) -> Result<Vec<SegmentRef>> {
        let mut found = Vec::<SegmentRef>::new();
        for hour in self.hours(log).await?.into_iter().rev() {
            if found.last().is_none_or(|later| (later.at.chain, later.at.run) != (hour.chain, hour.run)) {
                found.extend(self.segments_in(log, hour).await?.pop());
            }
        }
        found.reverse();
        Ok(found)
    }

    /// The segments of a chain that may follow a base at `from`, by time. They go beyond `to` if the chain does.
    pub(super) async fn segments(&self, log: &str, from: u64, to: Point) -> Result<Vec<SegmentRef>> {
        let from = from.saturating_sub(MAX_SKEW_MS);
        let mut hours = self.hours(log).await?;
        hours.retain(|hour| hour.chain == to.chain && hour.time.saturating_add(HOUR_MS) > from);
        hours.sort_by_key(|hour| hour.time);
        let mut found = Vec::<SegmentRef>::new();
        for hour in hours {
            if hour.time > to.time && found.last().is_some_and(|last| last.at.time > to.time) {
                break;
            }
            found.extend(self.segments_in(log, hour).await?);
        }
        found.retain(|segment| segment.at.time >= from);
        found.sort_by_key(|segment| segment.at.time);
        Ok(found)
    }

    async fn hours(&self, log: &str) -> Result<Vec<Point>> {
        let directories = self.store.list(log).await?.common_prefixes;
        let mut hours: Vec<Point> = directories.iter().filter_map(|path| Point::parse(path.filename()?)).collect();
        hours.sort_unstable();
        Ok(hours)
    }

    async fn segments_in(&self, log: &str, hour: Point) -> Result<Vec<SegmentRef>> {
        let files = self.store.list(&hour.directory(log)).await?.objects;
        let mut segments: Vec<SegmentRef> =
            files.iter().filter_map(|file| SegmentRef::parse(hour, file.location.filename()?, file.size)).collect();
        segments.sort_by_key(|segment| segment.at.time);
        Ok(segments)
    }

    /// Downloads a segment or a part, and verifies its checksum.
    pub(super) async fn read_at<M: Message + Default + 'static>(
        &self,
        path: String,
        reference: ObjectRef,
    ) -> Result<M> {
        let sealed = self.download_at(&path, reference).await?;
        self.unseal_at(&path, sealed).await
    }

    pub(super) async fn download_at(&self, path: &str, reference: ObjectRef) -> Result<Sealed> {
        self.pace(reference.size.min(MAX_OBJECT_BYTES)).await;
        Ok(Sealed { reference, bytes: self.store.get(path, MAX_OBJECT_BYTES).await? })
    }

    pub(super) async fn unseal_at<M: Message + Default + 'static>(&self, path: &str, sealed: Sealed) -> Result<M> {
        let message = spawn_blocking(move || format::unseal::<M>(&sealed)).await?;
        message.map_err(|problem| Error::Damaged { object: self.store.url(path), problem })
    }

    /// Deletes the changes from before the oldest base of their chain, and returns their size.
    pub(crate) async fn expire_changes(&self, lock: &Lock<'_>) -> Result<u64> {
        let directories = self.store.list(LOGS).await?.common_prefixes;
        if directories.is_empty() {
            return Ok(0);
        }
        let (logs, mut freed) = (Log::of(self.list().await?.intact()?), 0);
        for directory in directories {
            let path = directory.to_string();
            for hour in self.hours(&path).await? {
                let base = logs.get(&path).and_then(|log| log.bases.range(hour.chain..).next());
                let before = base.map_or(u64::MAX, |(time, _)| time.saturating_sub(MAX_SKEW_MS));
                if hour.time < before {
                    freed += self.expire_hour(&hour.directory(&path), before, lock).await?;
                }
            }
        }
        Ok(freed)
    }

    async fn expire_hour(&self, directory: &str, before: u64, lock: &Lock<'_>) -> Result<u64> {
        let mut files = self.store.list(directory).await?.objects;
        files.retain(|file| {
            let time = file.location.filename().and_then(|name| name.split_once('-')?.0.parse::<u64>().ok());
            time.is_some_and(|time| time < before)
        });
        self.delete_all(&files, lock).await
    }
}

/// The time and the positions of a base's cut.
pub(super) fn cut_of(base: &Manifest) -> Result<(u64, Positions)> {
    let none = || Error::Refused(format!("backup {} is not a consistent cut", base.summary.name));
    base.cut.as_ref().map(|cut| (cut.time_ms, cut.positions())).ok_or_else(none)
}
