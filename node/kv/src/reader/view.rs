//! A consistent view of several records, normally without a snapshot.
//!
//! A view reads the live engine, so the row cache answers and each read counts as heat once. Afterwards, the write stamps show whether
//! any of its keys changed meanwhile. The elements of a collection need no check, because every write to them rewrites the head.
//! After a conflict, or once the records to check grow large, the read starts over on a snapshot.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use thermocline_engine::{Engine, EngineError, KeyRange, Probe, Record, Snapshot};
use thermocline_proto::v1::DetailedRecord;
use thermocline_shard::operation::detailed;
use thermocline_shard::program::RecordSource;
use thermocline_structures::head_of;

use super::{Reader, Workload};

/// The memory of a record besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 256;
/// The same for an element that the read set does not keep. Only its reply remains.
const REPLY_OVERHEAD_BYTES: usize = 64;
/// A read of more than this leaves the async worker.
const IN_PLACE_BYTES: usize = 256 << 10;
/// A read of more than this waits for [`LARGE_READ`].
const LARGE_BYTES: usize = 1 << 20;

/// The large reads of a [`Workload`] run one at a time in a process, because each can use tens of MiB.
static LARGE_READ: [Mutex<()>; 2] = [const { Mutex::new(()) }; 2];

/// The records that the attempts of one read have found.
pub(super) struct ReadSet {
    /// The engine's write stamp before the first of them.
    began: u64,
    heats: bool,
    pub(super) workload: Workload,
    /// The further misses that take the path of point reads.
    pub(super) point_reads: usize,
    records: BTreeMap<Bytes, Option<DetailedRecord>>,
    needs_snapshot: bool,
    /// The key whose device the last attempt needed, unless it was reading a snapshot.
    missed: Option<Bytes>,
}

/// Why an attempt stopped early.
#[derive(Clone, Copy)]
enum Interruption {
    Needs(usize),
    NeedsSnapshot,
}

impl ReadSet {
    pub(super) fn new(engine: &Engine, heats: bool, workload: Workload, point_reads: usize) -> Self {
        Self {
            began: engine.write_stamp(),
            heats,
            workload,
            point_reads,
            records: BTreeMap::new(),
            needs_snapshot: false,
            missed: None,
        }
    }

    pub(super) const fn take_missed(&mut self) -> Option<Bytes> {
        self.missed.take()
    }

    /// The keys that are worth reading ahead.
    pub(super) fn unread(&self, keys: &[Bytes]) -> Vec<Bytes> {
        let unread = keys.iter().filter(|key| !self.needs_snapshot && !self.records.contains_key(*key));
        let mut unread: Vec<Bytes> = unread.take(super::PAGE_KEYS).cloned().collect();
        unread.sort_unstable();
        unread.dedup();
        unread
    }

    pub(super) fn extend(&mut self, keys: &[Bytes], records: Vec<Option<Record>>) {
        for (key, record) in keys.iter().zip(records) {
            self.records.insert(key.clone(), record.map(|record| detailed(key.clone(), record)));
        }
    }

    pub(super) fn bytes(&self) -> usize {
        footprint(self.records.values().flatten())
    }

    /// Runs `read` with the devices of the first `reach` tiers.
    pub(super) fn attempt<T>(
        &mut self,
        reader: &Reader,
        reach: usize,
        read: &impl Fn(&View<'_>) -> Result<T, EngineError>,
    ) -> Result<Probe<T>, EngineError> {
        loop {
            let view = View {
                reader,
                reach,
                reads: RefCell::new(self),
                snapshot: OnceCell::new(),
                bytes: Cell::new(0),
                checked_bytes: Cell::new(0),
                has_read_elements: Cell::new(false),
                turn: OnceCell::new(),
                interruption: Cell::new(None),
            };
            let result = read(&view);
            let (interruption, has_read_elements) = (view.interruption.get(), view.has_read_elements.get());
            drop(view);
            match interruption {
                Some(Interruption::Needs(tier)) => return Ok(Probe::Needs(tier)),
                None if (self.records.len() <= 1 && !has_read_elements) || self.is_current(&reader.engine) => {
                    return result.map(Probe::Ready);
                }
                None | Some(Interruption::NeedsSnapshot) => {
                    (self.records, self.needs_snapshot) = (BTreeMap::new(), true)
                }
            }
        }
    }

    fn is_current(&self, engine: &Engine) -> bool {
        self.records.keys().all(|key| engine.last_written(key) <= self.began || self.has_head_of(key))
    }

    fn has_head_of(&self, key: &[u8]) -> bool {
        head_of(key).is_some_and(|head| self.records.contains_key(head))
    }
}

/// The records as one attempt of [`Reader::run`] sees them.
pub struct View<'a> {
    reader: &'a Reader,
    reach: usize,
    reads: RefCell<&'a mut ReadSet>,
    snapshot: OnceCell<Snapshot<'a>>,
    bytes: Cell<usize>,
    /// The part of `bytes` that is not elements.
    checked_bytes: Cell<usize>,
    has_read_elements: Cell<bool>,
    turn: OnceCell<MutexGuard<'static, ()>>,
    interruption: Cell<Option<Interruption>>,
}

impl<'a> View<'a> {
    /// Returns the error that unwinds the attempt.
    fn interrupt(&self, interruption: Interruption) -> EngineError {
        self.interruption.set(self.interruption.get().or(Some(interruption)));
        EngineError::Cancelled
    }

    fn ready<T>(&self, probe: Probe<T>) -> Result<T, EngineError> {
        match probe {
            Probe::Ready(found) => Ok(found),
            Probe::Needs(tier) => Err(self.interrupt(Interruption::Needs(tier))),
        }
    }

    /// Taking a snapshot may wait for RocksDB's mutex, so an async worker does not.
    fn snapshot(&self) -> Result<&Snapshot<'a>, EngineError> {
        match self.snapshot.get() {
            Some(snapshot) => Ok(snapshot),
            None if self.reach == 0 => Err(self.interrupt(Interruption::Needs(0))),
            None => self.reader.engine.snapshot().map(|snapshot| self.snapshot.get_or_init(|| snapshot)),
        }
    }

    fn count(&self, added: usize) -> Result<(), EngineError> {
        let bytes = self.bytes.get() + added;
        self.bytes.set(bytes);
        if self.reach == 0 && bytes > IN_PLACE_BYTES {
            return Err(self.interrupt(Interruption::Needs(0)));
        }
        if bytes > LARGE_BYTES {
            self.turn.get_or_init(|| LARGE_READ[self.reads.borrow().workload as usize].lock());
        }
        Ok(())
    }

    /// The read set keeps the record for later attempts if `keeps` is set.
    fn find(&self, key: &[u8], keeps: bool) -> Result<Option<DetailedRecord>, EngineError> {
        let mut reads = self.reads.borrow_mut();
        if let Some(known) = reads.records.get(key) {
            return Ok(known.clone());
        }
        let key = Bytes::copy_from_slice(key);
        if reads.needs_snapshot {
            let found = self.ready(self.snapshot()?.probe(&key, self.reach)?)?;
            // A snapshot adds no heat, but a cache must keep what it serves.
            if let Some(record) = found.as_ref().filter(|_| reads.heats) {
                self.reader.engine.read_counts().record(&key, record.value.attributes().record_type);
            }
            return Ok(found.map(|record| detailed(key, record)));
        }
        if self.checked_bytes.get() > LARGE_BYTES {
            return Err(self.interrupt(Interruption::NeedsSnapshot));
        }
        let probed = if self.reach == 0 && reads.point_reads > 0 {
            self.reader.probe_in_place(&key, reads.heats)?
        } else {
            super::probe(&self.reader.engine, &key, self.reach, reads.heats)?
        };
        if matches!(probed, Probe::Needs(_)) {
            reads.missed = Some(key.clone());
        }
        let record = self.ready(probed)?.map(|record| detailed(key.clone(), record));
        if keeps {
            reads.records.insert(key, record.clone());
        }
        Ok(record)
    }
}

impl RecordSource for View<'_> {
    fn record(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        let is_element = self.reads.borrow().has_head_of(key);
        // A read that has outgrown the async worker is unlikely to start over again.
        let keeps = !is_element || self.bytes.get() <= IN_PLACE_BYTES;
        let record = self.find(key, keeps)?;
        let bytes = match &record {
            _ if keeps => footprint(&record).max(RECORD_OVERHEAD_BYTES),
            Some(element) => element.value.len() + REPLY_OVERHEAD_BYTES,
            None => REPLY_OVERHEAD_BYTES,
        };
        if is_element {
            self.has_read_elements.set(true);
        } else {
            self.checked_bytes.set(self.checked_bytes.get() + bytes);
        }
        self.count(bytes).map(|()| record)
    }

    fn records(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        let found = self.ready(self.snapshot()?.probe_range(range, reverse, limit, self.reach)?)?;
        let records: Vec<_> = found.into_iter().map(|(key, record)| detailed(key, record)).collect();
        self.has_read_elements.set(true);
        self.count(footprint(&records).max(RECORD_OVERHEAD_BYTES)).map(|()| records)
    }

    fn before_long_work(&self) -> Result<(), EngineError> {
        if self.reach == 0 { Err(self.interrupt(Interruption::Needs(0))) } else { Ok(()) }
    }
}

fn footprint<'a>(records: impl IntoIterator<Item = &'a DetailedRecord>) -> usize {
    records.into_iter().map(|record| record.key.len() + record.value.len() + RECORD_OVERHEAD_BYTES).sum()
}
