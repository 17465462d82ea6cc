//! Records as the engine has them: with elements, stubs and their placement.

use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{Engine, KeyRange, RangeSnapshot, Record, RecordType, ScanOptions, TieredPage, chain};
use thermocline_shard::feed::{Span, Tail};
use thermocline_shard::host::{Consistency, Resident};
use thermocline_shard::operation::is_expired;
use thermocline_structures::field_expiry::Deadlines;
use tokio::time::{Duration, Instant};

use super::{RangeReader, confirmed};
use crate::{ErrorKind, Result};

/// A record without its value, and the deadlines of its fields if it is a hash.
type Listed = (Bytes, Record, Option<Deadlines>);

/// The first page waits at most this long for its turn: a feed poll reads only that one, and loses its place when it times out.
const FIRST_TURN_WAIT: Duration = Duration::from_secs(3);

/// A range at one feed position. Later splits, moves and leader changes do not affect it.
pub struct StoredPages {
    ranges: RangeReader,
    snapshot: Arc<RangeSnapshot>,
    position: u64,
    next: Option<Vec<u8>>,
    start_by: Option<Instant>,
    now_ms: u64,
}

impl RangeReader {
    /// The records that have expired neither by `now_ms` nor by the shard's clock.
    pub async fn stored(
        &self,
        resident: &Arc<Resident<Engine>>,
        range: KeyRange,
        consistency: Consistency,
        tail: Arc<Tail>,
        now_ms: u64,
    ) -> Result<StoredPages> {
        let (engine, span, keys) = (self.engine.clone(), Span::of(&range), range.clone());
        let open = |_, clock_ms| async move {
            // It waits for the replica's apply, and reads no device.
            let taken = tokio::task::spawn_blocking(move || tail.snapshot(&span?, || engine.hold_snapshot())).await;
            let (position, snapshot) = taken
                .map_err(|error| ErrorKind::Unavailable.error(chain(&error)))?
                .ok_or_else(|| ErrorKind::Unavailable.error("the shard has changed or its replica is stalled"))?;
            let (next, snapshot) = (Some(range.start().to_vec()), Arc::new(snapshot?.confine(range)));
            let start_by = Some(Instant::now() + FIRST_TURN_WAIT);
            Ok(StoredPages { ranges: self.clone(), snapshot, position, next, start_by, now_ms: now_ms.max(clock_ms) })
        };
        confirmed(resident, &keys, consistency, open).await
    }

    /// A leader's first `limit` records without their values, expired or not, and the key after them.
    pub async fn keys(
        &self,
        resident: &Arc<Resident<Engine>>,
        range: &KeyRange,
        limit: usize,
    ) -> Result<(Vec<Listed>, Option<Bytes>)> {
        let (keys, options) = (range.clone(), ScanOptions { keys_only: true, ..ScanOptions::default() });
        let list = move |engine: &Engine| {
            let (snapshot, mut records) = (engine.snapshot()?, Vec::new());
            for found in snapshot.peek_scan(&keys, options).take(limit + 1) {
                let (key, record) = found?;
                let is_head = record.value.attributes().record_type == RecordType::Collection;
                let head = is_head.then(|| snapshot.peek_scan(&KeyRange::single(&key), ScanOptions::default()).next());
                let deadlines = head.flatten().transpose()?.and_then(|(_, head)| Deadlines::of_head(&head.value));
                records.push((key, record, deadlines));
            }
            Ok(records)
        };
        let read = |_, _| self.bulk(list);
        let mut records = confirmed(resident, range, Consistency::Leader, read).await?;
        let unread = records.get(limit).map(|(key, ..)| key.clone());
        records.truncate(limit);
        Ok((records, unread))
    }
}

impl StoredPages {
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// Reads about `bytes` more. The last page has no `next`.
    pub async fn next(&mut self, bytes: usize) -> Result<TieredPage> {
        let Some(from) = self.next.clone() else { return Ok(TieredPage::default()) };
        self.snapshot.release_before(&from);
        let snapshot = Arc::clone(&self.snapshot);
        let read = move || snapshot.page(&from, bytes);
        let mut page = self.ranges.pool.run_bulk(self.ranges.slowest_tier(), self.start_by.take(), read).await??;
        page.records.retain(|record| !is_expired(record.attributes.expires_at_ms, self.now_ms));
        self.next.clone_from(&page.next);
        Ok(page)
    }
}
