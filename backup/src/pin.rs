//! Keeps a backup from being deleted while a restore needs it.
//!
//! A pin is the object `locks/HOLDER.BACKUP.STAGE`. Garbage collection of every release takes it for a shared lock, so the data stays even
//! if the manifest's deletion has raced with the pin. All times are modification times in the repository.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::try_join_all;
use tokio::task::JoinSet;

use crate::error::{Error, Result, chain};
use crate::format::sha256;
use crate::lock::{LOCKS, RELEASE_TIMEOUT, RENEW_EVERY, STALE_AFTER};
use crate::manifest::BackupName;
use crate::store::Store;

/// Written only to read the repository's time.
const CLOCK: &str = "clock";

/// How far a restore has come, which decides how long its pin outlives the process.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Stage {
    Planning,
    /// The cluster may have changed, so the restore must be able to resume.
    Loading,
}

impl Stage {
    const fn lifetime(self) -> Duration {
        match self {
            Self::Planning => STALE_AFTER,
            Self::Loading => Duration::from_hours(24),
        }
    }

    fn suffix(self, backup: &BackupName) -> String {
        let stage = if matches!(self, Self::Planning) { "planning" } else { "loading" };
        format!(".{}.{stage}", sha256(backup.as_str().as_bytes()))
    }
}

/// Dropping it ends the renewals, and leaves the object to expire.
pub(crate) struct Pin {
    store: Arc<Store>,
    path: String,
    renewal: JoinSet<()>,
}

impl Pin {
    /// All attempts of one restore have the same `holder`.
    pub(crate) async fn write(store: &Arc<Store>, holder: &str, backup: &BackupName, stage: Stage) -> Result<Self> {
        let (path, mut renewal) = (stem(holder) + &stage.suffix(backup), JoinSet::new());
        store.put(&path, Bytes::new()).await?;
        renewal.spawn(renew(Arc::clone(store), path.clone()));
        Ok(Self { store: Arc::clone(store), path, renewal })
    }

    pub(crate) async fn release(mut self) {
        self.renewal.shutdown().await;
        try_to_remove(self.store.delete(&self.path)).await;
    }
}

/// Removes the pins of all attempts of a restore.
pub(crate) async fn release_all(store: &Store, holder: &str) {
    let removal = async {
        let mut pins = store.list(LOCKS).await?.objects;
        pins.retain(|pin| pin.location.as_ref().starts_with(&stem(holder)));
        let deletes: Vec<_> = pins.iter().map(|pin| store.delete(pin.location.as_ref())).collect();
        try_join_all(deletes).await.map(drop)
    };
    try_to_remove(removal).await;
}

/// Fails if the backup has a live pin, and removes its expired ones.
pub(crate) async fn ensure_unpinned(store: &Store, backup: &BackupName) -> Result<()> {
    for pin in store.list(LOCKS).await?.objects {
        let path = pin.location.as_ref();
        let stage = [Stage::Planning, Stage::Loading].into_iter().find(|stage| path.ends_with(&stage.suffix(backup)));
        let Some(stage) = stage else { continue };
        store.put(CLOCK, Bytes::new()).await?;
        if store.modified(CLOCK).await? < SystemTime::from(pin.last_modified) + stage.lifetime() {
            return Err(Error::Pinned(store.url(path)));
        }
        store.delete(path).await?;
    }
    Ok(())
}

fn stem(holder: &str) -> String {
    format!("{LOCKS}/{}", sha256(holder.as_bytes()))
}

async fn renew(store: Arc<Store>, path: String) {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        if let Err(error) = store.put(&path, Bytes::new()).await {
            tracing::warn!(error = chain(&error), "cannot renew the pin of the backup that is being restored");
        }
    }
}

async fn try_to_remove(removal: impl Future<Output = Result<()>>) {
    if let Ok(Err(error)) = tokio::time::timeout(RELEASE_TIMEOUT, removal).await {
        tracing::debug!(error = chain(&error), "cannot remove a pin; it will expire");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::location::S3Access;
    use crate::progress::Monitor;

    #[tokio::test]
    async fn the_pin_of_a_killed_restore_lasts_a_day_if_it_was_loading() {
        let directory = tempfile::tempdir().unwrap();
        let location = format!("file://{}", directory.path().display()).parse().unwrap();
        let store = Arc::new(Store::open(location, &S3Access::default(), Monitor::new(Duration::ZERO)).unwrap());
        let (pinned, other) = ("pinned".parse().unwrap(), "other".parse().unwrap());
        for (stage, hours, holds) in [
            (Stage::Planning, 0, true),
            (Stage::Planning, 1, false),
            (Stage::Loading, 23, true),
            (Stage::Loading, 25, false),
        ] {
            let path = Pin::write(&store, "restore", &pinned, stage).await.unwrap().path;
            let written = store.modified(&path).await.unwrap() - Duration::from_hours(hours);
            std::fs::File::open(directory.path().join(path)).unwrap().set_modified(written).unwrap();
            assert_eq!(ensure_unpinned(&store, &pinned).await.is_err(), holds, "{stage:?} after {hours} h");
            ensure_unpinned(&store, &other).await.unwrap();
        }
    }
}
