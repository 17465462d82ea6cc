//! Chooses the state to restore, and says which other states the repository has.

use jiff::Timestamp;
use thermocline_proto::v1::RestoreState;

use crate::change_log::{History, Source};
use crate::error::{Result, chain};
use crate::manifest::{BackupName, Summary};
use crate::repository::Repository;

/// The state to restore.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SourceChoice {
    /// That of an unfinished restore, or else the newest backup without later changes.
    #[default]
    Unspecified,
    Named(BackupName),
    /// A time in a window of the change log.
    At(Timestamp),
    /// The newest backup or cut.
    Latest,
    /// The newest backup or cut that is not after a time.
    Before(Timestamp),
}

impl SourceChoice {
    /// Empty unless the choice may later resolve to another source.
    pub(super) fn request(&self) -> String {
        match self {
            Self::Latest => "latest".to_owned(),
            Self::Before(time) => format!("before {time}"),
            _ => String::new(),
        }
    }

    /// The source of an unfinished restore, if this choice continues it.
    pub(super) fn continuing(&self, state: &RestoreState, replace: bool) -> Option<Self> {
        let name = &state.backup_name;
        let begun = name.parse().map(Self::Named).ok().or_else(|| name.parse().map(Self::At).ok())?;
        let continues = match self {
            Self::Unspecified => true,
            Self::Named(_) | Self::At(_) => *self == begun,
            Self::Latest | Self::Before(_) => !replace && state.requested == self.request(),
        };
        continues.then_some(begun)
    }

    /// A damaged manifest could be the newest. A named backup needs nothing else of the repository.
    pub(super) async fn read_history(&self, repository: &Repository) -> Result<History> {
        let read = async {
            let listing = repository.list().await?;
            let is_exact = matches!(self, Self::Named(_) | Self::At(_));
            repository.history(if is_exact { listing.backups } else { listing.intact()? }).await
        };
        match read.await {
            Err(error) if matches!(self, Self::Named(_)) => {
                tracing::warn!(error = chain(&error), "cannot check whether the repository has a newer state");
                Ok(History::default())
            }
            history => history,
        }
    }

    /// `begun` is the id of the image whose restore is resumed, and `target` that of the cluster.
    pub(super) fn resolve(&self, history: &History, begun: Option<&str>, target: &str) -> Result<Source> {
        match self {
            Self::Unspecified => history.newest_backup(),
            Self::Named(name) => Ok(Source::backup(name.clone())),
            Self::At(time) => begun.and_then(|id| history.with_id(id).transpose()).unwrap_or_else(|| history.at(*time)),
            Self::Latest => history.latest(),
            Self::Before(time) => history.before(*time, target),
        }
    }

    /// The name of the resolved source in the cluster's state: that of its backup, or its time.
    pub(super) fn name(&self, source: &Source) -> String {
        let time = if let Self::At(time) = self { Some(*time) } else { source.time() };
        time.map_or_else(|| source.base.to_string(), |time| time.to_string())
    }

    /// The writes that the `restored` state lacks. `latest` tells the user how to ask for the newest state.
    pub(super) fn omissions(&self, history: &History, restored: &Summary, latest: &str) -> Vec<String> {
        let (time, mut windows) = (restored.state_time(), history.windows());
        windows.retain(|window| window.cluster_id == restored.cluster_id);
        let backups = history.backups.iter().filter(|backup| backup.cluster_id == restored.cluster_id);
        let newest_cut = windows.iter().map(|window| (window.to, "the change log reaches")).max();
        let newest =
            backups.clone().map(|backup| (backup.state_time(), "a newer backup is from")).max().max(newest_cut);
        let complete_until = restored.consistent_at.unwrap_or(restored.started_at);
        let mut omissions = vec![match newest {
            // The newer state may be the accident that the time was chosen to avoid.
            Some((newest, _)) if newest > time && matches!(self, Self::At(_) | Self::Before(_)) => {
                format!("writes after {complete_until} are left out; the repository's newest state is from {newest}")
            }
            Some((newest, place)) if newest > time => {
                format!("writes after {complete_until} are left out, although {place} {newest}; {latest} restores them")
            }
            Some(_) => format!("writes after {complete_until} cannot be restored: the repository has no later state"),
            None => format!("writes after {complete_until} are left out"),
        }];
        if restored.consistent_at.is_none() {
            omissions.push("the backup is consistent only within each shard".to_owned());
        }
        // A schedule goes on after a loss of data, so the newest state may be one of that loss.
        let previous = backups.rev().find(|backup| backup.started_at < restored.started_at);
        if let Some(previous) = previous.filter(|_| matches!(self, Self::Unspecified | Self::Latest)) {
            let ends = windows.iter().map(|window| window.to);
            if let Some(gap) = ends.filter(|end| (previous.state_time()..restored.started_at).contains(end)).max() {
                omissions.push(format!(
                    "the change log has a gap after {gap}; keys that the cluster lost then are missing unless you restore that time"
                ));
            } else if previous.records > restored.records + restored.records / 10 {
                let (name, more) = (&previous.name, previous.records - restored.records);
                omissions.push(format!("the earlier backup {name} has {more} more records, which are left out"));
            }
        }
        omissions
    }
}
