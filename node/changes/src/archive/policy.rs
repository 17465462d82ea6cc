//! The operator's commands to the archiver, and its status.

use futures::future::BoxFuture;
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::v1::{self, ArchiveMode};

use super::Archiver;
use crate::feed::requested_span;

impl Archiver {
    pub fn set_policy(&self, policy: v1::ArchivePolicy) -> Result<v1::ArchiveStatus> {
        let mode = ArchiveMode::try_from(policy.mode)
            .map_err(|_| ErrorKind::Invalid.error(format!("mode {} is unknown", policy.mode)))?;
        if mode == ArchiveMode::Archive && policy.cold_after_seconds == 0 {
            return Err(ErrorKind::Invalid.error("cold_after_seconds must be at least 1"));
        }
        if self.policy.send_if_modified(|current| std::mem::replace(current, policy) != policy) {
            self.led_shards().iter().for_each(|shard| shard.progress.lock().stubs = None);
        }
        Ok(self.status())
    }

    /// Archives the values of a range in the shards that this node leads, and returns their number.
    #[inline(never)]
    pub fn archive_range<'a>(&'a self, start: &'a [u8], end: &'a [u8]) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            let span = requested_span(start, end)?;
            let archive = async {
                let mut records = 0;
                for shard in self.led_shards() {
                    let Some(part) = shard.span.intersection(&span) else { continue };
                    records += self.archive(&shard, part, |_| true).await?;
                }
                Ok(records)
            };
            let mut policies = self.policy.subscribe();
            tokio::select! {
                biased;
                _ = policies.wait_for(|policy| policy.mode() == ArchiveMode::Recall) => {
                    Err(ErrorKind::Precondition.error("the archive's values are being recalled"))
                }
                records = archive => records,
            }
        })
    }

    pub fn status(&self) -> v1::ArchiveStatus {
        let shards = self.led_shards().into_iter().map(|shard| {
            let progress = shard.progress.lock().clone();
            v1::ShardArchiveStatus {
                shard: shard.id.0,
                lag_ms: u64::try_from(progress.lag().as_micros().div_ceil(1000)).unwrap_or(u64::MAX),
                stubs: progress.stubs,
                error: progress.error.unwrap_or_default(),
            }
        });
        v1::ArchiveStatus { shards: shards.collect(), policy: Some(*self.policy.borrow()) }
    }
}
