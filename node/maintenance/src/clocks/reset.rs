//! Brings back a shard whose clock is in the future.
//!
//! 1. Delete every record and hash field that has expired by the shard's clock, so that an earlier clock cannot revive it.
//! 2. Log the reset, which applies only if the shard's clock and epoch are still the same.
//! 3. If requested, move the expiries that were counted from the wrong clock back with it.
//!
//! The shard serves throughout. A reset that ends before step 2 has only reclaimed space, and can be repeated.
//! It bypasses the fence of a restore, which may be waiting for it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use thermocline_cluster::{Cluster, Feature};
use thermocline_engine::{Engine, KeyRange, chain};
use thermocline_kv::restore_fence::bypass;
use thermocline_kv::{ErrorKind, KvError, Store};
use thermocline_proto::v1::{self, condition::Expected};
use thermocline_shard::ShardDescriptor;
use thermocline_shard::host::Resident;
use thermocline_shard::machine::{Answer, Applied};
use thermocline_shard::operation::{Change, is_expired};
use thermocline_shard::program::{change_of, entry_of};
use thermocline_structures::field_expiry::{Deadlines, key_expiry, with_key_expiry};
use tokio::sync::mpsc;
use tonic::Status;

use crate::expiry::fields;

const PAGE_RECORDS: usize = 1024;
/// A delete skips the keys that a transaction has locked, so a page may need several.
const DELETE_ATTEMPTS: usize = 8;
const CONCURRENT_SHIFTS: usize = 16;

pub(super) type Progress = mpsc::Sender<Result<v1::ResetShardClockResponse, Status>>;

/// One reset, on the shard's leader.
pub(super) struct Reset {
    cluster: Arc<Cluster>,
    store: Arc<Store>,
    resident: Arc<Resident<Engine>>,
    descriptor: ShardDescriptor,
    /// The shard's clock.
    from_ms: u64,
    /// The expiries that move back.
    shifted: RangeInclusive<u64>,
    is_dry_run: bool,
    counts: v1::ResetShardClockResponse,
}

/// The records with an expiry among the first ones of a range.
#[derive(Default)]
struct Page {
    /// Keys and versions.
    expired: Vec<(Bytes, u64)>,
    /// The hashes with expired fields.
    due_hashes: Vec<Bytes>,
    /// For each live record with an expiry, or with one of a field: whether it moves back.
    is_shifted: Vec<bool>,
    /// The first key that was not read.
    unread: Option<Bytes>,
}

impl Reset {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        store: Arc<Store>,
        request: v1::ResetShardClockRequest,
    ) -> Result<Self, Status> {
        let shard = thermocline_shard::ShardId(request.shard);
        if !request.dry_run {
            cluster.book.require(Feature::ClockReset)?;
        }
        let led = cluster.host.of_shard(shard).filter(|resident| resident.replica().leads());
        let Some((descriptor, resident)) = led.and_then(|resident| Some((resident.descriptor()?, resident))) else {
            return Err(Status::unavailable(format!("this node does not lead {shard}")));
        };
        let from_ms = resident.ledger().clock_ms();
        let shifted = from_ms.saturating_add(1)..=from_ms.saturating_add(request.shift_within_ms);
        let (is_dry_run, counts) = (request.dry_run, v1::ResetShardClockResponse::default());
        let reset = Self { cluster, store, resident, descriptor, from_ms, shifted, is_dry_run, counts };
        reset.target_ms().map(|_| reset)
    }

    /// Returns the final counts. A caller that goes away before the reset is logged cancels it.
    pub(super) async fn run(mut self, progress: &Progress) -> Result<v1::ResetShardClockResponse, Status> {
        self.delete_expired(progress).await?;
        if !self.is_dry_run {
            let to_ms = self.target_ms()?;
            let version = self.log(to_ms).await?;
            tracing::warn!(
                shard = self.descriptor.shard.0,
                from_ms = self.from_ms,
                to_ms,
                "the shard's clock was reset"
            );
            self.shift(self.from_ms - to_ms, version, progress).await.map_err(|cause| {
                let (shifted, cause) = (self.counts.shifted, cause.message());
                Status::unknown(format!("the clock was reset, but only {shifted} expiries were moved back: {cause}"))
            })?;
        }
        Ok(v1::ResetShardClockResponse { done: true, ..self.counts })
    }

    /// The trusted time, if the shard's clock is ahead of it.
    fn target_ms(&self) -> Result<u64, Status> {
        let time = self.cluster.clock.time();
        let now_ms = time.settled_ms().ok_or_else(|| {
            Status::unavailable("this node's clock is in doubt; correct the nodes' clocks and wait for them to agree")
        })?;
        let not_ahead = || Status::failed_precondition(format!("the clock of {} is not ahead", self.descriptor.shard));
        time.is_before(self.from_ms).then_some(now_ms).ok_or_else(not_ahead)
    }

    async fn delete_expired(&mut self, progress: &Progress) -> Result<(), Status> {
        let mut rest = Some(self.descriptor.range.clone());
        while let Some(range) = rest {
            if progress.is_closed() {
                return Err(Status::cancelled("the caller has closed the stream"));
            }
            let Page { expired, due_hashes, is_shifted, unread } = self.read(&range).await?;
            let shifted = is_shifted.iter().filter(|is_shifted| **is_shifted).count();
            self.counts.deleted += expired.len() as u64;
            self.counts.shifted += shifted as u64;
            self.counts.kept += (is_shifted.len() - shifted) as u64;
            if !self.is_dry_run {
                self.delete(&unread.as_ref().map_or_else(|| range.clone(), |end| range.until_key(end)), expired)
                    .await?;
                bypass(Box::pin(fields::reclaim(&self.store, &due_hashes, usize::MAX, |_, _| {}))).await?;
            }
            rest = unread.map(|key| range.from_key(&key));
            drop(progress.try_send(Ok(self.counts)));
        }
        Ok(())
    }

    /// Deletes the expired records of a page, until a read finds none in its range.
    async fn delete(&self, range: &KeyRange, mut expired: Vec<(Bytes, u64)>) -> Result<(), Status> {
        for _ in 0..DELETE_ATTEMPTS {
            if expired.is_empty() {
                return Ok(());
            }
            Box::pin(self.store.reclaim(std::mem::take(&mut expired))).await?;
            // New keys may have made the range longer than a page.
            let mut rest = Some(range.clone());
            while let Some(part) = rest {
                let page = self.read(&part).await?;
                expired.extend(page.expired);
                rest = page.unread.map(|key| part.from_key(&key));
            }
        }
        Err(Status::unavailable("transactions keep expired keys locked; the clock was not reset, try again"))
    }

    async fn read(&self, range: &KeyRange) -> Result<Page, Status> {
        let read = Box::pin(self.store.ranges().keys(&self.resident, range, PAGE_RECORDS)).await;
        let (records, unread) = read.map_err(read_failure)?;
        let mut page = Page { unread, ..Page::default() };
        for (key, record, deadlines) in records {
            let expiry = record.value.attributes().expires_at_ms;
            if is_expired(expiry, self.from_ms) {
                page.expired.push((key, record.version));
                continue;
            }
            if expiry != 0 || deadlines.is_some_and(|all| all.latest_ms > self.from_ms) {
                let has_shifted_fields = deadlines.is_some_and(|all| all.overlaps(&self.shifted));
                page.is_shifted.push(self.shifted.contains(&expiry) || has_shifted_fields);
            }
            page.due_hashes.extend(deadlines.filter(|all| all.earliest_ms <= self.from_ms).map(|_| key));
        }
        Ok(page)
    }

    /// Returns a version above those of all earlier writes.
    async fn log(&self, to_ms: u64) -> Result<u64, Status> {
        match self.resident.reset_clock(self.descriptor.epoch, self.from_ms, to_ms).await {
            Ok(Applied::Writes(answers)) => match answers[..] {
                [Answer::Written { version }] => Ok(version),
                _ => Err(Status::internal(format!("the shard refused the reset: {answers:?}"))),
            },
            Ok(Applied::Refused(reason)) => Err(Status::unavailable(format!("{reason}; its clock was not reset"))),
            Ok(other) => Err(Status::internal(format!("the shard refused the reset: {other:?}"))),
            Err(error) => Err(Status::unknown(format!("the reset may or may not take effect: {}", chain(&error)))),
        }
    }

    /// Moves back the expiries of the records up to `version`. A later write may have counted from the right clock.
    async fn shift(&mut self, by_ms: u64, version: u64, progress: &Progress) -> Result<(), Status> {
        let planned = std::mem::take(&mut self.counts.shifted);
        let (mut start, end) =
            (self.descriptor.range.start().to_vec(), self.descriptor.range.end().unwrap_or_default());
        while !self.shifted.is_empty() {
            let mut records = bypass(Box::pin(self.store.scan(&start, end, false, PAGE_RECORDS, true))).await?;
            let Some(last) = records.last() else { break };
            start = [&last.key[..], &[0]].concat();
            // Only its value shows whether a collection has fields with deadlines.
            records.retain(|record| {
                let may_shift =
                    self.shifted.contains(&record.expires_at_ms) || record.r#type() == v1::RecordType::Collection;
                record.version <= version && may_shift
            });
            let shift = |record| shift_one(&self.store, record, &self.shifted, by_ms);
            let shifts: Vec<_> = records.into_iter().map(shift).collect();
            let mut outcomes = stream::iter(shifts).buffer_unordered(CONCURRENT_SHIFTS);
            while let Some(outcome) = outcomes.next().await {
                self.counts.shifted += u64::from(outcome?);
                drop(progress.try_send(Ok(self.counts)));
            }
            drop(progress.try_send(Ok(self.counts)));
        }
        self.counts.kept += planned.saturating_sub(self.counts.shifted);
        Ok(())
    }
}

/// Moves back those expiries of a record and of its fields that lie within `times`, unless it has changed since it was listed. Returns
/// whether it did.
async fn shift_one(
    store: &Store,
    listed: v1::DetailedRecord,
    times: &RangeInclusive<u64>,
    by_ms: u64,
) -> Result<bool, Status> {
    let found = bypass(Box::pin(store.peek(listed.key.clone()))).await?;
    let Some(entry) = found.filter(|record| record.version == listed.version).map(entry_of) else { return Ok(false) };
    let deadlines = (listed.r#type() == v1::RecordType::Collection).then(|| Deadlines::of_head(&entry.value)).flatten();
    let (key, expiry) = (listed.key, key_expiry(&entry));
    if times.contains(&expiry) {
        let unchanged = v1::Condition { key: key.clone(), expected: Some(Expected::VersionEquals(listed.version)) };
        let change =
            Change { frees_space: true, ..change_of((key.clone(), Some(with_key_expiry(entry, expiry - by_ms)))) };
        if bypass(Box::pin(store.write(vec![unchanged], vec![change]))).await?.condition_failed.is_some() {
            return Ok(false);
        }
    }
    let has_fields = deadlines.is_some_and(|all| all.overlaps(times));
    Ok((has_fields && bypass(Box::pin(fields::shift(store, &key, times, by_ms))).await?) || times.contains(&expiry))
}

fn read_failure(error: KvError) -> Status {
    match error.kind() {
        ErrorKind::Unavailable => Status::unavailable(format!("{error}; the clock was not reset, try again")),
        _ => error.into(),
    }
}
