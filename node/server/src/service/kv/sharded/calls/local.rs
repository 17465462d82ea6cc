//! Serves a shard call on a replica of this node.

use std::cell::{Cell, OnceCell};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use thermocline_engine::{Engine, EngineError, KeyRange, ScanOptions};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1::DetailedRecord;
use thermocline_shard::host::{Consistency, Resident, WriteError};
use thermocline_shard::operation::{self, Kind, Obstacle, Operation, Outcome, blocked, detailed, is_expired, span_of};
use thermocline_shard::{NodeId, program};
use tonic::Status;

use super::super::attempts::Attempts;
use super::super::read::Source;
use super::super::unreadable::Reads;
use super::super::{Place, ShardPlane};
use super::Call;
use super::key_page::KeyPage;
use crate::byte_bound::HeldBytes;
use crate::clock::deadlines;
use crate::service::kv::throttle;
use crate::service::{consistency, limits, status};

/// A page of a scan ends once it has read this much.
const PAGE_BYTES: usize = 1 << 20;
/// The memory of an operation or a record besides its encoding.
const OVERHEAD_BYTES: usize = 256;
/// A query that has read this much waits for [`LARGE_QUERY`].
const LARGE_QUERY_BYTES: usize = 1 << 20;

/// Large queries run one at a time in a process, because each can use tens of MiB.
static LARGE_QUERY: Mutex<()> = Mutex::new(());

pub(super) enum Served {
    Here(Outcome),
    /// Another node leads: this one, if the local replica knows it.
    Elsewhere(Option<NodeId>),
}

/// A read's outcome, and the latest expiry among the records that it hid.
type Read = (Outcome, u64);

impl ShardPlane {
    pub(super) async fn serve(&self, attempts: &Attempts<'_>, call: &Call) -> Result<Served, Status> {
        match call {
            Call::Operation(operation) => Box::pin(self.propose(attempts, operation.clone())).await,
            read => self.read_current(attempts, read).await,
        }
    }

    async fn propose(&self, attempts: &Attempts<'_>, mut operation: Operation) -> Result<Served, Status> {
        let key = attempts.keys.start();
        let (resident, epoch) = match self.place(attempts.routed, attempts.keys)? {
            Place::Here(resident, epoch) if resident.replica().leads() => (resident, epoch),
            Place::Here(resident, _) => return Ok(Served::Elsewhere(resident.replica().leader_node())),
            Place::Elsewhere => return Ok(Served::Elsewhere(None)),
        };
        operation.epoch = epoch.0;
        if let Some(kind) = &mut operation.kind {
            self.protect_expiries(&resident, kind).await?;
            self.screen(attempts, &resident, || Reads::of(kind)).await?;
        }
        let held = match operation.kind.as_ref().and_then(operation::put_bytes) {
            Some(put_bytes) => {
                let admitted = self.admit(attempts, operation.encoded_len(), put_bytes);
                Some(self.while_leading(&resident, key, admitted).await?)
            }
            None => None,
        };
        let late = |_| Status::deadline_exceeded("the write did not reach a quorum in time; it may still take effect");
        match tokio::time::timeout(super::TIMEOUT, resident.execute(operation)).await.map_err(late)? {
            Ok(outcome) => {
                let figures = &self.cluster.figures;
                if held.is_some() {
                    figures.used(resident.shard(), true, figures.name(std::iter::once(key), &Bytes::new()));
                }
                self.unless_blocked(outcome, key).map(Served::Here)
            }
            Err(WriteError::NotLeader { .. }) => Ok(Served::Elsewhere(resident.replica().leader_node())),
            Err(error @ WriteError::Busy { .. }) => Err(self.misrouted(Status::unavailable(error.to_string()), key)),
            Err(error @ WriteError::Stopped { .. }) => Err(Status::unavailable(error.to_string())),
        }
    }

    /// Keeps a wrong or unknown time from expiring the records of a write early.
    async fn protect_expiries(&self, resident: &Resident<Engine>, kind: &mut Kind) -> Result<(), Status> {
        let clock = &self.cluster.clock;
        if !clock.has_time() && deadlines::sets_expiry(kind) {
            Box::pin(clock.await_time()).await;
        }
        // The shard's clock first: a later reading of it could be ahead of the time.
        let shard_clock_ms = resident.ledger().clock_ms();
        deadlines::rules(clock.time(), shard_clock_ms).map_or(Ok(()), |rules| deadlines::enforce(&rules, kind))
    }

    /// Reserves a write's memory and waits for the write throttle.
    async fn admit(&self, attempts: &Attempts<'_>, bytes: usize, put_bytes: usize) -> Result<HeldBytes, Status> {
        self.has_room()?;
        limits::fits_memory(bytes, self.enforced_memory)?;
        let held = self.hold(bytes + OVERHEAD_BYTES)?;
        if let Some(delay) = throttle::charge(&self.local.engine, put_bytes as u64)? {
            throttle::wait(&self.local.engine, delay, attempts.deadline).await?;
        }
        Ok(held)
    }

    /// Turns the outcomes that call for another attempt into refusals.
    fn unless_blocked(&self, outcome: Outcome, key: &[u8]) -> Result<Outcome, Status> {
        let is = |obstacle| outcome == blocked(obstacle);
        if is(Obstacle::OutOfRange) || matches!(outcome, Outcome::WrongEpoch(_)) {
            Err(self.changed(key))
        } else if is(Obstacle::Frozen) || is(Obstacle::Locked) {
            Err(self.frozen(key))
        } else if is(Obstacle::Invalid) {
            Err(Status::invalid_argument("a key is empty or over 4 KiB, or a value is over 8 MiB; nothing was written"))
        } else {
            Ok(outcome)
        }
    }

    /// Reads by this node's trusted clock. If that hides a record which the shard's clock does not, logs the time and reads again, so that
    /// a leader with a slower clock cannot bring the record back.
    async fn read_current(&self, attempts: &Attempts<'_>, call: &Call) -> Result<Served, Status> {
        let key = attempts.keys.start();
        let mut consistency = match call {
            Call::Get(get) => consistency::of(get.read)?,
            _ => Consistency::Leader,
        };
        let mut has_ticked = false;
        loop {
            let (resident, reading) = match self.source(attempts, consistency).await? {
                Source::Local(resident, reading) => (resident, reading),
                Source::Remote(leader) => return Ok(Served::Elsewhere(leader)),
            };
            let now_ms = reading.clock_ms().max(if has_ticked { 0 } else { self.cluster.host.now_millis() });
            let read = self.read_at(attempts, &resident, call, now_ms);
            let (mut outcome, hidden_until_ms) = self.unless_withdrawn(&resident, key, read).await?;
            let staleness_ms = self.confirm(&reading, key)?;
            if hidden_until_ms <= reading.clock_ms() || matches!(consistency, Consistency::Stale(_)) {
                if let Outcome::Page(page) = &mut outcome {
                    (page.staleness_ms, page.now_ms) = (staleness_ms, now_ms);
                }
                let count = |key: &[u8]| self.count_read(attempts.routed, &resident, std::iter::once(key));
                match call {
                    Call::GetMany(many) => many.keys.iter().for_each(|key| count(key)),
                    _ => count(key),
                }
                return Ok(Served::Here(outcome));
            }
            let tick = operation::new(Kind::Tick(Bytes::copy_from_slice(key)), None);
            let ticked = Box::pin(self.propose(attempts, tick)).await.map_err(|status| self.misrouted(status, key))?;
            if let Served::Elsewhere(_) = ticked {
                return Ok(ticked);
            }
            (has_ticked, consistency) = (true, Consistency::Leader);
        }
    }

    async fn read_at(
        &self,
        attempts: &Attempts<'_>,
        resident: &Resident<Engine>,
        call: &Call,
        now_ms: u64,
    ) -> Result<Read, Status> {
        if let Call::Get(get) = call
            && let Some(record) = self.local.engine.get_cached(&get.key)
        {
            return Ok(page_of(vec![detailed(get.key.clone(), record)], None, now_ms));
        }
        let mut page = KeyPage::default();
        if let Call::GetMany(many) = call
            && page.read_cached(&self.local.engine, &many.keys)
        {
            return Ok(page.at(now_ms));
        }
        let shard =
            resident.descriptor().map(|descriptor| descriptor.range).filter(|shard| shard.covers(attempts.keys));
        let shard = shard.ok_or_else(|| self.changed(attempts.keys.start()))?;
        let (engine, call, keys) = (self.local.engine.clone(), call.clone(), attempts.keys.clone());
        let read = move || match call {
            Call::Get(get) => {
                let record = engine.get(&get.key)?.map(|record| detailed(get.key, record));
                Ok(page_of(record.into_iter().collect(), None, now_ms))
            }
            Call::GetMany(many) => page.read_stored(&engine, &many.keys).map(|()| page.at(now_ms)),
            Call::Scan(scan) => read_page(&engine, &keys, &scan, now_ms),
            Call::Query(query) => run_query(&engine, &shard, &query, now_ms),
            Call::Operation(_) => Err(EngineError::Invalid("an operation is not a read".to_owned())),
        };
        let admitted = Box::pin(self.local.requests.run(OVERHEAD_BYTES, attempts.deadline, read)).await;
        let read = admitted.map_err(|error| status::of_admission(&error))?;
        read.map_err(|error| self.unless_readable_elsewhere(status::of_engine(&error), attempts.keys.start()))
    }
}

fn page_of(mut records: Vec<DetailedRecord>, rest: Option<wire::Span>, now_ms: u64) -> Read {
    let expired = records.extract_if(.., |record| is_expired(record.expires_at_ms, now_ms));
    let hidden_until_ms = expired.map(|record| record.expires_at_ms).max().unwrap_or(0);
    (Outcome::Page(wire::Page { records, rest, ..wire::Page::default() }), hidden_until_ms)
}

fn read_page(engine: &Engine, keys: &KeyRange, scan: &wire::ReadPage, now_ms: u64) -> Result<Read, EngineError> {
    let wire::ReadPage { reverse, keys_only, limit, .. } = *scan;
    let snapshot = engine.snapshot()?;
    let (mut records, mut bytes, mut live) = (Vec::new(), 0, 0);
    for found in snapshot.scan(keys, ScanOptions { reverse, keys_only, ..ScanOptions::default() }) {
        let (key, record) = found?;
        let record = detailed(key.clone(), record);
        bytes += record.encoded_len() + OVERHEAD_BYTES;
        live += u64::from(!is_expired(record.expires_at_ms, now_ms));
        records.push(record);
        if bytes >= PAGE_BYTES || live >= limit {
            let rest = if reverse { keys.until_key(&key) } else { keys.from_key(&[&key[..], &[0]].concat()) };
            return Ok(page_of(records, Some(span_of(&rest)), now_ms));
        }
    }
    Ok(page_of(records, None, now_ms))
}

fn run_query(engine: &Engine, shard: &KeyRange, query: &wire::Program, now_ms: u64) -> Result<Read, EngineError> {
    let snapshot = engine.snapshot()?;
    let source = Heating { engine, snapshot, read_bytes: Cell::new(0), turn: OnceCell::new() };
    let ran = program::run(query, shard, now_ms, &source)?;
    Ok((ran.outcome, ran.hidden_until_ms))
}

/// A snapshot whose point reads count as heat, so that hot collections are promoted like hot strings.
struct Heating<'a> {
    engine: &'a Engine,
    snapshot: thermocline_engine::Snapshot<'a>,
    read_bytes: Cell<usize>,
    turn: OnceCell<MutexGuard<'static, ()>>,
}

impl Heating<'_> {
    fn count(&self, records: &[DetailedRecord]) {
        let bytes: usize = records.iter().map(|record| record.encoded_len() + OVERHEAD_BYTES).sum();
        self.read_bytes.set(self.read_bytes.get() + bytes);
        if self.read_bytes.get() > LARGE_QUERY_BYTES {
            self.turn.get_or_init(|| LARGE_QUERY.lock());
        }
    }
}

impl program::RecordSource for Heating<'_> {
    fn record(&self, key: &[u8]) -> Result<Option<DetailedRecord>, EngineError> {
        // The second read finds its block in the cache.
        self.engine.get(key)?;
        self.snapshot.record(key).inspect(|record| self.count(record.as_slice()))
    }

    fn records(&self, range: &KeyRange, reverse: bool, limit: usize) -> Result<Vec<DetailedRecord>, EngineError> {
        self.snapshot.records(range, reverse, limit).inspect(|records| self.count(records))
    }
}
