//! Syncs the spool, and trims it to the changes that the archive lacks. Followers do so too.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use thermocline_shard::feed::{Span, Spool};
use tokio::time::sleep;

use super::Archiver;

const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const TRIM_INTERVAL: Duration = Duration::from_secs(2);

impl Archiver {
    pub(super) async fn sync_spool(&self) {
        while let Some(spool) = self.cluster.journal.spool() {
            self.metrics.spool.set(spool.bytes() as f64);
            self.metrics.spool_limit.set(spool.limit() as f64);
            self.with_spool(Spool::sync).await;
            sleep(SYNC_INTERVAL).await;
        }
    }

    pub(super) async fn trim_spool(&self) {
        while let Some(spool) = self.cluster.journal.spool() {
            // The shippers report an outage.
            if spool.bytes() > 0
                && let Ok(confirmed) = self.confirmed(&Span::ALL).await
            {
                self.with_spool(move |spool| spool.release(&confirmed)).await;
            }
            sleep(TRIM_INTERVAL).await;
        }
    }

    async fn with_spool(&self, work: impl FnOnce(&Spool) -> io::Result<()> + Send + 'static) {
        let journal = Arc::clone(&self.cluster.journal);
        let done = tokio::task::spawn_blocking(move || journal.spool().map_or(Ok(()), work)).await;
        if let Err(error) = done.unwrap_or_else(|error| Err(error.into())) {
            self.metrics.errors.inc();
            tracing::warn!(%error, "cannot write the archive spool");
        }
    }
}
