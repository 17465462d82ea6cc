//! Finds the state to restore among a repository's backups and logs. Pure.

use jiff::Timestamp;

use super::segment::Point;
use super::windows::{Log, Window, milliseconds, timestamp};
use crate::error::{Error, Result};
use crate::manifest::{BackupName, Summary};
use crate::repository::unambiguous_newest;

const WINDOWS_IN_ERROR: usize = 10;

/// The outline of a repository.
#[derive(Default)]
pub(crate) struct History {
    pub(super) location: String,
    /// Oldest first.
    pub backups: Vec<Summary>,
    pub(super) logs: Vec<Log>,
}

/// A state that can be restored.
pub(crate) struct Source {
    pub base: BackupName,
    /// The log to replay on the base, and how far.
    pub(super) changes: Option<(String, Point)>,
}

impl Source {
    pub(crate) const fn backup(base: BackupName) -> Self {
        Self { base, changes: None }
    }

    /// `None` for a backup without later changes.
    pub(crate) fn time(&self) -> Option<Timestamp> {
        self.changes.as_ref().map(|(_, point)| timestamp(point.time))
    }
}

impl History {
    /// Oldest first.
    pub(crate) fn windows(&self) -> Vec<Window> {
        let mut windows: Vec<Window> = self.logs.iter().flat_map(Log::windows).collect();
        windows.sort_by_key(|window| window.from);
        windows
    }

    pub(crate) fn newest_backup(&self) -> Result<Source> {
        let none = || Error::NoBackup(format!("{} has no complete backup", self.location));
        unambiguous_newest(self.backups.clone())?.map(Source::backup).ok_or_else(none)
    }

    /// The newest backup or cut.
    pub(crate) fn latest(&self) -> Result<Source> {
        self.newest_backup().and_then(|_| self.before(Timestamp::MAX, ""))
    }

    /// The newest backup or cut that is not after `limit`. Other clusters' backups make that ambiguous, unless it is of `target`.
    pub(crate) fn before(&self, limit: Timestamp, target: &str) -> Result<Source> {
        let earlier: Vec<&Summary> = self.backups.iter().filter(|backup| backup.state_time() <= limit).collect();
        let none = || Error::NoBackup(format!("{} has no backup from before {limit}", self.location));
        let newest = *earlier.iter().max_by_key(|backup| backup.state_time()).ok_or_else(none)?;
        if newest.cluster_id != target {
            unambiguous_newest(earlier.into_iter().cloned().collect())?;
        }
        let own = self.logs.iter().filter(|log| log.cluster_id == newest.cluster_id);
        let windows = own.flat_map(|log| log.windows().into_iter().map(move |window| (window, log)));
        let ends = windows.filter(|(window, _)| window.from <= limit).map(|(window, log)| (window.to.min(limit), log));
        match ends.max_by_key(|(time, _)| *time) {
            Some((time, log)) if time > newest.state_time() => self.locate(std::slice::from_ref(log), time),
            _ => Ok(Source::backup(newest.name.clone())),
        }
    }

    /// The latest cut that is not after `time`, which must be in a window.
    pub(crate) fn at(&self, time: Timestamp) -> Result<Source> {
        self.locate(&self.logs, time)
    }

    /// The source of the image with this id, whatever has been stored since. `None` without its base.
    pub(crate) fn with_id(&self, id: &str) -> Result<Option<Source>> {
        for base in &self.backups {
            if base.id == id {
                return Ok(Some(Source::backup(base.name.clone())));
            }
            let cut = id.strip_prefix(base.id.as_str()).and_then(|rest| rest.strip_prefix('@')?.parse::<u64>().ok());
            if let Some(cut) = cut {
                let mut logs = self.logs.clone();
                logs.retain(|log| log.bases.values().any(|name| *name == base.name));
                return Ok(Some(Source { base: base.name.clone(), ..self.locate(&logs, timestamp(cut))? }));
            }
        }
        Ok(None)
    }

    fn locate(&self, logs: &[Log], time: Timestamp) -> Result<Source> {
        let location = &self.location;
        let found: Vec<_> = logs.iter().filter_map(|log| Some((log, log.locate(milliseconds(time))?))).collect();
        let Some(&(log, (point, base))) = found.first() else {
            let mut windows: Vec<_> = logs.iter().flat_map(Log::windows).collect();
            windows.sort_by_key(|window| time.duration_since(time.clamp(window.from, window.to)).abs());
            let nearest: Vec<String> = windows.iter().take(WINDOWS_IN_ERROR).map(ToString::to_string).collect();
            return Err(Error::NoBackup(if nearest.is_empty() {
                format!(
                    "{location} has no window to restore {time} from; that takes a BackupSchedule with `continuous: true`"
                )
            } else {
                format!("{time} is outside the windows that {location} can restore: {}", nearest.join(", "))
            }));
        };
        if found.iter().any(|(other, _)| other.cluster_id != log.cluster_id) {
            return Err(Error::Refused(format!(
                "{location} has changes of several clusters at {time}; restore a backup by name"
            )));
        }
        Ok(Source { base: base.clone(), changes: Some((log.path(), point)) })
    }
}
