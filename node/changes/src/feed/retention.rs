//! `Cuts.RetainChanges`, and the upkeep of this node's backup spool.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use thermocline_cluster::Cluster;
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::v1;
use thermocline_shard::feed::Retention;
use tokio::time::{Instant, sleep};

use super::Feed;
use super::changes::cursor_of;
use crate::calls::broadcast;

const MAX_CONSUMER_BYTES: usize = 1024;
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(1);
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

impl Feed {
    /// The request's header must be marked as forwarded.
    #[inline(never)]
    pub fn retain_changes(&self, request: v1::RetainChangesRequest, may_forward: bool) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if !(1..=MAX_CONSUMER_BYTES).contains(&request.consumer.len()) {
                return Err(ErrorKind::Invalid.error(format!("consumer must have 1 to {MAX_CONSUMER_BYTES} bytes")));
            }
            let confirmed = cursor_of("after", request.after.as_ref())?;
            if may_forward {
                // A node that misses the call gets the consumer's next one. The other replicas retain its shards' changes meanwhile.
                let request = &request;
                let call = |node| async move {
                    self.cluster.lines.cuts(node).ok()?.retain_changes(request.clone()).await.ok()
                };
                broadcast(&self.cluster, BROADCAST_TIMEOUT, call).await;
            }
            let ttl = Duration::from_secs(request.ttl_seconds.into());
            let renewed = self.update_retention(move |retention| {
                retention.renew(&request.consumer, confirmed.as_ref(), ttl, Instant::now())
            });
            match renewed.await {
                Err(error) if error.kind() == io::ErrorKind::QuotaExceeded => {
                    return Err(ErrorKind::Overloaded.error(format!("cannot retain changes: {error}")));
                }
                // A cluster with full disks can still be backed up. If changes are lost, the consumer gets a gap.
                Err(error) => tracing::warn!(%error, "cannot retain changes on disk"),
                Ok(()) => {}
            }
            Ok(())
        })
    }

    /// Syncs and trims the spool while it has consumers.
    #[inline(never)]
    pub fn maintain_retention(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while let Some(retention) = self.cluster.journal.retention() {
                if !retention.is_idle()
                    && let Err(error) = self.update_retention(|retention| retention.spool().sync()).await
                {
                    tracing::warn!(%error, "cannot write the backup spool");
                }
                sleep(UPKEEP_INTERVAL).await;
            }
        })
    }

    /// Trims the spool after `work`, even if that fails.
    async fn update_retention(
        &self,
        work: impl FnOnce(&Retention) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let cluster = Arc::clone(&self.cluster);
        let update = move || -> io::Result<()> {
            let Some(retention) = cluster.journal.retention() else { return Ok(()) };
            let done = work(retention);
            retention.trim(room(&cluster, retention.spool().bytes())?, Instant::now())?;
            done
        };
        tokio::task::spawn_blocking(update).await?
    }
}

/// Half of the space that the device would have above its reserves without the spool. The spool thus shrinks as the data grows.
fn room(cluster: &Cluster, spooled: u64) -> io::Result<u64> {
    let (directory, log_reserve) = cluster.log_device();
    let tier_reserve = cluster.host.store().stats().tiers.first().map(|fastest| fastest.settings.reserve_bytes);
    let device = rustix::fs::statvfs(directory)?;
    let available = device.f_bavail.saturating_mul(device.f_frsize).saturating_add(spooled);
    Ok(available.saturating_sub(log_reserve.max(tier_reserve.unwrap_or_default())) / 2)
}
