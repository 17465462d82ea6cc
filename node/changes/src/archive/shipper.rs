//! Ships the changes of the shards that this node leads.
//!
//! The archive holds the cursor, and applies a shipment only at the position that it names. A repeated shipment, or that of a former
//! leader, therefore has no effect, and a new leader continues from the archive's positions.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thermocline_authority_client::{Shipment, Shipped};
use thermocline_kv::{ErrorKind, Result, printable};
use thermocline_proto::replica::v1::FeedStep;
use thermocline_shard::ShardId;
use thermocline_shard::feed::{Cursor, Span, Tail, UNSYNCED};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::shipments::shipments;
use super::{Archiver, relink};
use crate::feed::strings::{self, LargeStrings};
use crate::feed::{Poll, Polled};

/// A shard ships one page for each block of the archive, so the page size bounds its throughput.
const PAGE_BYTES: u32 = 2 << 20;
const LEADERSHIP_INTERVAL: Duration = Duration::from_millis(250);
/// Changes are batched for this long once the archive has caught up.
const BATCH_TIME: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a node that is down, and may have the missing changes, delays a resync.
const HISTORY_GRACE: Duration = Duration::from_secs(60);

/// A shard for as long as this node leads it with one range.
pub(super) struct LedShard {
    pub(super) id: ShardId,
    pub(super) span: Span,
    pub(super) progress: Mutex<Progress>,
    tail: Arc<Tail>,
    pub(super) ended: CancellationToken,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Progress {
    /// `None` while the archive has all changes.
    behind_since: Option<Instant>,
    pub(super) error: Option<String>,
    /// The stubs that the last recall found.
    pub(super) stubs: Option<u64>,
}

impl Progress {
    pub(super) fn lag(&self) -> Duration {
        self.behind_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Archiver {
    pub(super) async fn ship_led_shards(self: &Arc<Self>) {
        let mut shippers = JoinSet::new();
        self.led.lock().clear();
        loop {
            for shard in self.update_led_shards() {
                let (archiver, ended) = (Arc::clone(self), shard.ended.clone());
                shippers.spawn(ended.run_until_cancelled_owned(async move {
                    // After a panic, the next round replaces the shipper.
                    let _ended = shard.ended.clone().drop_guard();
                    Box::pin(archiver.keep_shipping(&shard)).await;
                }));
            }
            while shippers.try_join_next().is_some() {}
            let lag = self.led_shards().iter().map(|shard| shard.progress.lock().lag()).max();
            self.metrics.lag.set(lag.unwrap_or_default().as_secs_f64());
            sleep(LEADERSHIP_INTERVAL).await;
        }
    }

    /// Returns the shards that need a shipper.
    fn update_led_shards(&self) -> Vec<Arc<LedShard>> {
        let mut led = self.led.lock();
        let (mut former, mut added) = (std::mem::take(&mut *led), Vec::new());
        for resident in self.cluster.host.all().into_iter().filter(|resident| resident.replica().leads()) {
            let (id, span) =
                (resident.shard(), resident.descriptor().and_then(|descriptor| Span::of(&descriptor.range)));
            let Some((span, tail)) = span.zip(self.cluster.journal.tail(resident.replica().id())) else { continue };
            if former.get(&id).is_some_and(|known| {
                known.span == span && Arc::ptr_eq(&known.tail, &tail) && !known.ended.is_cancelled()
            }) {
                led.extend(former.remove_entry(&id));
                continue;
            }
            let progress = Mutex::new(Progress { behind_since: Some(Instant::now()), ..Progress::default() });
            let shard = Arc::new(LedShard { id, span, progress, tail, ended: CancellationToken::new() });
            led.insert(id, Arc::clone(&shard));
            added.push(shard);
        }
        former.values().for_each(|shard| shard.ended.cancel());
        added
    }

    async fn keep_shipping(&self, shard: &LedShard) {
        loop {
            if let Err(error) = self.ship_until_conflict(shard).await
                && shard.progress.lock().error.replace(error.message().to_owned()).is_none()
            {
                tracing::warn!(shard = shard.id.0, %error, "cannot ship changes to the archive; retrying");
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn ship_until_conflict(&self, shard: &LedShard) -> Result<()> {
        let (mut confirmed, floor) = self.confirmed_and_floor(&shard.span).await?;
        // In this order, because a restore fences its keys before it raises the versions.
        let head = shard.tail.head().borrow().as_ref().map_or(0, |head| head.position);
        let is_restoring = self.cluster.book.restores().is_some_and(|unfinished| !unfinished.restores.is_empty());
        // As `confirmed`, but without the positions that the feed no longer reaches.
        let (mut cursor, mut has_backlog) = (relink::starting_cursor(&confirmed, floor, head, is_restoring)?, true);
        loop {
            let unsynced = cursor.unsynced().filter(|_| !has_backlog);
            if !has_backlog && unsynced.is_none() {
                shard.wait_for_changes(&cursor).await;
            }
            let permit = self.shipping.acquire().await;
            let poll = match &unsynced {
                Some(span) => Poll::bulk(cursor.slice(span), FeedStep::Snapshot),
                None => Poll::bulk(cursor.clone(), FeedStep::Changes),
            };
            let mut page = self.read(poll.cursor.clone(), poll.step).await?;
            strings::expand(&poll, &mut page, LargeStrings::AsStored)?;
            relink::check_versions(&page.changes, floor)?;
            if self.ship(shipments(&confirmed, &page.cursor, &page.changes, unsynced.is_some()), &mut confirmed).await?
                == Shipped::Conflict
            {
                return Ok(());
            }
            drop(permit);
            cursor.update(&page.cursor);
            if let Some(missing) = &page.missing {
                if !self.is_lost(&confirmed.slice(missing)).await? {
                    return Ok(());
                }
                self.report_resync(missing);
                cursor.set(missing, UNSYNCED);
            }
            has_backlog = page.complete_at.is_none();
            let mut progress = shard.progress.lock();
            if !page.changes.is_empty() {
                progress.error = None;
            }
            if !has_backlog && cursor.unsynced().is_none() {
                (progress.behind_since, progress.error) = (page.complete_at, None);
            }
        }
    }

    pub(super) async fn read(&self, cursor: Cursor, step: FeedStep) -> Result<Polled> {
        let poll = Poll { page_bytes: Some(PAGE_BYTES), ..Poll::bulk(cursor, step) };
        self.feed.read(poll, Some(self.cluster.book.me()), Duration::ZERO).await
    }

    /// Whether the changes after a cursor are really gone. A node that is down may have them, or a former leader may have shipped them.
    async fn is_lost(&self, cursor: &Cursor) -> Result<bool> {
        let poll = Poll { keys_only: true, ..Poll::bulk(cursor.clone(), FeedStep::Changes) };
        let is_missing = self.feed.read(poll, None, HISTORY_GRACE).await?.missing.is_some();
        Ok(is_missing && self.confirmed(&cursor.span()).await? == *cursor)
    }

    async fn ship(&self, shipments: Vec<Shipment>, confirmed: &mut Cursor) -> Result<Shipped> {
        for shipment in shipments {
            if shipment.through < shipment.after {
                return Err(ErrorKind::Precondition.error(
                    "the archive has later versions than this cluster; a re-created cluster needs a new Authority pool",
                ));
            }
            let span = Span { start: shipment.start.clone(), end: shipment.end.clone() };
            let (through, changes) = (shipment.through, shipment.changes.len());
            if self.authority.ship(shipment).await.map_err(|error| self.failed(&error))? == Shipped::Conflict {
                return Ok(Shipped::Conflict);
            }
            confirmed.set(&span, through);
            self.metrics.shipped.inc_by(changes as u64);
        }
        Ok(Shipped::Applied)
    }

    fn report_resync(&self, missing: &Span) {
        self.metrics.resyncs.inc();
        tracing::error!(
            start = %printable(&missing.start),
            end = %printable(&missing.end),
            "no node has the changes that the archive needs next; it gets a snapshot, without the versions in between"
        );
    }
}

impl LedShard {
    /// An idle shard costs neither a read barrier nor a block of the archive.
    async fn wait_for_changes(&self, shipped: &Cursor) {
        let (position, mut heads) = (shipped.parts().map(|(_, position)| position).min(), self.tail.head());
        while heads.borrow_and_update().as_ref().map(|head| head.position) <= position {
            self.progress.lock().behind_since = None;
            // The sender is in `tail`, so this cannot fail.
            let _ = heads.changed().await;
        }
        self.progress.lock().behind_since.get_or_insert_with(Instant::now);
        sleep(BATCH_TIME).await;
    }
}
