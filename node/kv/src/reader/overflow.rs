//! Measures a reader's device queues, and offers a miss to another replica while its tier has a backlog.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use thermocline_engine::{MAX_TIERS, Record};
use tokio::time::Instant;

use super::prefetch::InFlight;
use super::{Reader, value_bytes};
use crate::backlog::{Backlog, DeviceQueue};

/// A record that needs a tier's device.
#[derive(Clone, Copy)]
pub(crate) struct Miss<'a> {
    pub(crate) key: &'a Bytes,
    pub(crate) tier: usize,
    pub(crate) deadline: Option<Instant>,
}

/// Another source of this engine's records.
pub(crate) trait Spill: Send + Sync {
    /// The result that a local read would have had at some moment during the call. `None`: the local device has to serve it.
    fn read<'a>(&'a self, miss: Miss<'a>, backlog: Backlog) -> BoxFuture<'a, Option<Option<Record>>>;
}

pub(super) struct Overflow {
    pub(super) devices: [Arc<Mutex<DeviceQueue>>; MAX_TIERS],
    pub(super) prefetches: InFlight,
    spill: Box<dyn Spill>,
}

/// A read's place in a device queue. The default measures nothing.
#[derive(Default)]
pub(super) struct Ticket(Option<Place>);

struct Place {
    device: Arc<Mutex<DeviceQueue>>,
    position: u32,
    entered: Instant,
}

impl Ticket {
    /// Runs the read, and adds its latency to the queue's estimate.
    pub(super) fn measure<T>(self, read: impl FnOnce() -> T) -> T {
        let Some(place) = self.0 else { return read() };
        let (start, result, end) = (Instant::now(), read(), Instant::now());
        place.device.lock().observe(place.position, end - place.entered, end - start);
        result
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.device.lock().queue.leave();
    }
}

impl Reader {
    /// A reader of the same engine and queues whose misses may spill.
    pub(crate) fn spilling_to(&self, spill: impl Spill + 'static) -> Self {
        let overflow =
            Overflow { devices: Default::default(), prefetches: InFlight::default(), spill: Box::new(spill) };
        Self { engine: self.engine.clone(), pool: self.pool.clone(), overflow: Some(Arc::new(overflow)) }
    }

    fn device(&self, tier: usize) -> Option<&Arc<Mutex<DeviceQueue>>> {
        self.overflow.as_ref()?.devices.get(tier)
    }

    /// `None` also if this reader does not spill.
    pub(crate) fn backlog(&self, tier: usize) -> Option<Backlog> {
        self.device(tier)?.lock().backlog()
    }

    pub(super) fn ticket(&self, tier: usize) -> Ticket {
        Ticket(self.device(tier).map(|device| {
            let position = device.lock().queue.enter();
            Place { device: Arc::clone(device), position, entered: Instant::now() }
        }))
    }

    /// Lets spilling resume after large values, also for callers that report no sizes.
    pub(super) fn note_local_read(&self, tier: usize, bytes: usize) {
        let sizes = self.pool.value_sizes();
        if sizes.expected() > 0 && self.backlog(tier).is_some() {
            sizes.read(bytes);
        }
    }

    /// The result of the read, if another replica has served it.
    pub(super) async fn try_spill(&self, miss: Miss<'_>, heats: bool) -> Option<Option<Record>> {
        // A spilled read reserves no memory.
        let backlog = self.backlog(miss.tier).filter(|_| self.pool.value_sizes().expected() == 0)?;
        let record = self.overflow.as_ref()?.spill.read(miss, backlog).await?;
        self.pool.value_sizes().saw(value_bytes(record.as_ref()));
        if heats && let Some(record) = &record {
            self.engine.note_remote_read(miss.key, record.value.len(), miss.tier);
            self.engine.read_counts().record(miss.key, record.value.attributes().record_type);
        }
        Some(record)
    }
}
