//! Keeps garbage collection from deleting objects that a running backup uses.
//!
//! A process writes its lock object and then lists the others, so of two that conflict, at least one sees the other. All times are
//! modification times in the repository. A holder gives up long before others ignore its lock.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::try_join;
use parking_lot::Mutex;

use crate::error::{Error, Result, chain};
use crate::format::sha256;
use crate::store::Store;

pub(crate) const LOCKS: &str = "locks";
pub(crate) const RENEW_EVERY: Duration = Duration::from_mins(1);
/// A longer gap between two renewals ends the operation.
const VALID_FOR: Duration = Duration::from_mins(7);
pub(crate) const STALE_AFTER: Duration = Duration::from_mins(15);
/// A guarded change relies on a renewal of this age. GCS allows one write per second to an object.
const FRESH_FOR: Duration = Duration::from_secs(10);
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Shared,
    Exclusive,
}

pub(crate) struct Lock<'a> {
    store: &'a Store,
    mode: Mode,
    /// The path without its extension.
    stem: String,
    renewed: Mutex<Option<SystemTime>>,
    /// When the last successful renewal began, on this host's clock.
    sent: Mutex<Option<SystemTime>>,
}

impl<'a> Lock<'a> {
    /// A holder runs one operation at a time, so it ignores locks that it left behind.
    pub(crate) fn new(store: &'a Store, mode: Mode, holder: &str) -> Self {
        Self {
            store,
            mode,
            stem: format!("{LOCKS}/{}", sha256(holder.as_bytes())),
            renewed: Mutex::default(),
            sent: Mutex::default(),
        }
    }

    fn path(&self) -> String {
        format!("{}.{}", self.stem, if self.mode == Mode::Shared { "shared" } else { "exclusive" })
    }

    async fn renew(&self) -> Result<SystemTime> {
        self.confirm(self.write().await?).await
    }

    /// Returns when the write began.
    #[allow(clippy::disallowed_methods)] // the monotonic clock stands still while the host is suspended
    async fn write(&self) -> Result<SystemTime> {
        let sent = SystemTime::now();
        self.store.put(&self.path(), Bytes::new()).await.map(|()| sent)
    }

    /// Proves that the lock has been valid from its first write to its latest, and returns the time of that.
    async fn confirm(&self, sent: SystemTime) -> Result<SystemTime> {
        let now = self.store.modified(&self.path()).await?;
        let mut renewed = self.renewed.lock();
        if renewed.is_some_and(|before| now > before + VALID_FOR) {
            return Err(Error::LockExpired(self.store.url(&self.path())));
        }
        *self.sent.lock() = Some(sent);
        Ok(*renewed.insert(now))
    }

    /// Runs a change that is safe only under the lock. Its retries end before the lock can become stale.
    pub(crate) async fn guard<T>(&self, change: impl Future<Output = Result<T>>) -> Result<T> {
        let age = self.sent.lock().and_then(|sent| sent.elapsed().ok());
        if age.is_none_or(|age| age >= FRESH_FOR) {
            self.renew().await?;
        }
        tokio::time::timeout(VALID_FOR, change).await.map_err(|_| Error::LockExpired(self.store.url(&self.path())))?
    }

    /// Writes the lock, and returns the URL of a conflicting one. Only `None` grants access.
    pub(crate) async fn conflict(&self) -> Result<Option<String>> {
        let sent = self.write().await?;
        let (now, locks) = try_join(self.confirm(sent), self.store.list(LOCKS)).await?;
        for other in locks.objects {
            let path = other.location.as_ref();
            let is_live = now < SystemTime::from(other.last_modified) + STALE_AFTER;
            let excludes = self.mode == Mode::Exclusive || path.ends_with(".exclusive");
            if is_live && excludes && !path.starts_with(&self.stem) {
                return Ok(Some(self.store.url(path)));
            }
        }
        Ok(None)
    }

    /// Renews the lock while `work` runs, and removes it afterwards.
    pub(crate) async fn during<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let renewals = async {
            loop {
                tokio::time::sleep(RENEW_EVERY).await;
                if let Err(error) = self.renew().await {
                    return error;
                }
            }
        };
        let outcome = tokio::select! {
            outcome = work => outcome,
            error = renewals => Err(error),
        };
        if let Ok(Err(error)) = tokio::time::timeout(RELEASE_TIMEOUT, self.store.delete(&self.path())).await {
            tracing::debug!(error = chain(&error), "cannot remove a lock; it will expire");
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::location::S3Access;
    use crate::progress::Monitor;

    #[tokio::test]
    async fn a_guarded_change_renews_only_a_lock_that_is_not_fresh() {
        let directory = tempfile::tempdir().unwrap();
        let location = format!("file://{}", directory.path().display()).parse().unwrap();
        let store = Store::open(location, &S3Access::default(), Monitor::new(Duration::ZERO)).unwrap();
        let lock = Lock::new(&store, Mode::Exclusive, "test");
        lock.renew().await.unwrap();
        let (path, sent) = (lock.path(), lock.sent.lock().unwrap());
        store.delete(&path).await.unwrap();
        let rewritten = lock.guard(store.head(&path)).await.unwrap().is_some();
        assert!(!rewritten || sent.elapsed().unwrap() >= FRESH_FOR);
        *lock.sent.lock() = Some(sent - FRESH_FOR);
        assert!(lock.guard(store.head(&path)).await.unwrap().is_some());
    }
}
