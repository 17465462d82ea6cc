//! Walks the led shards to replace values with stubs, or stubs with values.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_kv::{ErrorKind, Result};
use thermocline_proto::replica::v1::{FeedChange, FeedStep};
use thermocline_proto::v1::{self, ArchiveMode, ArchivePolicy, RecordType};
use thermocline_shard::feed::{Cursor, Span, UNSYNCED};
use tokio::time::{Instant, sleep};

use super::Archiver;
use super::cold::{cold_positions, is_worth_archiving};
use super::shipper::LedShard;
use crate::calls::blocking;

const MAX_SWEEP_INTERVAL: Duration = Duration::from_hours(1);
const RECALL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const PROMOTION_INTERVAL: Duration = Duration::from_millis(200);

impl Archiver {
    pub(super) async fn follow_policy(&self) {
        let mut policies = self.policy.subscribe();
        loop {
            let policy = *policies.borrow_and_update();
            tokio::select! {
                biased;
                _ = policies.changed() => {}
                () = Box::pin(self.keep_sweeping(policy)) => {}
            }
        }
    }

    async fn keep_sweeping(&self, policy: ArchivePolicy) {
        loop {
            let swept = match policy.mode() {
                ArchiveMode::Paused => std::future::pending().await,
                ArchiveMode::Archive => self.archive_cold(Duration::from_secs(policy.cold_after_seconds)).await,
                ArchiveMode::Recall => self.recall_all().await,
            };
            if let Err(error) = swept {
                tracing::warn!(mode = ?policy.mode(), %error, "an archive sweep failed; retrying");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn archive_cold(&self, cold_after: Duration) -> Result<()> {
        let aged = self.confirmed(&Span::ALL).await?;
        sleep(cold_after.min(MAX_SWEEP_INTERVAL)).await;
        let engine = Arc::clone(self.cluster.host.store());
        let heat = blocking(move || engine.heat(0, usize::MAX)).await?;
        let cold = cold_positions(aged, heat.ranges.into_iter().map(|(range, _)| range), cold_after);
        for shard in self.led_shards() {
            let parts: Vec<_> = cold.slice(&shard.span).parts().filter(|(_, position)| *position != UNSYNCED).collect();
            for (span, position) in parts {
                match self.archive(&shard, span, |record| is_worth_archiving(record, position)).await {
                    Err(_) if shard.ended.is_cancelled() => break,
                    archived => archived?,
                };
            }
        }
        Box::pin(self.recall_pinned()).await
    }

    /// Recalls the values that were archived before a rule pinned them.
    async fn recall_pinned(&self) -> Result<()> {
        let mut pinned = self.cluster.book.prefixes.load().ranges(|rule| !rule.slowest_tier.is_empty());
        pinned.retain(|range| self.cluster.host.store().is_pinned(range.start()));
        for shard in self.led_shards() {
            for range in &pinned {
                let span = Span::new(range.start(), range.end().unwrap_or_default());
                if let Some(part) = span.and_then(|span| span.intersection(&shard.span)) {
                    self.recall(part).await?;
                }
            }
        }
        Ok(())
    }

    /// Replaces the selected, unpinned values of a span with stubs, and returns their number. Each is first read back from the archive.
    ///
    /// It ends with the node's leadership, because the next leader may already recall.
    pub(super) async fn archive(
        &self,
        shard: &LedShard,
        span: Span,
        selects: impl Fn(&FeedChange) -> bool,
    ) -> Result<u64> {
        let archived = shard.ended.run_until_cancelled(Box::pin(self.archive_pages(span, selects))).await;
        archived
            .ok_or_else(|| ErrorKind::Aborted.error(format!("the leader or the range of {} has changed", shard.id)))?
    }

    async fn archive_pages(&self, span: Span, selects: impl Fn(&FeedChange) -> bool) -> Result<u64> {
        let (mut rest, mut archived) = (Some(span), 0);
        while let Some(mut records) = self.next_page(&mut rest, RecordType::Plain).await? {
            records.retain(|record| selects(record) && !self.cluster.host.store().is_pinned(&record.key));
            while !records.is_empty() {
                let values = self.reader.look_up(&versions(&records)).await?;
                let pairs = records.drain(..values.len()).zip(values);
                let same = pairs.filter(|(record, value)| value.as_ref() == Some(&record.value));
                let same: Vec<_> = same.map(|(record, _)| (record.key, record.version)).collect();
                let count = same.len();
                self.feed.store.archive(same).await?;
                self.metrics.archived.inc_by(count as u64);
                archived += count as u64;
            }
        }
        Ok(archived)
    }

    /// A recall skips locked records, so a shard is done only after a pass that finds no stub.
    async fn recall_all(&self) -> Result<()> {
        let shards = self.led_shards();
        // Also lets the last proposals of an archive sweep land.
        sleep(RECALL_INTERVAL).await;
        let mut result = Ok(());
        for shard in shards {
            if shard.progress.lock().stubs != Some(0) {
                let found = self.recall(shard.span.clone()).await;
                let counted = found.map(|found| shard.progress.lock().stubs = Some(found));
                result = result.and(counted);
            }
        }
        result
    }

    /// A lost value fails it only after the others are back.
    async fn recall(&self, span: Span) -> Result<u64> {
        let (mut rest, mut found, mut loss) = (Some(span), 0, None);
        while let Some(records) = self.next_page(&mut rest, RecordType::Archived).await? {
            found += records.len() as u64;
            let mut stubs = versions(&records);
            while !stubs.is_empty() {
                let mut fetched = Vec::new();
                for record in self.reader.take_some(&mut stubs).await? {
                    match record {
                        Ok(record) => fetched.push(record),
                        Err(error) => loss = Some(error),
                    }
                }
                self.store_again(fetched).await?;
            }
        }
        loss.map_or(Ok(found), Err)
    }

    pub(super) async fn promote(&self) {
        loop {
            sleep(PROMOTION_INTERVAL).await;
            if let Err(error) = self.store_again(self.reader.take_hot()).await {
                tracing::debug!(%error, "cannot promote archived values; later reads will retry");
            }
        }
    }

    async fn store_again(&self, records: Vec<v1::Record>) -> Result<()> {
        let count = records.len();
        self.feed.store.recall(records).await?;
        self.metrics.recalled.inc_by(count as u64);
        Ok(())
    }

    /// Takes the first page off `rest`, and returns its live records of one type. A sweep reads for at most half of its time.
    async fn next_page(&self, rest: &mut Option<Span>, wanted: RecordType) -> Result<Option<Vec<FeedChange>>> {
        let Some(span) = rest.take() else { return Ok(None) };
        let started = Instant::now();
        let mut page = self.read(Cursor::new(span.clone(), UNSYNCED), FeedStep::Snapshot).await?;
        *rest = Span::new(&page.cursor.span().end, &span.end);
        page.changes.retain(|record| record.record_type == i32::from(wanted));
        sleep(started.elapsed()).await;
        Ok(Some(page.changes))
    }
}

fn versions(records: &[FeedChange]) -> Vec<(Bytes, u64)> {
    records.iter().map(|record| (record.key.clone(), record.version)).collect()
}
