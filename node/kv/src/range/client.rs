//! Range reads of clients: a streamed scan of one snapshot, or a single page.

use std::sync::Arc;

use prost::Message;
use thermocline_engine::{Cancel, Engine, EngineError, HeldSnapshot, KeyRange, RangeSnapshot, Scan, ScanOptions};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::{device_marker, v1};
use thermocline_shard::operation::{api_type, detailed, is_expired, is_string_head};
use thermocline_structures::keys::PREFIX as MAPPED_KEYS;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Duration, Instant, sleep, sleep_until};

use super::RangeReader;
use crate::visibility::{Archive, Filter, STUBS_PER_FETCH, Visibility, string_value};
use crate::{ErrorKind, Result};

/// An eviction waits for a younger snapshot to end, which costs less than a spill.
const SPILL_AFTER: Duration = Duration::from_millis(100);
/// A scan that has waited this long for its client is stalled. An eviction under full write load waits longer for it.
const STALLED_AFTER: Duration = Duration::from_millis(250);
/// A longer seek has probably waited for the slowest device.
const SLOW_SEEK: Duration = Duration::from_millis(4);
/// Records of one chunk, at most.
const CHUNK_RECORDS: usize = 1000;
/// The cost of a record beyond its key and value.
const RECORD_OVERHEAD: usize = 32;
/// A page of a scan ends once it has read this much.
const SCAN_PAGE_BYTES: usize = 1 << 20;
/// The memory of a record besides its encoding.
const OVERHEAD_BYTES: usize = 256;

/// Records, expired ones included, and the keys that were not read.
type Page = (Vec<v1::DetailedRecord>, Option<KeyRange>);

/// A scan that reads one snapshot in steps. It has no iterator between them.
pub struct ClientScan {
    /// `None` before the first step.
    snapshot: Option<ScanSnapshot>,
    view: ClientView,
}

enum ScanSnapshot {
    Pinning { snapshot: HeldSnapshot, taken: Instant },
    Spilling { snapshot: RangeSnapshot, _slot: OwnedSemaphorePermit },
}

struct ClientView {
    ranges: RangeReader,
    filter: Filter,
    archive: Archive,
    /// The engine's limit counts hidden records too, so it is lifted after the first one.
    has_skipped: bool,
}

/// One step of a [`ClientScan`]. It ends with the first chunk that is not [`Full`](ChunkEnd::Full).
pub struct Chunks<'a> {
    scan: Scan<'a>,
    view: &'a mut ClientView,
    /// The records that the client still wants.
    left: usize,
    keys_only: bool,
    is_limited: bool,
    hides_markers: bool,
}

pub struct Chunk {
    pub records: Vec<v1::Record>,
    pub bytes: usize,
    pub end: ChunkEnd,
}

/// Why a chunk ended.
#[derive(PartialEq, Eq)]
pub enum ChunkEnd {
    Full,
    Last,
    /// The iterator is ahead of the chunk, or has reached its limit early.
    Reseek,
    /// The chunk is empty, and the other Redis databases come next. They can be large, so the caller seeks past them.
    MappedKeys,
    /// The chunk is empty, because one of its records is [`Due`](Visibility::Due).
    Due,
}

impl RangeReader {
    /// A scan that skips the records that `filter` hides.
    pub const fn scan(self, filter: Filter, archive: Archive) -> ClientScan {
        ClientScan { snapshot: None, view: ClientView { ranges: self, filter, archive, has_skipped: false } }
    }

    pub(crate) async fn page(
        self,
        keys: &KeyRange,
        scan: &wire::ReadPage,
        now_ms: u64,
        deadline: Option<Instant>,
    ) -> Result<Page> {
        let (tier, keys, scan) = (self.slowest_tier(), keys.clone(), scan.clone());
        let read = move || scan_page(&self.engine, &keys, &scan, now_ms);
        Ok(self.pool.run_on(tier, OVERHEAD_BYTES, deadline, read).await??)
    }
}

impl ClientScan {
    /// Whether a chunk can end with [`ChunkEnd::Due`].
    pub const fn is_lagging(&self) -> bool {
        self.view.filter.is_lagging()
    }

    /// Starts a step on a blocking thread. The first one takes the snapshot.
    pub fn seek(&mut self, keys: &KeyRange, mut options: ScanOptions, cancel: Arc<Cancel>) -> Result<Chunks<'_>> {
        let (view, is_first, started) = (&mut self.view, self.snapshot.is_none(), Instant::now());
        let left = options.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        options.limit.take_if(|_| view.has_skipped);
        let snapshot = match self.snapshot.take() {
            Some(snapshot) => snapshot,
            None => ScanSnapshot::Pinning { snapshot: view.ranges.engine.hold_snapshot()?, taken: started },
        };
        let scan = match &*self.snapshot.insert(snapshot) {
            ScanSnapshot::Pinning { snapshot, .. } if is_first => snapshot.unconfined()?.scan(keys, options),
            ScanSnapshot::Pinning { snapshot, .. } => snapshot.unconfined()?.resume_scan(keys, options),
            ScanSnapshot::Spilling { snapshot, .. } => snapshot.resume_scan(keys, options),
        };
        if started.elapsed() > SLOW_SEEK {
            view.ranges.pool.note_client_read(view.ranges.slowest_tier());
        }
        let (scan, keys_only, is_limited) = (scan.cancelled_by(cancel), options.keys_only, options.limit.is_some());
        Ok(Chunks { scan, view, left, keys_only, is_limited, hides_markers: hides_markers(keys) })
    }

    /// Awaits `ready` between two steps. Meanwhile a snapshot that lasts gives up all but `rest`, and stops pinning the fastest tier.
    /// A scan that gets no slot to spill fails if it blocks an eviction while its client or the writers are stalled.
    pub async fn pause<T>(&mut self, rest: &KeyRange, ready: impl Future<Output = T>) -> Result<T> {
        let Some(ScanSnapshot::Pinning { taken, .. }) = self.snapshot else { return Ok(ready.await) };
        let (slots, mut ready) = (self.view.ranges.pool.spilling_scans(), Box::pin(ready));
        let slot = async move {
            // A new timer may not be ready at once, and would lose against a client that keeps up.
            if taken.elapsed() < SPILL_AFTER {
                sleep_until(taken + SPILL_AFTER).await;
            }
            slots.acquire_owned().await
        };
        let mut slot = Box::pin(slot);
        let slot = loop {
            let stalls_writers = taken.elapsed() > STALLED_AFTER && self.view.ranges.engine.is_write_stalled();
            let must_end = stalls_writers && self.blocks_eviction();
            tokio::select! {
                biased;
                slot = &mut slot => break slot.map_err(|_| EngineError::Cancelled)?,
                () = async {}, if must_end => {}
                outcome = &mut ready => return Ok(outcome),
                () = sleep(STALLED_AFTER) => {}
            }
            if self.blocks_eviction() {
                let message = "too many slow scans hold space in the fastest tier; resume the scan from the last key";
                return Err(ErrorKind::Unavailable.error(message));
            }
        };
        if let Some(ScanSnapshot::Pinning { snapshot, .. }) = self.snapshot.take() {
            self.snapshot = Some(ScanSnapshot::Spilling { snapshot: snapshot.confine(rest.clone()), _slot: slot });
        }
        Ok(ready.await)
    }

    fn blocks_eviction(&self) -> bool {
        matches!(&self.snapshot, Some(ScanSnapshot::Pinning { snapshot, .. }) if snapshot.blocks_eviction())
    }
}

impl Chunks<'_> {
    /// The next visible records, up to the one that reaches `target` bytes.
    pub fn read(&mut self, target: usize) -> Result<Chunk> {
        let (view, most) = (&mut *self.view, self.left.min(CHUNK_RECORDS));
        let (mut records, mut stubs, mut bytes, mut end) = (Vec::new(), Vec::new(), 0, ChunkEnd::Full);
        while bytes < target && records.len() < most && stubs.len() < STUBS_PER_FETCH {
            let Some((key, found)) = self.scan.next().transpose()? else {
                end = if self.is_limited && view.has_skipped { ChunkEnd::Reseek } else { ChunkEnd::Last };
                // The next step has no limit. Reading these records again there costs less than logging the time for a second chunk.
                if end == ChunkEnd::Reseek && view.filter.is_lagging() {
                    return Ok(Chunk { records: Vec::new(), bytes: 0, end });
                }
                break;
            };
            if key.starts_with(MAPPED_KEYS) {
                end = if records.is_empty() { ChunkEnd::MappedKeys } else { ChunkEnd::Reseek };
                break;
            }
            let is_hidden = self.hides_markers && device_marker::is_marker(&key);
            match if is_hidden { Visibility::Hidden } else { view.filter.judge(found.value.attributes()) } {
                Visibility::Hidden => {
                    view.has_skipped = true;
                    continue;
                }
                Visibility::Due => return Ok(Chunk { records: Vec::new(), bytes: 0, end: ChunkEnd::Due }),
                Visibility::Stub if !self.keys_only => stubs.push(records.len()),
                _ => {}
            }
            let is_head = is_string_head(api_type(found.value.attributes().record_type), &found.value);
            let mut record = v1::Record { key, value: found.value.into(), version: found.version };
            if is_head {
                match string_value(&record.key, &record.value) {
                    Ok(value) => record.value = value,
                    Err(error) if records.is_empty() => return Err(error),
                    // The client gets the records before it first.
                    Err(_) => {
                        end = ChunkEnd::Reseek;
                        break;
                    }
                }
            }
            view.ranges.pool.value_sizes().saw(record.value.len());
            bytes += size_of_record(&record);
            records.push(record);
        }
        self.left -= records.len();
        if stubs.is_empty() {
            return Ok(Chunk { records, bytes, end });
        }
        let wanted = stubs.iter().map(|index| records[*index].clone()).collect();
        let fetched = Handle::current().block_on(view.archive.fetch_some(wanted, true))?;
        let all = records.len();
        records.truncate(stubs.get(fetched.len()).copied().unwrap_or(all));
        stubs.into_iter().zip(fetched).for_each(|(index, record)| records[index] = record);
        bytes = truncate(&mut records, target);
        end = if records.len() < all { ChunkEnd::Reseek } else { end };
        Ok(Chunk { records, bytes, end })
    }
}

/// Only a read of their own range shows the markers of devices.
pub(super) fn hides_markers(keys: &KeyRange) -> bool {
    !keys.end().is_some_and(|end| device_marker::is_marker_range(keys.start(), end))
}

/// The memory of a record in a chunk.
#[inline]
pub fn size_of_record(record: &v1::Record) -> usize {
    record.key.len() + record.value.len() + RECORD_OVERHEAD
}

/// Drops the records after the one that reaches `target`, and returns the size of the rest.
fn truncate(records: &mut Vec<v1::Record>, target: usize) -> usize {
    let mut bytes = 0;
    records.retain(|record| {
        let fits = bytes < target;
        bytes += if fits { size_of_record(record) } else { 0 };
        fits
    });
    bytes
}

fn scan_page(engine: &Engine, keys: &KeyRange, scan: &wire::ReadPage, now_ms: u64) -> Result<Page, EngineError> {
    let wire::ReadPage { reverse, keys_only, limit, .. } = *scan;
    let snapshot = engine.snapshot()?;
    let (mut records, mut bytes, mut live) = (Vec::new(), 0, 0);
    let options = ScanOptions { reverse, keys_only, ..ScanOptions::default() };
    let found = if keys_only { snapshot.peek_scan(keys, options) } else { snapshot.scan(keys, options) };
    for found in found {
        let (key, record) = found?;
        let record = detailed(key.clone(), record);
        bytes += record.encoded_len() + OVERHEAD_BYTES;
        live += u64::from(!is_expired(record.expires_at_ms, now_ms));
        records.push(record);
        if bytes >= SCAN_PAGE_BYTES || live >= limit {
            let rest = if reverse { keys.until_key(&key) } else { keys.from_key(&[&key[..], &[0]].concat()) };
            return Ok((records, Some(rest)));
        }
    }
    Ok((records, None))
}
