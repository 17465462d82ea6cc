//! Reads a scan from one snapshot of this node's engine.
//!
//! The scan runs in steps. A step takes a worker, seeks to the position and sends chunks for as long as the client keeps up.
//! Between steps only the snapshot remains: an iterator would pin memtables and blocks.

use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::{Cancel, EngineError, KeyRange, Scan, ScanOptions, Snapshot};
use thermocline_kv::visibility::{Archive, Filter, STUBS_PER_FETCH, Visibility};
use thermocline_proto::{device_marker, v1};
use thermocline_structures::keys::PREFIX as MAPPED_KEYS;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::Status;

use super::sink::{self, Sink};
use super::snapshot::OwnedSnapshot;
use super::{DataPlane, Position};
use crate::admission::{AdmissionError, AdmissionPool};
use crate::byte_bound::HeldBytes;
use crate::service::status;

/// Records of one chunk, at most.
const CHUNK_RECORDS: usize = 1000;
/// A step waits this long for the client to take a chunk, which saves a seek.
const CLIENT_WAIT: Duration = Duration::from_millis(5);
/// After this time a step leaves its worker to other scans.
const TIME_SLICE: Duration = Duration::from_millis(250);
/// Copies of a large value that a step holds at once: in its iterators and in the chunk.
const VALUES_HELD: usize = 3;

/// Called once the snapshot is taken. It checks that the snapshot may be served, and returns its staleness in milliseconds.
pub type Confirm = Box<dyn FnOnce() -> Result<u64, Status> + Send>;

/// How a scan treats records with attributes. A standalone node has none.
#[derive(Default)]
pub struct Presentation {
    /// Records that had expired by then are skipped.
    pub clock_ms: u64,
    pub archive: Archive,
}

/// Sends the records from `position` on, and returns their number. If a read fails, `position` is moved past those that were sent.
pub async fn scan(
    plane: &DataPlane,
    position: &mut Position,
    confirm: Confirm,
    presentation: Presentation,
    sink: &Sink,
) -> Result<u64, Status> {
    let cancel = CancelOnDrop(Arc::default());
    let until = sink.snapshot_deadline();
    let mut snapshot = OwnedSnapshot::new(plane.engine.clone());
    let mut reader = Box::new(Reader {
        position: position.clone(),
        presentation,
        has_skipped: false,
        confirm: Some(confirm),
        staleness_ms: 0,
        lifetime: Duration::ZERO,
        until,
        sent: 0,
        reserved: None,
        cancel: Arc::clone(&cancel.0),
        sink: sink.clone(),
        requests: plane.requests.clone(),
    });
    // Every scan lowers the prediction, or one large value would limit the scans of a load without point reads for ever.
    plane.requests.value_sizes().read(0);
    loop {
        sink.ready(until).await?;
        let mut working = plane.scans.request_bytes();
        let expected = VALUES_HELD * plane.requests.value_sizes().expected();
        plane.scans.grow_soon(&mut working, expected, Some(until)).await.map_err(|_| too_many_large_values())?;
        let step = plane.scans.run_admitted(Some(until), move || {
            let _working = working;
            snapshot.with(move |snapshot| (reader.step(snapshot), reader))
        });
        let stepped = step.await.map_err(|error| not_started(&error))?;
        let outcome;
        (snapshot, (outcome, reader)) = stepped.map_err(|error| status::of_engine(&error))?;
        match outcome.inspect_err(|_| position.clone_from(&reader.position))? {
            Step::Done => return Ok(reader.sent),
            Step::Paused => {}
            Step::NeedsMemory(bytes) => reader.reserved = Some(sink.reserve(bytes).await?),
        }
    }
}

/// Drops the records after the one that reaches `target`, and returns the size of the rest.
fn truncate(records: &mut Vec<v1::Record>, target: usize) -> usize {
    let mut bytes = 0;
    records.retain(|record| {
        let fits = bytes < target;
        bytes += if fits { sink::size_of_record(record) } else { 0 };
        fits
    });
    bytes
}

fn too_many_large_values() -> Status {
    Status::resource_exhausted("the node is overloaded: other scans of large values use up its memory; retry later")
}

fn not_started(error: &AdmissionError) -> Status {
    match error {
        AdmissionError::ExpiredWaiting => Status::deadline_exceeded(
            "the scan timed out waiting for a worker: other scans are reading from storage (see --max-scans)",
        ),
        error => status::of_admission(error),
    }
}

/// Stops a running step when the scan is dropped, even if the step finds no record to send.
struct CancelOnDrop(Arc<Cancel>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Why a step ended.
enum Step {
    Done,
    /// The client is behind, or the time slice is over.
    Paused,
    /// There was no memory for a chunk of this size. The next step reads it again.
    NeedsMemory(usize),
}

/// The state that passes from step to step.
struct Reader {
    position: Position,
    presentation: Presentation,
    /// The engine's limit counts hidden records too, so it is lifted after the first one.
    has_skipped: bool,
    /// Taken by the first step.
    confirm: Option<Confirm>,
    /// Taken by the first chunk.
    staleness_ms: u64,
    /// From the snapshot to `until`.
    lifetime: Duration,
    until: Instant,
    sent: u64,
    /// Memory for the next chunk.
    reserved: Option<HeldBytes>,
    cancel: Arc<Cancel>,
    sink: Sink,
    requests: AdmissionPool,
}

/// Why a chunk ended.
#[derive(PartialEq, Eq)]
enum ChunkEnd {
    Full,
    Last,
    /// The iterator is ahead of the chunk, or has reached its limit early.
    Reseek,
}

impl Reader {
    fn step(&mut self, snapshot: &Snapshot<'_>) -> Result<Step, Status> {
        let started = Instant::now();
        let confirm = self.confirm.take();
        let is_first = confirm.is_some();
        if let Some(confirm) = confirm {
            self.staleness_ms = confirm()?;
            self.lifetime = self.until.saturating_duration_since(started);
        }
        let (keys, mut options) = (self.position.keys(), self.position.options(self.lifetime));
        options.limit.take_if(|_| self.has_skipped);
        let is_limited = options.limit.is_some();
        let scan = if is_first { snapshot.scan(keys, options) } else { snapshot.resume_scan(keys, options) };
        let mut scan = scan.cancelled_by(Arc::clone(&self.cancel));
        loop {
            let (records, bytes, end) = self.next_chunk(&mut scan, is_limited)?;
            // An empty range still reports its staleness.
            if records.is_empty() && self.staleness_ms == 0 {
                return Ok(if end == ChunkEnd::Reseek { Step::Paused } else { Step::Done });
            }
            let Some(held) = self.sink.try_reserve(bytes, self.reserved.take()) else {
                return Ok(Step::NeedsMemory(bytes));
            };
            self.position.advance(&records);
            self.sent += records.len() as u64;
            let staleness_ms = std::mem::take(&mut self.staleness_ms);
            self.sink.push(v1::ScanResponse { records, staleness_ms }, bytes, held)?;
            if end == ChunkEnd::Last || self.position.is_done() {
                return Ok(Step::Done);
            }
            if end == ChunkEnd::Reseek || started.elapsed() >= TIME_SLICE || !self.client_keeps_up() {
                return Ok(Step::Paused);
            }
        }
    }

    /// The next visible records, and their size.
    fn next_chunk(
        &mut self,
        scan: &mut Scan<'_>,
        is_limited: bool,
    ) -> Result<(Vec<v1::Record>, usize, ChunkEnd), Status> {
        let ScanOptions { limit, keys_only, .. } = self.position.options(self.lifetime);
        let most =
            limit.and_then(|limit| usize::try_from(limit).ok()).map_or(CHUNK_RECORDS, |limit| limit.min(CHUNK_RECORDS));
        let (filter, target) = (Filter { clock_ms: self.presentation.clock_ms, wall_ms: 0 }, self.sink.chunk_bytes());
        let (mut records, mut stubs, mut bytes, mut end) = (Vec::new(), Vec::new(), 0, ChunkEnd::Full);
        let keys = self.position.keys();
        let hides_markers = !keys.end().is_some_and(|end| device_marker::is_marker_range(keys.start(), end));
        while bytes < target && records.len() < most && stubs.len() < STUBS_PER_FETCH {
            let Some((key, found)) = scan.next().transpose().map_err(|error| self.failed(&error))? else {
                end = if is_limited && self.has_skipped { ChunkEnd::Reseek } else { ChunkEnd::Last };
                break;
            };
            if key.starts_with(MAPPED_KEYS) {
                // The other Redis databases can be large, so the scan seeks past them once it has sent the records before them.
                if records.is_empty() {
                    self.position.pass(&KeyRange::prefix(MAPPED_KEYS), 0);
                }
                end = if self.position.is_done() { ChunkEnd::Last } else { ChunkEnd::Reseek };
                break;
            }
            let is_hidden = hides_markers && device_marker::is_marker(&key);
            match if is_hidden { Visibility::Hidden } else { filter.judge(found.value.attributes()) } {
                Visibility::Hidden => {
                    self.has_skipped = true;
                    continue;
                }
                Visibility::Stub if !keys_only => stubs.push(records.len()),
                _ => {}
            }
            self.requests.value_sizes().saw(found.value.len());
            let record = v1::Record { key, value: found.value.into(), version: found.version };
            bytes += sink::size_of_record(&record);
            records.push(record);
        }
        if stubs.is_empty() {
            return Ok((records, bytes, end));
        }
        let wanted = stubs.iter().map(|index| records[*index].clone()).collect();
        let fetched = Handle::current().block_on(self.presentation.archive.fetch_some(wanted, true))?;
        let all = records.len();
        records.truncate(stubs.get(fetched.len()).copied().unwrap_or(all));
        stubs.into_iter().zip(fetched).for_each(|(index, record)| records[index] = record);
        bytes = truncate(&mut records, target);
        end = if records.len() < all { ChunkEnd::Reseek } else { end };
        Ok((records, bytes, end))
    }

    fn client_keeps_up(&self) -> bool {
        Handle::current().block_on(self.sink.ready(Instant::now() + CLIENT_WAIT)).is_ok()
    }

    fn failed(&self, error: &EngineError) -> Status {
        match error {
            EngineError::ScanExpired => self.sink.expired(),
            error => status::of_engine(error),
        }
    }
}
