//! Reads a scan from one snapshot of this node's engine.
//!
//! The scan runs in steps. A step takes a worker, seeks to the position and sends chunks for as long as the client keeps up.
//! Between steps only the snapshot remains: an iterator would pin memtables and blocks.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use thermocline_engine::{Cancel, EngineError, KeyRange};
use thermocline_kv::KvError;
use thermocline_kv::range::{Chunk, ChunkEnd, ClientScan};
use thermocline_proto::v1;
use thermocline_structures::keys::PREFIX as MAPPED_KEYS;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::Status;

use super::sink::Sink;
use super::{DataPlane, Position};
use crate::admission::AdmissionError;
use crate::byte_bound::HeldBytes;
use crate::service::status;

/// A step waits this long for the client to take a chunk, which saves a seek.
const CLIENT_WAIT: Duration = Duration::from_millis(5);
/// After this time a step leaves its worker to other scans.
const TIME_SLICE: Duration = Duration::from_millis(250);
/// Copies of a large value that a step holds at once: in its iterators and in the chunk.
const VALUES_HELD: usize = 3;

/// Called once the snapshot is taken. It checks that the snapshot may be served, and returns its staleness in milliseconds.
pub type Confirm = Box<dyn FnOnce() -> Result<u64, Status> + Send>;

/// Sends the records from `position` on, and returns their number. If a read fails, `position` is moved past those that were sent.
///
/// While the shard's clock lags, any chunk may have a record that has just expired, and a scan cannot start over after its first chunk.
/// So it then sends only a single, complete chunk without such a record. Otherwise it sends nothing, and returns `None`.
pub async fn scan(
    plane: &DataPlane,
    position: &mut Position,
    confirm: Confirm,
    mut records: ClientScan,
    sink: &Sink,
) -> Result<Option<u64>, Status> {
    let cancel = CancelOnDrop(Arc::default());
    let until = sink.snapshot_deadline();
    let mut reader = Box::new(Reader {
        position: position.clone(),
        confirm: Some(confirm),
        staleness_ms: 0,
        lifetime: Duration::ZERO,
        until,
        sent: 0,
        reserved: None,
        cancel: Arc::clone(&cancel.0),
        sink: sink.clone(),
    });
    // Every scan lowers the prediction, or one large value would limit the scans of a load without point reads for ever.
    plane.requests.value_sizes().read(0);
    loop {
        records.pause(reader.position.keys(), sink.ready(until)).await??;
        let mut working = plane.scans.request_bytes();
        let expected = VALUES_HELD * plane.requests.value_sizes().expected();
        plane.scans.grow_soon(&mut working, expected, Some(until)).await.map_err(|_| too_many_large_values())?;
        let step = plane.scans.run_admitted(Some(until), move || {
            let _working = working;
            (reader.step(&mut records), reader, records)
        });
        let outcome;
        (outcome, reader, records) = step.await.map_err(|error| not_started(&error))?;
        match outcome.inspect_err(|_| position.clone_from(&reader.position))? {
            Step::Done => return Ok(Some(reader.sent)),
            Step::NeedsTime => return Ok(None),
            Step::Paused => {}
            Step::NeedsMemory(bytes) => reader.reserved = Some(sink.reserve(bytes).await?),
        }
    }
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
    /// Nothing was sent, because the shard must log the time first.
    NeedsTime,
}

/// The state that passes from step to step.
struct Reader {
    position: Position,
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
}

impl Reader {
    fn step(&mut self, records: &mut ClientScan) -> Result<Step, Status> {
        let started = Instant::now();
        if self.confirm.is_some() {
            self.lifetime = self.until.saturating_duration_since(started);
        }
        let (options, is_lagging) = (self.position.options(self.lifetime), records.is_lagging());
        let mut chunks = records.seek(self.position.keys(), options, Arc::clone(&self.cancel))?;
        if let Some(confirm) = self.confirm.take() {
            self.staleness_ms = confirm()?;
        }
        loop {
            let chunk = chunks.read(self.sink.chunk_bytes());
            let Chunk { records, bytes, mut end } = chunk.map_err(|error| self.failed(error))?;
            if end == ChunkEnd::Due {
                return Ok(Step::NeedsTime);
            }
            if end == ChunkEnd::MappedKeys {
                self.position.pass(&KeyRange::prefix(MAPPED_KEYS), 0);
                end = if self.position.is_done() { ChunkEnd::Last } else { ChunkEnd::Reseek };
            }
            // An empty range still reports its staleness.
            if records.is_empty() && self.staleness_ms == 0 {
                return Ok(if end == ChunkEnd::Reseek { Step::Paused } else { Step::Done });
            }
            let Some(held) = self.sink.try_reserve(bytes, self.reserved.take()) else {
                return Ok(Step::NeedsMemory(bytes));
            };
            self.position.advance(&records);
            let is_last = end == ChunkEnd::Last || self.position.is_done();
            if is_lagging && !is_last {
                return Ok(Step::NeedsTime);
            }
            self.sent += records.len() as u64;
            let staleness_ms = std::mem::take(&mut self.staleness_ms);
            self.sink.push(v1::ScanResponse { records, staleness_ms }, bytes, held)?;
            if is_last {
                return Ok(Step::Done);
            }
            if end == ChunkEnd::Reseek || started.elapsed() >= TIME_SLICE || !self.client_keeps_up() {
                return Ok(Step::Paused);
            }
        }
    }

    fn client_keeps_up(&self) -> bool {
        Handle::current().block_on(self.sink.ready(Instant::now() + CLIENT_WAIT)).is_ok()
    }

    fn failed(&self, error: KvError) -> Status {
        match error.source().and_then(|source| source.downcast_ref()) {
            Some(EngineError::ScanExpired) => self.sink.expired(),
            _ => error.into(),
        }
    }
}
